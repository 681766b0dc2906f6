//! Computes the peers of this host's WireGuard devices, and the paths to the other hosts. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orch_core::networking::network::{DesiredNetwork, EncryptingHost};
use orch_core::objects::encryption::{HostKeys, PublicKey, Stage};
use orch_ebpf_common::{Address, Be32, EncryptedPath, InnerHost, Lane};

use super::protocol::{Peer, Peers};

/// The entries of the maps for the encrypted tunnel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Entries {
    /// Those of `ENCRYPTED_PATHS`.
    pub paths: BTreeMap<Address, EncryptedPath>,
    /// Those of `INNER_ADDRESSES`.
    pub inner: BTreeMap<Be32, InnerHost>,
}

/// This host among the hosts that encrypt.
pub(crate) struct Plan<'a> {
    node: IpAddr,
    /// This host's keys. The managers may not have the latest ones yet.
    keys: HostKeys,
    /// This host as the managers have published it. `None` before its first report, and on a copy
    /// of the host with another address, which must not draw the original's packets to itself.
    published: Option<&'a EncryptingHost>,
    hosts: &'a BTreeMap<IpAddr, EncryptingHost>,
}

impl<'a> Plan<'a> {
    /// The plan of the host with the underlay address `node`.
    pub fn new(node: IpAddr, keys: HostKeys, desired: &'a DesiredNetwork) -> Self {
        Self {
            node,
            keys,
            published: desired.encrypting.get(&node),
            hosts: &desired.encrypting,
        }
    }

    /// Whether this host needs its detour. It does not before its turn to change the key has come.
    pub fn has_detour(&self) -> bool {
        let published = self.published.and_then(|own| own.keys.detour);
        self.keys.detour.is_some_and(|detour| {
            detour.stage != Stage::OfferingDetour || published == Some(detour)
        })
    }

    /// This host's inner address on a lane, once it has one.
    pub fn address(&self, lane: Lane) -> Option<Address> {
        self.published.map(|own| lane.address(own.number))
    }

    /// The lane by which this host sends.
    pub fn lane(&self) -> Lane {
        lane_of(&self.keys)
    }

    fn others(&self) -> impl Iterator<Item = (IpAddr, &'a EncryptingHost)> {
        let others = self.hosts.iter().filter(|(host, _)| **host != self.node);
        let others = others.filter(|_| self.published.is_some());
        others.map(|(address, host)| (*address, host))
    }

    /// The inner address to which this host sends by `lane`, for each other host that can
    /// encrypt.
    pub fn destinations(&self, lane: Lane) -> impl Iterator<Item = (IpAddr, Address)> {
        let working = self.others().filter(|(_, host)| !host.has_fault);
        working.map(move |(address, host)| {
            // Two detours cannot reach each other, because neither has a known port.
            let peer_lane = match lane {
                Lane::Main => lane_of(&host.keys),
                Lane::Detour => Lane::Main,
            };
            (address, peer_lane.address(host.number))
        })
    }

    /// The peers of the device of a lane.
    ///
    /// Of two main devices, only that with the lower number greets. If the greetings crossed, both
    /// would fail and be repeated only after 5 s.
    pub fn peers(&self, lane: Lane) -> Peers {
        let number = self.published.map_or(0, |own| own.number);
        let mut peers = Peers::new();
        for (address, host) in self.others() {
            let peer = |lane: Lane, key: PublicKey| Peer {
                key,
                address: Some(Ipv4Addr::from(lane.address(host.number).v4().get())),
                endpoint: None,
                is_greeted: false,
            };
            peers.insert(Peer {
                endpoint: Some(SocketAddr::new(address, host.keys.port)),
                is_greeted: lane == Lane::Detour || number < host.number,
                ..peer(Lane::Main, host.keys.main)
            });
            if lane == Lane::Main {
                peers.extend(
                    host.keys
                        .detour
                        .map(|detour| peer(Lane::Detour, detour.key)),
                );
                peers.insert(Peer {
                    address: None,
                    ..peer(Lane::Main, host.keys.knock)
                });
            }
        }
        peers
    }

