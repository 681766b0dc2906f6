//! The entries of the maps for an encrypted network. No WireGuard device and no splitter exist,
//! because test runs do not carry out redirects.

use orch_ebpf_common::{Address, Be32, Config, EncryptedPath, InnerHost, Network};

use super::{ENCRYPTION_PORT, INNER, NODE, OTHER_INNER, OTHER_NODE, VNI, World};

const SPLITTER_IFINDEX: u32 = 1002;
const SPLITTER_PEER_IFINDEX: u32 = 1003;
const WIREGUARD_IFINDEX: u32 = 1004;

impl World {
    /// Configures the programs as on a host whose cluster has an encrypted network. The network
    /// [`VNI`] stays plain.
    pub fn prepare_encryption(&mut self) {
        self.let_forget();
        self.change_config(|config| {
            config.flags |= Config::ENCRYPTS;
            config.encryption_port = ENCRYPTION_PORT;
            config.splitter_ifindex = SPLITTER_IFINDEX;
            config.splitter_peer_ifindex = SPLITTER_PEER_IFINDEX;
        });
    }

    /// Makes the network [`VNI`] an encrypted one. Gives no host a key.
    pub fn encrypt(&mut self) {
        self.prepare_encryption();
        let flags = Network::ENCRYPTED;
        self.set("NETWORKS", VNI, Network { flags });
    }

    /// Adds the inner addresses of both hosts, and the encrypted path to the other host.
    pub fn exchange_keys(&mut self) {
        let source = Be32::from_bytes(INNER.octets());
        let destination = Be32::from_bytes(OTHER_INNER.octets());
        for (inner, node, ifindex) in [
            (source, NODE, WIREGUARD_IFINDEX),
            (destination, OTHER_NODE, 0),
        ] {
            let node = Address::from(node);
            self.set("INNER_ADDRESSES", inner, InnerHost { node, ifindex });
        }
        let path = EncryptedPath {
            ifindex: WIREGUARD_IFINDEX,
            source,
            destination,
        };
        self.set("ENCRYPTED_PATHS", Address::from(OTHER_NODE), path);
    }
}
