//! Measures this node and its tasks, and sends the samples to the leader.
//!
//! The figures come from cgroups and `/proc`. The engine's statistics would cost a stream for each
//! container, and would stop when the engine hangs.

mod cgroup;
mod clients;
mod details;
mod host;
mod sampler;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_core::base::ids::TaskId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::node::NodeDescription;
use orch_core::usage::{NodeSample, TaskDetails};
use orchd_link::ManagerClient;
use orchd_loops::{Round, Statuses, observe_now, tick};
use tokio::sync::watch;

use crate::engine::Engine;
use crate::loop_faults;
use crate::netplane::NetPlane;
use clients::Observer;
use host::Host;
use sampler::Sampler;

/// The name of the loop that runs [`report`].
pub(crate) const LOOP: &str = "usage";
const PROC: &str = "/proc";
/// Time between two checks whether a sample is due.
const TICK: Duration = Duration::from_secs(2);

/// Reports samples, and never ends by itself. `data_root` gives the engine's directory.
pub(crate) async fn report(
    assigned: watch::Receiver<Option<Arc<Assignment>>>,
    data_root: impl Fn() -> Option<PathBuf>,
    plane: NetPlane,
    engine: Engine,
    client: ManagerClient,
) {
    let (mut sampler, mut sample) = (Sampler::new(Path::new(PROC)), None);
    let mut connections = client.connections();
    let mut clients = Observer::new(plane, engine);
    loop {
        // A new leader needs samples at once: it may have to replace the old one's tasks.
        let is_new_session = tokio::select! {
            () = tick::wait(TICK) => false,
            Ok(()) = connections.changed() => true,
        };
        let _round = Round::begin();
        let (assignment, now) = (
            assigned.borrow().clone().unwrap_or_default(),
            Instant::now(),
        );
        if sampler.is_due(&assignment.tasks, now) && !(is_new_session && sample.is_some()) {
            let observed = sampler
                .is_complete_due(now)
                .then(|| Arc::clone(&assignment));
            let data_root = data_root();
            let read = move || {
                let sample = sampler.sample(&assignment.tasks, data_root.as_deref(), now);
                (sampler, Some(sample))
            };
            let reading = tokio::task::spawn_blocking(|| observe_now("usage sampler", read));
            (sampler, sample) = match reading.await {
                Ok(Ok(read)) => read,
                // A sample without figures still reports the panic.
                Ok(Err(_)) | Err(_) => (Sampler::new(Path::new(PROC)), Some(NodeSample::default())),
            };
            if let Some(assignment) = observed {
                clients.observe(&assignment.tasks).await;
            }
        } else if !is_new_session {
            continue;
        }
        let Some(sample) = &mut sample else { continue };
        clients.add_to(sample);
        sample.loop_faults = loop_faults::all(&orchd_loops::statuses());
        if let Err(error) = client.report_usage(sample).await {
            tracing::debug!(%error, "cannot report this node's usage");
        }
    }
}

/// Samples carry the faults of loops. This sends one without figures while [`report`] sends none.
pub(crate) async fn report_own_failure(statuses: &Statuses, client: &ManagerClient) {
    let own = statuses.get(LOOP);
    if own.is_some_and(|own| own.hangs || own.failing_for.is_some()) {
        let sample = NodeSample {
            loop_faults: loop_faults::all(statuses),
            ..NodeSample::default()
        };
        if let Err(error) = client.report_usage(&sample).await {
            tracing::debug!(%error, "cannot report the faults of this node's loops");
        }
    }
}

/// Reads the disk, network and process figures of this node's tasks.
#[derive(Debug, Clone)]
pub struct Details(pub(crate) watch::Receiver<Option<Arc<Assignment>>>);

impl Details {
    /// Their current values.
    pub async fn read(&self) -> BTreeMap<TaskId, TaskDetails> {
        let assignment = self.0.borrow().clone().unwrap_or_default();
        let read = move || details::read(Path::new(PROC), &assignment.tasks);
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }
}

/// The bytes of memory that this node has, within the limit of its cgroup.
pub(crate) fn node_memory() -> Option<u64> {
    let (_, memory) = Host::new(Path::new(PROC)).memory()?;
    Some(memory.total)
}

/// Lowers the memory and the CPUs that the engine reports to the limits of the node's cgroup.
pub(crate) fn within_limits(mut description: NodeDescription) -> NodeDescription {
    let host = Host::new(Path::new(PROC));
    if let Some((Some(_), memory)) = host.memory() {
        description.memory_bytes = description.memory_bytes.min(memory.total);
    }
    if let Some((_, cpus)) = host.cpu() {
        description.nano_cpus = description.nano_cpus.min(cpus);
    }
    description
}
