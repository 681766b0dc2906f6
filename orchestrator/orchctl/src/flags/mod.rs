//! Flag values, parsed into types that only have valid values. Each `FromStr` says what is wrong
//! with a value; clap adds the name of the flag. Nothing here talks to the daemon.

mod attach;
mod detach_keys;
mod docker_endpoint;
mod duration;
mod external_ca;
mod fields;
mod key_value;
mod limits;
mod mount;
mod port;
mod words;

pub use attach::{CredentialSpec, FileReference, NetworkAttachment, SpreadPreference};
pub use detach_keys::DetachKeys;
pub use docker_endpoint::DockerEndpoint;
pub use duration::{GoDuration, Lifetime, nanos};
pub use external_ca::ExternalCa;
pub use key_value::{Assignment, EnvEntry, HostMapping, LabelEntry, parse_env_file};
pub use limits::{Bytes, GenericResource, NanoCpus, SwapBytes, Ulimit};
pub use mount::Mount;
pub use port::{PortSpec, PublishMode, PublishedPort};
pub use words::split_words;

/// Why a flag's value was refused, for the user who typed it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FlagError(String);

impl FlagError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}
