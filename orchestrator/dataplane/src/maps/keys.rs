//! Converts the cluster's types to keys of the maps, and back.

use std::net::SocketAddr;

use orch_core::networking::network::{self, Protocol};
use orch_ebpf_common::{Address, Be16, Flow, FlowKey, FrontendKey, Vni};

/// The kernel's form of a frontend.
pub(crate) fn frontend_key(frontend: &network::Frontend) -> FrontendKey {
    match *frontend {
        network::Frontend::Vip { vni, address } => {
            FrontendKey::vip(common_vni(vni), address.into())
        }
        network::Frontend::Route { vni, address, port } => FrontendKey {
            vni: common_vni(vni),
            ..FrontendKey::published_at(
                address.into(),
                protocol_number(Protocol::Tcp),
                Be16::new(port),
            )
        },
        network::Frontend::Published {
            protocol,
            port,
            address,
        } => FrontendKey::published_at(address.into(), protocol_number(protocol), Be16::new(port)),
    }
}

/// The reverse of [`frontend_key`].
pub(crate) fn frontend_of(key: &FrontendKey) -> Option<network::Frontend> {
    let (address, port) = (key.address.into(), key.port.get());
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    let protocol = protocols.find(|known| protocol_number(*known) == key.protocol);
    Some(match (network_of(key.vni), protocol) {
        (Some(vni), None) => network::Frontend::Vip { vni, address },
        (Some(vni), Some(_)) => network::Frontend::Route { vni, address, port },
        (None, protocol) => network::Frontend::Published {
            protocol: protocol?,
            port,
            address,
        },
    })
}

/// The kernel's form of a network's number.
pub(crate) fn common_vni(vni: network::Vni) -> Vni {
    Vni::new(vni.0)
}

/// The number of a transport protocol in IP headers.
pub(crate) fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}

/// An address and a port of a packet.
pub(crate) fn socket(address: Address, port: Be16) -> SocketAddr {
    SocketAddr::new(address.into(), port.get())
}

/// The cluster's form of a network's number.
pub(crate) fn network_of(vni: Vni) -> Option<network::Vni> {
    (vni != Vni::HOST).then(|| network::Vni(vni.get()))
}

/// The key of packets after their flow has rewritten them.
pub(crate) fn rewritten(key: &FlowKey, flow: &Flow) -> FlowKey {
    FlowKey {
        vni: flow.vni,
        source: flow.source,
        destination: flow.destination,
        source_port: flow.source_port,
        destination_port: flow.destination_port,
        ..*key
    }
}
