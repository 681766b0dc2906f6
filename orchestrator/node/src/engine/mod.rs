//! The host's own container engine, as the agent needs it.
//!
//! A thin layer over the Engine API. It uses this crate's types, and turns the engine's answers
//! into errors that a caller can act on. It decides nothing: the agent does.

mod archive;
mod container;
mod containerd;
mod error;
mod events;
mod fallen;
mod forgotten;
mod holder;
mod host_config;
mod image;
mod image_inspection;
mod info;
mod inheritance;
mod inspect;
mod inspections;
mod interrupted;
pub mod latency;
mod logs;
mod mount;
mod namespaces;
mod network;
mod process;
mod security;
mod shells;
mod stop;
mod swarm;
mod transport;
mod user;
mod values;
mod volume;
mod waking;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bollard::{API_DEFAULT_VERSION, Docker};

pub use archive::LocalImage;
pub use container::labels;
pub use container::{NewContainer, new_container, own_hosts};
pub use error::EngineError;
pub use error::SpecError;
pub use events::ContainerEvent;
pub use fallen::{FallenContainer, Inspected};
pub use holder::Holder;
pub use inheritance::task_of;
pub use inspect::{NamedContainer, TaskContainer, UsedEndpoint};
pub use inspections::Inspections;
pub use logs::LogText;
pub use network::{DRIVER, EngineNetwork, NETWORK_ID_OPTION, substitute_name};
pub(crate) use process::ExecState;
pub use security::makes_packet_rules;
pub use swarm::{SWARM_OPTION, SwarmContainer};
pub use volume::{EngineVolume, LiveMount, VolumeUser};

/// Time limit for calls that need not take long.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for starting a container: each driver of the engine may delay it by 30 s.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// Time limit until the answer to a pull begins: registries may be slow.
const PULL_TIMEOUT: Duration = Duration::from_secs(300);

/// The engine behind one unix socket. Cheap to clone. Each call makes a new connection, so a
/// restart of the engine does no harm.
#[derive(Debug, Clone)]
pub struct Engine {
    socket: PathBuf,
    /// The last one that responded. Asking the engine for it starts several processes.
    containerd: Arc<Mutex<Option<containerd::Containerd>>>,
}

impl Engine {
    /// The engine that listens on `socket`. Nothing is connected yet.
    pub fn new(socket: &Path) -> Self {
        Self {
            socket: socket.to_owned(),
            containerd: Arc::default(),
        }
    }

    /// The engine's version and that of its API.
    pub async fn version(&self) -> Result<(String, String), EngineError> {
        let version = self
            .docker(CALL_TIMEOUT)?
            .version()
            .await
            .map_err(self.error())?;
        let known = |text: Option<String>| text.unwrap_or_default();
        Ok((known(version.version), known(version.api_version)))
    }

    /// Whether the engine does not know version 1.`minor` of the API yet.
    async fn is_before(&self, minor: u16) -> Result<bool, EngineError> {
        let (_, api) = self.version().await?;
        Ok(is_before(&api, minor))
    }

    /// Whether the engine answers. It does not while it starts or stops.
    pub async fn is_up(&self) -> bool {
        match self.docker(PING_TIMEOUT) {
            Ok(docker) => docker.ping().await.is_ok(),
            Err(_) => false,
        }
    }

    /// The error for an engine that cannot be reached.
    pub fn unreachable(&self, reason: &str) -> EngineError {
        EngineError::Unreachable {
            socket: self.socket.clone(),
            reason: reason.to_owned(),
        }
    }

    fn docker(&self, timeout: Duration) -> Result<Docker, EngineError> {
        let socket: Arc<Path> = Arc::from(self.socket.as_path());
        let transport = move |request| {
            let socket = Arc::clone(&socket);
            async move { transport::send(&socket, request).await }
        };
        let address = Some("unix://engine");
        Docker::connect_with_custom_transport(
            transport,
            address,
            timeout.as_secs(),
            API_DEFAULT_VERSION,
        )
        .map_err(self.error())
    }

    fn error(&self) -> impl Fn(bollard::errors::Error) -> EngineError + '_ {
        |error| EngineError::new(&self.socket, error)
    }
}

/// Whether a version of the API, as `1.41`, is older than 1.`minor`.
fn is_before(api: &str, minor: u16) -> bool {
    let known = api.strip_prefix("1.").and_then(|minor| minor.parse().ok());
    known.is_some_and(|known: u16| known < minor)
}
