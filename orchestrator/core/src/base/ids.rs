//! Identifiers of cluster objects.
//!
//! An id is 25 characters of lower-case base 36, the form Docker Swarm uses, so that tools which
//! match ids by pattern or length keep working.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Characters in an id: enough base-36 digits for 128 random bits.
pub const ID_LEN: usize = 25;

/// The text is not an id (25 lower-case base-36 characters).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{0}\" is not an id: expected 25 characters of 0-9 and a-z")]
pub struct InvalidId(pub String);

/// An id's characters, stored without an allocation: a cluster has millions of references to its
/// objects.
type Characters = [u8; ID_LEN];

/// Renders 128 random bits as an id.
fn base36(mut bits: u128) -> Characters {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut out = [b'0'; ID_LEN];
    for slot in out.iter_mut().rev() {
        *slot = DIGITS[(bits % 36) as usize];
        bits /= 36;
    }
    out
}

fn parse(text: &str) -> Result<Characters, InvalidId> {
    let is_digit = |b: &u8| b.is_ascii_digit() || b.is_ascii_lowercase();
    let characters = Characters::try_from(text.as_bytes()).ok();
    characters
        .filter(|characters| characters.iter().all(is_digit))
        .ok_or_else(|| InvalidId(text.to_owned()))
}

macro_rules! id_types {
    ($($(#[$doc:meta])* $name:ident),+ $(,)?) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(into = "String", try_from = "String")]
        pub struct $name(Characters);

        impl $name {
            /// The lowest id in their order.
            pub const LOWEST: Self = Self([b'0'; ID_LEN]);

            /// The id made of these random bits.
            pub fn from_random(bits: u128) -> Self {
                Self(base36(bits))
            }

            /// Parses an id as written in a certificate, a path or a label.
            pub fn parse(text: &str) -> Result<Self, InvalidId> {
                parse(text).map(Self)
            }

            /// The lowest id that begins with `prefix`; `None` if no id can begin with it.
            pub fn lowest_with(prefix: &str) -> Option<Self> {
                Self::parse(&format!("{prefix:0<ID_LEN$}")).ok()
            }

            /// The id as text.
            pub fn as_str(&self) -> &str {
                // The characters are always ASCII.
                std::str::from_utf8(&self.0).unwrap_or_default()
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                self.as_str()
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self {
                id.as_str().to_owned()
            }
        }

        impl TryFrom<String> for $name {
            type Error = InvalidId;

            fn try_from(text: String) -> Result<Self, InvalidId> {
                Self::parse(&text)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    )+};
}

id_types! {
    /// Identifies the cluster; the organisation of every certificate.
    ClusterId,
    /// Identifies a host that joined; the common name of its certificate.
    NodeId,
    /// Identifies a service.
    ServiceId,
    /// Identifies a task: one run of one container.
    TaskId,
    /// Identifies an overlay network.
    NetworkId,
    /// Identifies a secret or config.
    FileId,
    /// Identifies a copy of a volume, and the operation that makes it.
    CopyId,
    /// Identifies a lease of a volume.
    LeaseId,
    /// Identifies one attempt to back up the cluster.
    BackupId,
    /// Identifies an API token.
    TokenId,
    /// Identifies the plan of one command for a stack.
    PlanId,
    /// Tells a Compose project from others that have had its name.
    ProjectId,
}

impl NetworkId {
    /// Stands for each host's own network. There is no such object, and no random id begins like
    /// this.
    pub const HOST: Self = Self(*b"zzzzzzzzzzzzzzzzzzzzzhost");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_bits_always_make_an_id_that_can_be_parsed() {
        for bits in [0, 1, 35, 36, u128::MAX] {
            let id = TaskId::from_random(bits);
            assert_eq!(TaskId::parse(id.as_str()), Ok(id));
        }
    }

    #[test]
    fn ids_with_a_wrong_length_or_character_are_refused() {
        for text in [
            "",
            "abc",
            "ABCDEFGHIJKLMNOPQRSTUVWXY",
            "0123456789012345678901234_",
        ] {
            assert_eq!(TaskId::parse(text), Err(InvalidId(text.to_owned())));
        }
    }
}
