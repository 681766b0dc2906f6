//! Runs the `post_start` and `pre_stop` hooks of tasks.
//!
//! A hook is an exec instance of the engine, which outlives the daemon and can be started only
//! once. Its ID is recorded before it starts. So the next daemon waits for a hook that still runs,
//! starts one that was only created, and repeats none. The records are in memory, because no
//! container survives a reboot.

#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use orch_core::base::ids::TaskId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::options::hooks::{Hook, Hooks, Phase};
use orch_core::tasks::agent::Step;
use orch_core::tasks::agent::hooks::{HookedTask, Outcome};
use orchd_loops::keep;
use serde::{Deserialize, Serialize};
use tokio::fs;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::engine::{Engine, EngineError, ExecState};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time that a restarted daemon has to learn the result of hooks whose time is over.
const RESUME_TIME: Duration = Duration::from_secs(5);
/// The exit code of a hook whose container has ended, as after `redis-cli shutdown`.
const KILLED: i64 = 137;

/// The hooks of one phase have ended.
pub(super) struct HooksEnded {
    pub task: TaskId,
    phase: Phase,
    outcome: Outcome,
}

/// The hooks that a task waits for, or whose outcome it still needs.
#[derive(Default)]
pub(super) struct HookProgress(Option<Run>);

struct Run {
    phase: Phase,
    outcome: Option<Outcome>,
    worker: AbortHandle,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

impl HookProgress {
    /// Starts the hooks that must precede this step, and returns the step to take now.
    pub fn before(
        &mut self,
        step: Step,
        hooked: Option<HookedTask<'_>>,
        runner: &HookRunner,
        ends: &mpsc::Sender<HooksEnded>,
    ) -> Step {
        let phase = hooked.and_then(|hooked| hooked.phase_before(&step));
        let (Some(hooked), Some(phase)) = (hooked, phase) else {
            self.0 = None;
            return step;
        };
        self.0.take_if(|run| run.phase != phase);
        let run = self.0.get_or_insert_with(|| Run {
            phase,
            outcome: None,
            worker: runner.spawn(hooked, phase, ends.clone()),
        });
        hooked.step_in(phase, run.outcome.as_ref()).unwrap_or(step)
    }

    /// Takes a worker's result.
    pub fn note(&mut self, ended: HooksEnded) {
        if let Some(run) = self.0.as_mut().filter(|run| run.phase == ended.phase) {
            run.outcome = Some(ended.outcome);
        }
    }
}

/// Runs hooks, and keeps their records.
#[derive(Clone)]
pub struct HookRunner {
    engine: Engine,
    directory: Arc<Path>,
}

impl HookRunner {
    /// A runner with its records below orchd's directory for sockets.
    pub fn new(engine: Engine, run_dir: &Path) -> Self {
        let directory = run_dir.join("task-hooks").into();
        Self { engine, directory }
    }

