//! The schedule of a job, which depends on its labels and on its mode.

use crate::objects::options::OptionError;
use crate::objects::options::cron::{CRON, Timing, is_for_add_on};
use crate::objects::service::{ServiceMode, ServiceSpec};
use crate::objects::task::RestartCondition;

/// The last part of the name of the add-on's image.
const ADD_ON_IMAGE: &str = "swarm-cronjob";

/// When and how a job runs.
#[derive(Debug, Clone)]
pub struct Schedule {
    /// When.
    pub timing: Timing,
    /// The mode of a run. The add-on's services are no jobs, but run like ones.
    pub mode: ServiceMode,
}

impl Schedule {
    /// The schedule of a service, if it has one.
    pub fn of(spec: &ServiceSpec) -> Result<Option<Self>, OptionError> {
        if !spec.labels.contains_key(CRON) && !asks_for_runs(spec) {
            return Ok(None);
        }
        let Some(timing) = spec.options().timing.clone()? else {
            return Ok(None);
        };
        let mode = match &spec.mode {
            ServiceMode::Replicated { .. } if timing.is_of_add_on => {
                let tasks = timing.replicas.clone()?;
                ServiceMode::ReplicatedJob {
                    max_concurrent: tasks,
                    total_completions: tasks,
                }
            }
            ServiceMode::Global if timing.is_of_add_on => ServiceMode::GlobalJob,
            mode @ (ServiceMode::Replicated { .. }
            | ServiceMode::Global
            | ServiceMode::ReplicatedJob { .. }
            | ServiceMode::GlobalJob) => mode.clone(),
        };
        Ok(Some(Self { timing, mode }))
    }
}

/// Whether the add-on's labels make a job of a service. They do not if its tasks run all the time:
/// the add-on only restarts those.
pub fn asks_for_runs(spec: &ServiceSpec) -> bool {
    let restart = spec.task.restart.as_ref().map(|policy| policy.condition);
    let restarts_always = restart.is_none_or(|condition| condition == RestartCondition::Any);
    let is_lasting = !spec.mode.is_job() && spec.replicas() != Some(0) && restarts_always;
    is_for_add_on(&spec.labels) && !is_lasting
}

/// Whether a service runs the add-on itself.
pub fn is_add_on(spec: &ServiceSpec) -> bool {
    let image = spec
        .task
        .container
        .image
        .split('@')
        .next()
        .unwrap_or_default();
    let name = image
        .rsplit('/')
        .next()
        .and_then(|last| last.split(':').next());
    name == Some(ADD_ON_IMAGE) && spec.replicas() != Some(0)
}
