//! Reads the figures of tasks that only `orchctl stats` shows, when somebody asks for them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use orch_core::base::ids::TaskId;
use orch_core::objects::Task;
use orch_core::usage::TaskDetails;

use super::host::Host;
use super::sampler::process_of;

/// The details of those of `tasks` that run.
pub(super) fn read(proc: &Path, tasks: &[Arc<Task>]) -> BTreeMap<TaskId, TaskDetails> {
    let mut host = Host::new(proc);
    let details = tasks.iter().filter_map(|task| {
        let (container, pid) = process_of(task)?;
        // This also shows that the process ID is not another program's by now.
        let cgroup = host.find_container(container, pid)?;
        let has_network = !task.spec.is_on_host() && task.spec.namespaces().network.is_none();
        let details = TaskDetails {
            disk: cgroup.disk(),
            network: has_network.then(|| host.network(pid)).flatten(),
            pids: cgroup.pids(),
        };
        Some((task.id.clone(), details))
    });
    details.collect()
}