    /// Removes the records of tasks that are no longer assigned to this node.
    pub fn tidy(&self, assignment: &Assignment) -> io::Result<()> {
        let entries = match std::fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            let mut assigned = assignment.tasks.iter().map(|task| task.id.as_str());
            if !assigned.any(|id| path.file_stem().is_some_and(|stem| stem == id)) {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Removes all records.
    pub fn remove(&self) -> io::Result<()> {
        orchd_trust::durable::remove(&self.directory)
    }

    fn spawn(
        &self,
        hooked: HookedTask<'_>,
        phase: Phase,
        ends: mpsc::Sender<HooksEnded>,
    ) -> AbortHandle {
        let task = hooked.task.id.clone();
        let sequence = Sequence {
            engine: self.engine.clone(),
            path: self.directory.join(format!("{task}.{phase}")),
            container: hooked.container.id.clone(),
            hooks: hooked.task.spec.container.options().hooks.clone(),
            phase,
        };
        let handles = (sequence, task, ends);
        let running = keep(
            "task hooks",
            handles,
            move |(sequence, task, ends)| async move {
                let outcome = sequence.run().await;
                if let Err(error) = &outcome {
                    tracing::warn!(%task, error, "a hook has failed");
                }
                let ended = HooksEnded {
                    task,
                    phase,
                    outcome,
                };
                _ = ends.send(ended).await;
            },
        );
        tokio::spawn(running).abort_handle()
    }
}

/// How far the hooks of one phase have come.
#[derive(Serialize, Deserialize)]
struct Record {
    began: SystemTime,
    /// The exec instances that were created. All but the last have succeeded.
    execs: Vec<String>,
    outcome: Option<Outcome>,
}

/// The hooks of one phase in one container.
#[derive(Clone)]
struct Sequence {
    engine: Engine,
    /// The file with their [`Record`].
    path: PathBuf,
    container: String,
    hooks: Hooks,
    phase: Phase,
}

impl Sequence {
    /// Runs those that have not run yet. One that is late ends with its container.
    async fn run(&self) -> Outcome {
        let saved = fs::read(&self.path).await.unwrap_or_default();
        let mut record = serde_json::from_slice(&saved).unwrap_or_else(|_| Record {
            began: SystemTime::now(),
            execs: Vec::new(),
            outcome: None,
        });
        if let Some(outcome) = record.outcome {
            return outcome;
        }
        let allowed = self.hooks.stop_time();
        let left = allowed.saturating_sub(record.began.elapsed().unwrap_or_default());
        let running = self.run_rest(&mut record);
        let outcome = match self.phase {
            Phase::PostStart => running.await,
            Phase::PreStop => {
                let ended = timeout(left.max(RESUME_TIME.min(allowed)), running).await;
                ended.unwrap_or_else(|_| {
                    Err(format!(
                        "the pre_stop hooks have not ended within {} s: the label \
                         orch.pre-stop.timeout gives them more time",
                        allowed.as_secs()
                    ))
                })
            }
        };
        record.outcome = Some(outcome.clone());
        self.save(&record).await;
        outcome
    }

    async fn run_rest(&self, record: &mut Record) -> Outcome {
        let hooks = self.hooks.of(self.phase).iter().enumerate();
        for (index, hook) in hooks.skip(record.execs.len().saturating_sub(1)) {
            let name = format!("{} hook {}", self.phase, index + 1);
            let mut output = String::new();
            let code = loop {
                match self.advance(hook, index, record, &mut output).await {
                    Ok(Some(code)) => break code,
                    // A conflict means that a backup has paused the container, or that it ends.
                    Ok(None) | Err(EngineError::Conflict(_)) => {}
                    Err(error) if error.is_unreachable() => {}
                    Err(error) => return Err(format!("cannot run {name}: {error}")),
                }
                sleep(POLL_INTERVAL).await;
            };
            if code == KILLED && self.phase == Phase::PreStop {
                break;
            } else if code != 0 {
                let last = output.lines().last().map(|line| format!(": {line}"));
                let last = last.unwrap_or_default();
                return Err(format!("{name} has exited with {code}{last}"));
            }
        }
        Ok(())
    }

    /// Creates and starts a hook unless that was done. Returns its exit code once it has one.
    async fn advance(
        &self,
        hook: &Hook,
        index: usize,
        record: &mut Record,
        output: &mut String,
    ) -> Result<Option<i64>, EngineError> {
        if record.execs.len() == index {
            let exec = self.engine.create_hook(&self.container, hook).await?;
            record.execs.push(exec);
            self.save(record).await;
        }
        let exec = &record.execs[index];
        let mut state = self.engine.exec_state(exec).await?;
        if state == Some(ExecState::Created) {
            *output = self.engine.start_exec(exec).await?;
            state = self.engine.exec_state(exec).await?;
        }
        Ok(match state {
            Some(ExecState::Created | ExecState::Running) => None,
            Some(ExecState::Exited(code)) => Some(code),
            // The engine forgets it when it restarts, and some minutes after the exit.
            None => Some(0),
        })
    }

    /// Without a record a hook may run twice, which is better than not at all.
    async fn save(&self, record: &Record) {
        let new = self.path.with_extension("new");
        let saving = async {
            fs::create_dir_all(new.parent().unwrap_or(&new)).await?;
            fs::write(&new, serde_json::to_vec(record)?).await?;
            fs::rename(&new, &self.path).await
        };
        if let Err(error) = saving.await {
            tracing::warn!(%error, "cannot record the progress of a hook");
        }
    }
}