    /// The entries of the maps, if the working devices have these indices.
    pub fn entries(&self, devices: &BTreeMap<Lane, u32>) -> Entries {
        let mut entries = Entries::default();
        for (&lane, &ifindex) in devices {
            let Some(own) = self.address(lane) else { break };
            let (node, source) = (self.node.into(), own.v4());
            entries.inner.insert(source, InnerHost { node, ifindex });
            for (host, destination) in self.destinations(lane).filter(|_| lane == self.lane()) {
                let path = EncryptedPath {
                    ifindex,
                    source,
                    destination: destination.v4(),
                };
                entries.paths.insert(host.into(), path);
            }
        }
        for (address, host) in self.others() {
            let detour = host.keys.detour.map(|_| Lane::Detour);
            for lane in [Lane::Main].into_iter().chain(detour) {
                let inner = InnerHost {
                    node: address.into(),
                    ifindex: 0,
                };
                entries.inner.insert(lane.address(host.number).v4(), inner);
            }
        }
        entries
    }
}

fn lane_of(keys: &HostKeys) -> Lane {
    match keys.detour.is_some_and(|detour| detour.stage.uses_detour()) {
        true => Lane::Detour,
        false => Lane::Main,
    }
}

#[cfg(test)]
mod tests {
    use orch_core::objects::encryption::Detour;

    use super::*;

    fn node(number: u8) -> IpAddr {
        [192, 0, 2, number].into()
    }

    fn keys(number: u8, stage: Option<Stage>) -> HostKeys {
        let key = PublicKey([100 + number; 32]);
        HostKeys {
            port: 2377,
            main: PublicKey([number; 32]),
            knock: PublicKey([200 + number; 32]),
            detour: stage.map(|stage| Detour { key, stage }),
        }
    }

    /// Hosts 1 and 2, in these stages of a change of their keys.
    fn cluster(stages: [Option<Stage>; 2]) -> DesiredNetwork {
        let host = |(number, stage): (u8, _)| {
            let (keys, number) = (keys(number, stage), number.into());
            EncryptingHost {
                number,
                keys,
                has_fault: false,
            }
        };
        let hosts = (1..).zip(stages).map(|at| (node(at.0), host(at)));
        DesiredNetwork {
            encrypting: hosts.collect(),
            ..DesiredNetwork::default()
        }
    }

    #[test]
    fn every_path_leads_to_a_device_that_has_the_sender_as_its_peer() {
        let stages = [
            None,
            Some(Stage::OfferingDetour),
            Some(Stage::LeavingMain),
            Some(Stage::OfferingMain),
            Some(Stage::LeavingDetour),
        ];
        let devices = BTreeMap::from([(Lane::Main, 7), (Lane::Detour, 8)]);
        for stages in stages.into_iter().flat_map(|a| stages.map(|b| [a, b])) {
            let desired = cluster(stages);
            let plans =
                [1, 2].map(|n| Plan::new(node(n), desired.encrypting[&node(n)].keys, &desired));
            for (from, to) in [(&plans[0], &plans[1]), (&plans[1], &plans[0])] {
                let path = from.entries(&devices).paths[&to.node.into()];
                let lanes = [Lane::Main, Lane::Detour].into_iter();
                let mut lanes =
                    lanes.filter(|lane| to.address(*lane).unwrap().v4() == path.destination);
                let peers = to.peers(lanes.next().unwrap());
                let source = Ipv4Addr::from(path.source.get());
                assert!(
                    peers.iter().any(|peer| peer.address == Some(source)),
                    "{stages:?}"
                );
                let sender = to.entries(&devices).inner[&path.source];
                assert_eq!(sender.node, from.node.into());
            }
        }
    }

    #[test]
    fn copy_of_a_host_with_another_address_has_no_peers_and_no_paths() {
        let desired = cluster([None, None]);
        let copy = Plan::new(node(9), keys(1, None), &desired);
        assert_eq!(copy.peers(Lane::Main), Peers::new());
        let devices = BTreeMap::from([(Lane::Main, 7)]);
        assert_eq!(copy.entries(&devices), Entries::default());
    }

    #[test]
    fn host_that_cannot_encrypt_has_no_path_but_stays_a_peer() {
        let mut desired = cluster([None, None]);
        desired.encrypting.get_mut(&node(2)).unwrap().has_fault = true;
        let plan = Plan::new(node(1), keys(1, None), &desired);
        assert!(
            plan.entries(&BTreeMap::from([(Lane::Main, 7)]))
                .paths
                .is_empty()
        );
        assert!(!plan.peers(Lane::Main).is_empty());
    }

    #[test]
    fn detour_is_made_only_when_the_managers_have_published_it() {
        let offered = Some(Stage::OfferingDetour);
        for (published, has_detour) in [(None, false), (offered, true)] {
            let desired = cluster([published, None]);
            let plan = Plan::new(node(1), keys(1, offered), &desired);
            assert_eq!(plan.has_detour(), has_detour);
        }
    }
}
