//! Gives a task the container of an earlier one. See docs/design/containers.md.
//!
//! The engine shows such a container as exited until its new task starts it. So its last start is
//! recorded before it changes hands, and while that is the same, it counts as never started. The
//! records are in memory: after a reboot, a task that waited for its start has failed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use orch_core::base::ids::TaskId;
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Task;
use orch_core::tasks::agent::ContainerState;
use serde::{Deserialize, Serialize};

use super::job::{Job, Work};
use crate::engine::{Engine, EngineError, NewContainer, SpecError, TaskContainer};

/// What a task that is about to be prepared can inherit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Bequest {
    Nothing,
    /// An earlier task has yet to end.
    Pending,
    /// The container with this ID.
    Container(String),
}

/// What the other jobs leave to the one with this ID.
pub(super) fn bequest(id: &TaskId, jobs: &BTreeMap<TaskId, Job>) -> Bequest {
    let heir = jobs.get(id);
    let heir = heir.filter(|job| job.container.is_none() && !job.status.state.is_terminal());
    let Some(origin) = heir.and_then(|job| job.task.as_ref()?.container_origin.as_ref()) else {
        return Bequest::Nothing;
    };
    // A task whose connections drain still counts as wanted here.
    let is_donor = |task: &Task| task.id != *id && task.origin() == origin;
    let donors = jobs
        .values()
        .filter(|job| job.task.as_ref().is_some_and(is_donor));
    if donors.clone().any(is_busy) {
        return Bequest::Pending;
    }
    donors
        .filter_map(|job| job.task.as_ref().zip(job.container.as_ref()))
        .max_by_key(|(task, _)| task.meta.created_at)
        .map_or(Bequest::Nothing, |(_, container)| {
            Bequest::Container(container.id.clone())
        })
}

fn is_busy(job: &Job) -> bool {
    let state = job.container.as_ref().map(|container| &container.state);
    !job.status.state.is_terminal()
        || !matches!(job.work, Work::Idle)
        || matches!(state, Some(ContainerState::Running { .. }))
}

/// How a container was when a task inherited it.
#[derive(Serialize, Deserialize)]
struct Record {
    last_start: String,
    inherited_at: Timestamp,
}

/// The records of the tasks that have inherited their containers.
#[derive(Debug, Clone)]
pub struct Heirs(Arc<Path>);

impl Heirs {
    /// The records below orchd's directory for sockets.
    pub fn below(run_dir: &Path) -> Self {
        Self(run_dir.join("task-heirs").into())
    }

    /// Gives a task the container `id` instead of `new`. Returns `false` if that does not fit.
    pub async fn inherit(
        &self,
        engine: &Engine,
        task: &Task,
        id: &str,
        new: &NewContainer,
    ) -> Result<bool, EngineError> {
        let Some(last_start) = engine.last_start_if_fitting(id, task, new).await? else {
            tracing::info!(task = %task.id, container = id, "cannot inherit the container");
            return Ok(false);
        };
        let recorded = self.record(&task.id, last_start);
        recorded.map_err(|error| SpecError::Files(error.to_string()))?;
        engine.hand_over(id, new.clone()).await?;
        Ok(true)
    }

    fn record(&self, task: &TaskId, last_start: String) -> io::Result<()> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let record = Record {
            last_start,
            inherited_at: Timestamp::default() + now,
        };
        fs::create_dir_all(&self.0)?;
        fs::write(self.0.join(task.as_str()), serde_json::to_vec(&record)?)
    }

    /// Corrects the state of a container that its task has inherited, and returns when that was.
    pub fn correct(&self, seen: &mut TaskContainer) -> Option<Timestamp> {
        let saved = fs::read(self.0.join(seen.task.as_str())).ok()?;
        let record: Record = serde_json::from_slice(&saved).ok()?;
        if seen.started_at == record.last_start {
            seen.container.state = ContainerState::Created;
        }
        Some(record.inherited_at)
    }

    /// Removes the records of tasks that are no longer assigned to this node.
    pub fn tidy(&self, assignment: &Assignment) -> io::Result<()> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let (name, mut tasks) = (entry.file_name(), assignment.tasks.iter());
            if !tasks.any(|task| name == task.id.as_str()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Removes all records.
    pub fn remove(&self) -> io::Result<()> {
        orchd_trust::durable::remove(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use orch_core::tasks::agent::{Container, Exit};

    use orch_core::objects::SlotId;
    use orch_core::tasks::task_state::TaskState;

    use super::*;
    use crate::fixture::task_in;

    #[test]
    fn heir_waits_for_a_task_that_still_drains_its_connections() {
        let [old, mut new] = [1, 2].map(|id| task_in(SlotId::Number(1), id, Default::default()));
        new.container_origin = Some(old.id.clone());
        let mut jobs = BTreeMap::from([&old, &new].map(|task| {
            let mut job = Job::new(None);
            job.assign(task);
            (task.id.clone(), job)
        }));
        assert_eq!(bequest(&new.id, &jobs), Bequest::Pending);
        jobs.get_mut(&old.id).unwrap().status.state = TaskState::Shutdown;
        assert_eq!(bequest(&new.id, &jobs), Bequest::Nothing);
    }

    #[test]
    fn inherited_container_counts_as_new_until_it_starts_again() {
        let directory = tempfile::tempdir().unwrap();
        let (heirs, task) = (Heirs::below(directory.path()), TaskId::from_random(1));
        let ended = ContainerState::Ended(Exit::with_code(0));
        let state_after = |start: &str| {
            let mut seen = TaskContainer {
                task: task.clone(),
                started_at: start.to_owned(),
                container: Container {
                    id: "c".to_owned(),
                    hostname: String::new(),
                    stop_signal: None,
                    writes_to_volume: false,
                    state: ended.clone(),
                },
            };
            heirs.correct(&mut seen);
            seen.container.state
        };
        assert_eq!(state_after("first"), ended);
        heirs.record(&task, "first".to_owned()).unwrap();
        assert_eq!(state_after("first"), ContainerState::Created);
        assert_eq!(state_after("second"), ended);
    }
}
