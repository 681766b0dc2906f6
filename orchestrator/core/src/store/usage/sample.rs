//! What a node measures. `None` is a figure that its kernel does not provide.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::TaskId;
use crate::base::time::Timestamp;
use crate::objects::net::Vni;

/// Time between two samples of a node.
pub const PERIOD: Duration = Duration::from_secs(10);
/// Time after its start in which a task's use says little about what it will need.
pub const WARM_UP: Duration = Duration::from_secs(30);

/// An amount, and how much of it is used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fill {
    /// What is in use.
    pub used: u64,
    /// The capacity or limit.
    pub total: u64,
}

/// Bytes in both directions, since a task's start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transferred {
    /// Read or received.
    pub input: u64,
    /// Written or sent.
    pub output: u64,
}

/// The share of the last 10 s in which some process waited for a resource, in hundredths of a
/// percent (pressure stall information).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pressure {
    /// For a CPU.
    pub cpu: Option<u32>,
    /// For memory.
    pub memory: Option<u32>,
    /// For a disk.
    pub io: Option<u32>,
}

/// A node's use of its resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSample {
    /// In billionths of a CPU.
    pub cpu: Option<Fill>,
    /// In bytes, without the cache that the kernel can reclaim.
    pub memory: Option<Fill>,
    /// In bytes, of the file system with the engine's data.
    pub disk: Option<Fill>,
    /// Stalls.
    pub pressure: Pressure,
    /// Processes that the OOM killer has ended. A counter, which a restart may reset.
    pub oom_kills: Option<u64>,
    /// Its running tasks.
    pub tasks: BTreeMap<TaskId, TaskSample>,
    /// What is wrong with its daemon's background loops.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub loop_faults: Vec<LoopFault>,
    /// The ejected ports at which its clients have just failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Refusal>,
    /// The recent requests of its HTTP proxy, by location. `None` without a proxy's metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routes: Option<BTreeMap<String, RouteSample>>,
    /// When the image of each of its HTTP proxies was built.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub proxy_builds: BTreeMap<TaskId, Timestamp>,
    /// The tables of its data plane that are nearly full.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub full_tables: Vec<FullTable>,
}

/// A table of the data plane that is nearly full.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FullTable {
    /// Its name, as in the metrics.
    pub name: String,
    /// Its entries.
    pub fill: Fill,
    /// The daemon's flag that enlarges it, if there is one.
    pub flag: Option<String>,
}

impl FullTable {
    /// Whether a table counts as nearly full. The connection table's quotas begin at 87.5%.
    pub fn is_reached_by(fill: Fill) -> bool {
        const PERCENT: u64 = 80;
        fill.used > 0 && fill.used.saturating_mul(100) >= fill.total.saturating_mul(PERCENT)
    }
}

impl fmt::Display for FullTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, Fill { used, total }) = (&self.name, self.fill);
        write!(f, "table \"{name}\" holds {used} of {total} entries")?;
        match &self.flag {
            Some(flag) => write!(f, ", so restart orchd with a larger {flag}"),
            None => write!(f, ", which is a fixed limit"),
        }
    }
}

/// A task's TCP port that refuses connections, or does not answer them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Refusal {
    /// The task's network.
    pub vni: Vni,
    /// The task's address.
    pub address: IpAddr,
    /// The port.
    pub port: u16,
}

/// The responses of a route in each of the last intervals, the latest first. These are two lists of
/// numbers, because a list of structs would repeat its field names in every sample.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSample {
    /// All responses.
    pub requests: [u64; RouteSample::INTERVALS],
    /// Those with a 5xx status.
    pub errors: [u64; RouteSample::INTERVALS],
}

impl RouteSample {
    /// The length of an interval.
    pub const INTERVAL: Duration = Duration::from_secs(20);
    /// Their number, which makes five minutes. Both constants are part of the format.
    pub const INTERVALS: usize = 15;
}

/// A background loop that does not work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoopFault {
    /// The name of the loop.
    pub name: String,
    /// Whether it hangs. Otherwise it has panicked, and not recovered yet.
    pub hangs: bool,
}

/// A task's use of resources.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskSample {
    /// In billionths of a CPU.
    pub cpu: Option<u64>,
    /// Its working set, in bytes.
    pub memory: Option<u64>,
    /// As in [`Pressure`].
    pub memory_pressure: Option<u32>,
    /// Its processes that the OOM killer has ended.
    pub oom_kills: Option<u64>,
}

/// The figures of a task that no decision depends on. Nodes read them on demand.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskDetails {
    /// Disk I/O.
    pub disk: Option<Transferred>,
    /// Network I/O.
    pub network: Option<Transferred>,
    /// Its processes and threads.
    pub pids: Option<u64>,
}

/// A sample as the leader has received it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// When it arrived, by the leader's clock.
    pub at: Timestamp,
    /// The sample, with only the node's own tasks.
    pub sample: NodeSample,
    /// Bytes of memory that the node used beside its tasks. Negative if the working sets of tasks
    /// have cache that the node counts as available.
    pub other_memory: i64,
}

impl Report {
    /// Whether it is recent enough to be used: at most two later ones were missed.
    pub fn is_fresh(&self, now: Timestamp) -> bool {
        now.since(self.at).max(self.at.since(now)) < PERIOD * 7 / 2
    }
}
