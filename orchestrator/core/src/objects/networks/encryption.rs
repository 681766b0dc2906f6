//! Whether a network is encrypted, and the public keys of the hosts that carry it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The value of a network's option `encrypted`, as the user wrote it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedOption(pub String);

impl EncryptedOption {
    /// Whether it asks for encryption. Docker encrypts with any value. So only values that clearly
    /// mean "no" do not.
    pub fn is_on(&self) -> bool {
        let value = self.0.trim().to_ascii_lowercase();
        !["false", "f", "0", "no", "n", "off"].contains(&value.as_str())
    }
}

/// How the packets of a network travel between hosts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Encryption {
    /// In plain text.
    #[default]
    Plain,
    /// Still in plain text, but the hosts set up and test their encrypted tunnels for it.
    Prepared,
    /// In the encrypted tunnel only.
    Encrypted,
}

impl Encryption {
    /// Whether it is [`Self::Plain`], which is not stored.
    pub fn is_plain(&self) -> bool {
        *self == Self::Plain
    }
}

/// A public WireGuard key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

/// The steps in which a host changes its key, in their order. A device that gets a new key loses
/// its packets for a moment. So the packets take a detour through a second device meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The other hosts learn the detour's key. Packets take the main device.
    OfferingDetour,
    /// Packets move to the detour.
    LeavingMain,
    /// The other hosts learn the main device's new key. Packets take the detour.
    OfferingMain,
    /// Packets move back to the main device.
    LeavingDetour,
}

impl Stage {
    /// Whether packets to and from the host are to take the detour.
    pub fn uses_detour(self) -> bool {
        matches!(self, Self::LeavingMain | Self::OfferingMain)
    }
}

/// The second device of a host that changes its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detour {
    /// The key of that device. It is used for this change only.
    pub key: PublicKey,
    /// How far the change is.
    pub stage: Stage,
}

/// What other hosts need to send encrypted packets to a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostKeys {
    /// UDP port of its main device.
    pub port: u16,
    /// The key of that device.
    pub main: PublicKey,
    /// The key with which it tests the ports of other hosts. It gives access to nothing.
    pub knock: PublicKey,
    /// Its second device, while it changes its key.
    pub detour: Option<Detour>,
}

impl HostKeys {
    /// All of its keys.
    pub fn all(&self) -> impl Iterator<Item = PublicKey> + use<> {
        let detour = self.detour.map(|detour| detour.key);
        [self.main, self.knock].into_iter().chain(detour)
    }
}

/// What a node reports about its encrypted tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionReport {
    /// Its keys.
    pub keys: HostKeys,
    /// Why it cannot encrypt at the moment, as a message for users.
    pub fault: Option<String>,
    /// Underlay addresses of the running hosts that do not answer in the encrypted tunnel. `None`
    /// until the node has tested that.
    pub unreached: Option<BTreeSet<IpAddr>>,
    /// Underlay addresses of the running hosts whose port takes no new conversation. A firewall
    /// that tracks connections may still let the tunnel's packets pass.
    pub closed: BTreeSet<IpAddr>,
}

/// What the managers know of a node's encrypted tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEncryption {
    /// A number that no other node has. The node's addresses inside the tunnel follow from it.
    pub number: u16,
    /// The node's last report.
    pub report: EncryptionReport,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_encrypts_unless_its_value_clearly_says_no() {
        for (values, is_on) in [
            (&["", "true", "1", "yes", "ture"][..], true),
            (&["false", "False", "FALSE ", "0", "no", "Off"], false),
        ] {
            for value in values {
                let option = EncryptedOption((*value).to_owned());
                assert_eq!(option.is_on(), is_on, "{value:?}");
            }
        }
    }
}
