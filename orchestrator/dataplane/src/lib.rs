//! Loads, attaches and fills the eBPF data plane of one host.
//!
//! The crate owns everything of orchd that is in the kernel: the programs and their maps, the pins
//! that keep both alive without a daemon, the tunnel, the host link and the veth pairs of
//! containers. It gets the desired state as one value,
//! [`orch_core::networking::network::DesiredNetwork`], and makes the kernel hold exactly that. It
//! must not know of services, tasks, the engine or the other hosts' daemons: other crates decide
//! why something is desired.
//!
//! | Module | Subject |
//! |---|---|
//! | `plane` | [`DataPlane`]: the calls, and the order of things within each |
//! | `maps` | the desired state as content of BPF maps, and how maps get it: pure, except for `pins`, `migrate` and the maps themselves |
//! | `programs` | the BPF programs in the kernel, and how they stay attached |
//! | `devices`, `netlink` | the host's devices, addresses and ports, and their purposes; messages to and from the kernel |
//! | [`wireguard`] | the devices that encrypt packets between hosts, and their keys |
//! | `diagnose` | what a host lacks, what the maps hold, what happened to packets, and what would happen to one |
//! | `probe` | builds packets, and sends them through the tunnels to see whether peers answer |
//! | `floating` | announces floating IPs, and hands their connections to a new holder |
//! | `lost`, `sockets`, `challenge` | ends connections whose other end was on a host that is lost |
//! | `policy` | learns the addresses of DNS names, ends denied connections, and reads the counts |
//! | `sleep` | replays the held packets of sleeping services, and reads who uses the others |
//! | `datagrams` | leads UDP sockets to ports that were published after they had connected |
//! | `attachment`, `sandbox` | a container's endpoint, and its network namespace |

mod attachment;
mod challenge;
mod config;
mod data_address;
mod datagrams;
mod devices;
mod diagnose;
mod error;
mod floating;
mod lost;
mod maps;
mod netlink;
mod plane;
mod policy;
mod probe;
mod programs;
mod sandbox;
mod sleep;
mod sockets;
mod system;
mod timers;
pub mod wireguard;

pub use attachment::Attachment;
pub use config::{Config, EncryptionConfig};
pub use data_address::DataAddress;
pub use devices::HOST_LINK;
pub use devices::host_ranges::host_ranges;
pub use devices::outside::visible_addresses;
pub use devices::underlay::packet_bytes;
pub use diagnose::doctor::{
    Check, Firewall, Purpose, Severity, docker_user, doctor, forward_filters, verify_ahead,
};
pub use diagnose::events::{FlowDecision, FlowEvent, FlowEvents};
pub use diagnose::flows::{FlowEntry, FlowExit, FlowOrigin, FlowState, FlowTables};
pub use diagnose::inspect::{Difference, Inspection, MapContent};
pub use diagnose::shown::protocol_name;
pub use diagnose::trace;
pub use error::Error;
pub use maps::affinity::AffinityTable;
pub use maps::pins::TableFill;
pub use maps::shares::FlowShares;
pub use maps::sizes::{Allocation, TableSizes};
pub use maps::targets::{Ejection, Targets};
pub use netlink::{AddressKind, Changes, HostAddress, host_addresses};
pub use orch_ebpf_common::{DropReason, ServiceCounters, Timers};
pub use plane::{Barriers, DataPlane, EncryptedTunnel, NameServer, Trial, lease_clock};
pub use policy::history::{DnsAnswer, DnsHistory};
pub use policy::observed::Observer;
pub use probe::{EncryptedProber, Prober, Reached, answers_ping};
pub use programs::allocation;
pub use sandbox::Namespace;
pub use sleep::clients::Clients;
pub use sleep::held::HeldPackets;
pub use sleep::readiness::is_ready;
pub use sockets::socket_address;

/// UDP port of the tunnels of a cluster that has no other one; the same as Docker's.
pub const VXLAN_PORT: u16 = 4789;
/// UDP port of the encrypted tunnel unless a host has another one. It has the number of the
/// managers' TCP port, and lies outside the range from which sockets get their ports.
pub const ENCRYPTION_PORT: u16 = 2377;
