//! The container of a task, as its engine describes it.

use std::collections::BTreeMap;

use serde::Deserialize;

/// A container as inspected.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Container {
    pub config: Config,
    pub state: State,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Config {
    pub tty: bool,
    pub open_stdin: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct State {
    pub status: String,
}

/// The process of an `exec`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExecState {
    pub running: bool,
    pub exit_code: Option<i64>,
}

/// The end of a container that was waited for.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Ended {
    pub status_code: i64,
    pub error: Option<WaitError>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WaitError {
    pub message: String,
}

/// The output of `ps` for a container.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Processes {
    pub titles: Vec<String>,
    pub processes: Vec<Vec<String>>,
}

/// A path in a container.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PathStat {
    /// The bits of Go's `fs.FileMode`.
    mode: u32,
    /// The absolute path at the end of all symbolic links; empty if the path is no link.
    pub link_target: String,
}

impl PathStat {
    pub fn is_folder(&self) -> bool {
        self.mode & (1 << 31) != 0
    }

    /// Whether it is a device, a named pipe or a socket.
    pub fn is_special(&self) -> bool {
        self.mode & (0b111 << 24) != 0
    }
}

/// One sample of the resources that a container uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Usage {
    pub id: String,
    pub name: String,
    pub cpu_stats: Processor,
    /// The sample before this one.
    pub precpu_stats: Processor,
    pub memory_stats: Memory,
    pub networks: BTreeMap<String, Interface>,
    pub blkio_stats: Disks,
    pub pids_stats: Pids,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Processor {
    pub cpu_usage: ProcessorTime,
    pub system_cpu_usage: u64,
    pub online_cpus: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ProcessorTime {
    pub total_usage: u64,
    pub percpu_usage: Vec<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Memory {
    pub usage: u64,
    pub limit: u64,
    pub stats: BTreeMap<String, u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Interface {
    pub rx_bytes: u64,
    pub tx_bytes: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Disks {
    pub io_service_bytes_recursive: Vec<DiskBytes>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct DiskBytes {
    pub op: String,
    pub value: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pids {
    pub current: u64,
}
