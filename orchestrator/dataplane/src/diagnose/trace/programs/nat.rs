//! What differs on a host behind one-to-one NAT.

use std::net::IpAddr;

use orch_core::networking::network::{Family, Pool};

use super::{Decision, Entry};

impl Decision<'_> {
    /// Replaces the host's public address as its NAT does, or the programs for a task.
    pub(super) fn translate_destination(&mut self) {
        if let Some(private) = self.host.private_address
            && self.packet.destination == self.node
            && matches!(self.entry, Entry::Uplink | Entry::Task(_))
        {
            self.say(format!(
                "the node is behind NAT: {} becomes {private}",
                self.node
            ));
            self.packet.destination = private;
        }
    }

    /// Whether it is the host's address for tunnels, on either side of the NAT.
    pub(super) fn is_data_address(&self, address: IpAddr) -> bool {
        address == self.node || Some(address) == self.host.private_address
    }

    /// The source address of the host's own processes.
    pub(super) fn process_source(&self, family: Family) -> Option<IpAddr> {
        match self.host.private_address {
            Some(private) if Family::of(private) == family => Some(private),
            _ => self.outside_address(family),
        }
    }

    /// Names the nodes for which NAT rules out the direct server return that `pool` asks for.
    pub(super) fn note_direct_return(&mut self, pool: &Pool) {
        if !pool.direct_return {
            return;
        }
        if self.host.private_address.is_some() {
            return self.say("direct server return is off, because this node is behind NAT");
        }
        let cluster = self.cluster;
        for (node, host) in &cluster.hosts {
            let mut tasks = pool.backends.iter();
            if host.private_address.is_some()
                && tasks.any(|task| self.endpoint(task.vni, task.address) == Some(*node))
            {
                let name = cluster.host_name(*node);
                self.say(format!(
                    "direct server return is off for {name}, which is behind NAT"
                ));
            }
        }
    }
}
