//! The settings of a data plane.

use std::path::PathBuf;

use crate::data_address::DataAddress;
use crate::maps::sizes::TableSizes;
use crate::wireguard::OwnKeys;

/// The settings of a data plane.
#[derive(Debug, Clone)]
pub struct Config {
    /// The host's underlay address, to which the other hosts send tunnel packets.
    pub node_address: DataAddress,
    /// UDP port of the tunnels; the same on all hosts of a cluster.
    pub vxlan_port: u16,
    /// Directory for pins, on a BPF file system or where one can be mounted.
    pub bpf_dir: PathBuf,
    /// Directory for files that last until the next boot.
    pub run_dir: PathBuf,
    /// Sizes of the tables.
    pub table_sizes: TableSizes,
    /// The encrypted tunnel. It exists only while a network needs it.
    pub encryption: EncryptionConfig,
}

/// The settings of a host's encrypted tunnel.
#[derive(Debug, Clone)]
pub struct EncryptionConfig {
    /// Its UDP port.
    pub port: u16,
    /// The host's keys at the start.
    pub keys: OwnKeys,
    /// The program `orchd-wireguard`, for kernels without WireGuard.
    pub program: PathBuf,
    /// The folder for that program's sockets.
    pub run_dir: PathBuf,
}
