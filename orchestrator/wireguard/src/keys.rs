//! This host's private keys. They are made here and never leave the host.

use std::fmt;

use gotatun::x25519;
use orch_core::objects::encryption::{Detour, HostKeys, PublicKey, Stage};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// A private WireGuard key. It is never logged.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey([u8; 32]);

impl PrivateKey {
    /// Makes a key of bytes from a generator that is fit for secrets.
    pub fn new(random: [u8; 32]) -> Self {
        Self(random)
    }

    /// Its bytes, for the device.
    pub fn expose(&self) -> [u8; 32] {
        self.0
    }

    /// A second key, for testing ports. It follows from this one, which it does not reveal.
    pub fn for_knocking(&self) -> Self {
        let hash = Sha256::new_with_prefix("orchd knock").chain_update(self.0);
        Self(hash.finalize().into())
    }

    /// The public key that belongs to it.
    pub fn public(&self) -> PublicKey {
        let secret = x25519::StaticSecret::from(self.0);
        PublicKey(x25519::PublicKey::from(&secret).to_bytes())
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(..)")
    }
}

/// The private keys of this host's devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnKeys {
    /// The key of the main device.
    pub main: PrivateKey,
    /// The key of the detour, while the main one is being changed.
    pub detour: Option<PrivateKey>,
    /// How far that change is; `None` exactly if there is no detour.
    pub stage: Option<Stage>,
}

impl OwnKeys {
    /// The keys of a host that is not changing them.
    pub fn settled(main: PrivateKey) -> Self {
        Self {
            main,
            detour: None,
            stage: None,
        }
    }

    /// What other hosts need to know of them, if the main device has this UDP port.
    pub fn public(&self, port: u16) -> HostKeys {
        let detour = self.detour.zip(self.stage).map(|(key, stage)| Detour {
            key: key.public(),
            stage,
        });
        HostKeys {
            port,
            main: self.main.public(),
            knock: self.main.for_knocking().public(),
            detour,
        }
    }

    /// The keys in the next stage of a change, or in the first one. `fresh` is a new key, which
    /// some stages need.
    pub fn advanced(self, fresh: PrivateKey) -> Self {
        let Some(stage) = self.stage else {
            return Self {
                detour: Some(fresh),
                stage: Some(Stage::OfferingDetour),
                ..self
            };
        };
        let stage = stage.next();
        Self {
            main: match stage == Some(Stage::OfferingMain) {
                true => fresh,
                false => self.main,
            },
            detour: stage.and(self.detour),
            stage,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn main_key_changes_only_while_packets_take_the_detour() {
        let first = OwnKeys::settled(PrivateKey::new([9; 32]));
        let mut keys = first;
        for fresh in 1..=5 {
            let next = keys.advanced(PrivateKey::new([fresh; 32]));
            let stages = [keys.stage, next.stage].map(|at| at.is_some_and(Stage::uses_detour));
            assert!(next.main == keys.main || stages == [true, true]);
            keys = next;
        }
        assert_eq!(keys, OwnKeys::settled(PrivateKey::new([3; 32])));
    }

    #[test]
    fn private_key_is_not_shown_in_logs() {
        let keys = OwnKeys::settled(PrivateKey::new([123; 32]));
        assert!(!format!("{keys:?}").contains("123"));
    }
}
