//! Stops and starts a service by its spec, as `compose stop` and `compose start` do.

use orch_api_types::ServiceSpec;
use orch_project::labels::StopSwitch;

/// The parts of a spec that say whether it is stopped.
pub fn stop_switch(spec: &mut ServiceSpec) -> StopSwitch<'_> {
    let task_count = match (&mut spec.mode.replicated, &mut spec.mode.replicated_job) {
        (Some(replicated), _) => Some(replicated.replicas.get_or_insert(1)),
        (None, Some(job)) => Some(job.max_concurrent.get_or_insert(1)),
        (None, None) => None,
    };
    StopSwitch {
        labels: &mut spec.labels,
        constraints: &mut spec.task_template.placement.constraints,
        task_count,
    }
}
