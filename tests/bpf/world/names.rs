//! DNS names in a test's world.

use std::net::{IpAddr, Ipv4Addr};

use orch_ebpf_common::{Address, Attachment, NameAddresses, NameKey, Vni};

use super::{LOOPBACK, SANDBOX, World};

impl World {
    /// From now on, frames for `task_ingress` count as packets of orchd's name server, not of a
    /// task.
    pub fn speak_as_name_server(&mut self) {
        let attachment = Attachment {
            sandbox: SANDBOX + 1,
            vni: Vni::NAME_SERVER,
            v4: Address::NAME_SERVER,
            v6: Address::NAME_SERVER_V6,
            ..Attachment::default()
        };
        self.set("ATTACHMENTS", LOOPBACK, attachment);
    }

    /// Lets a name resolve to these addresses in the network `vni`.
    pub fn name(&mut self, vni: Vni, name: &str, addresses: &[Ipv4Addr]) {
        let addresses: Vec<_> = addresses.iter().copied().map(IpAddr::from).collect();
        self.name_all(vni, name, &addresses);
    }

    /// Lets a name resolve to these IPv4 and IPv6 addresses in the network `vni`.
    pub fn name_all(&mut self, vni: Vni, name: &str, addresses: &[IpAddr]) {
        let mut value = NameAddresses::default();
        for address in addresses {
            value.add((*address).into());
        }
        self.set("NAMES", NameKey::new(vni, name).unwrap(), value);
    }
}
