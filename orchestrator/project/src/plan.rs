//! The steps of a command, and how far they have come.

use serde::{Deserialize, Serialize};

use crate::Names;
use crate::graph::Dependencies;
use crate::readiness::{Baseline, Failure, Goal};
use crate::request::Verb;

/// The steps of one command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Plan {
    /// The command.
    pub verb: Verb,
    /// Each step comes after those that it follows.
    pub steps: Vec<Step>,
    /// The least time that a starting replica gets.
    pub timeout_seconds: u64,
    /// What the tasks that it stops get instead of their own grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace: Option<Grace>,
    /// Why its remaining steps were canceled from outside.
    pub interruption: Option<Interruption>,
}

/// The time that a command gives tasks to exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grace {
    /// This many seconds between the stop signal and SIGKILL.
    Seconds(u32),
    /// None: they get SIGKILL, without their hooks and their stop signal.
    Kill,
}

/// Why a plan was cut short.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Interruption {
    /// A user has canceled it.
    Canceled,
    /// A newer command has taken over some of its services.
    Superseded,
}

/// One action, and its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Step {
    /// What it does.
    pub action: Action,
    /// The name of its object. For several volumes and the record of the data, it is empty.
    pub name: String,
    /// The indexes of the steps that must have succeeded.
    pub needs: Vec<usize>,
    /// The indexes of the steps that must have ended, in any way.
    pub follows: Vec<usize>,
    /// Whether the plan fails if this step does.
    pub is_required: bool,
    /// How far it has come.
    pub state: StepState,
    /// What it has done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Effect>,
    /// Its service just before it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Baseline>,
    /// The ID of the operation that saves its volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
}

/// What a step does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum Action {
    /// Has created or changed a network, a secret or a config, when the plan was accepted.
    Provide(Kind),
    /// Replaces a network whose services have stopped.
    ReplaceNetwork,
    /// Waits until the nodes have tested their tunnels for a new encrypted network.
    TestTunnels,
    /// Creates or updates a service, and starts its ended replicas.
    Deploy {
        /// Whether its tasks are replaced in any case.
        is_forced: bool,
        /// The dependencies to record; `None` keeps the recorded ones.
        dependencies: Option<Dependencies>,
    },
    /// Starts a service.
    Start,
    /// Waits for the service that the step which it needs has deployed or started.
    Await(Goal),
    /// Stops a service, and waits until its tasks have exited.
    Stop,
    /// Removes an object. For a service, it waits until the tasks have exited.
    Remove(Kind),
    /// Deletes volumes on all nodes.
    RemoveVolumes(Names),
    /// Removes what is known about the deleted data.
    ForgetData,
    /// Removes the history, the home node and the earlier versions of a project without services.
    ForgetProject,
    /// Backs up a volume.
    Save,
    /// Waits until the nodes have all data of a restore, and then keeps the project from starting.
    Stage,
    /// Makes that data the current one of all its volumes.
    Replace,
    /// Waits until the nodes have put it in place, and then lets the project start.
    Install,
}

/// The kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Kind {
    Service,
    Secret,
    Config,
    Network,
    Image,
}

/// How far a step has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub enum StepState {
    /// It has not begun.
    Pending,
    /// It has begun, and waits for its result.
    Running,
    /// It has succeeded.
    Done,
    /// It has failed.
    Failed(Failure),
    /// It has changed nothing, and never will.
    Canceled,
}

/// What a step has done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub enum Effect {
    /// There was nothing to do.
    Unchanged,
    /// It has created its object.
    Created,
    /// It has updated, started, stopped or removed its object.
    Changed,
    /// It has updated its service, which gets new tasks.
    Restarted,
    /// It has started its service, or run it again, with the spec that it had.
    Started,
    /// It has kept its object, for this reason.
    Kept(String),
    /// Its service has reached the goal.
    Reached(Reached),
    /// It has deleted volumes.
    Deleted(Deleted),
}

/// The end of a wait.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Reached {
    /// Such as `2 of 2 healthy`.
    pub summary: String,
    /// What the user must do next, as for a held canary.
    pub notice: Option<String>,
}

/// The result of deleting volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Deleted {
    /// Each deleted copy, as `VOLUME on NODE`.
    pub copies: Vec<String>,
    /// The volumes that a service still uses.
    pub kept: Names,
    /// Where copies may be left, and why.
    pub errors: Vec<String>,
}

impl Kind {
    /// Its name in messages.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Network => "network",
            Self::Image => "image",
        }
    }
}

impl Step {
    /// Whether it is neither pending nor running.
    pub fn has_ended(&self) -> bool {
        !matches!(self.state, StepState::Pending | StepState::Running)
    }

    /// Whether it only waits.
    pub fn is_wait(&self) -> bool {
        matches!(self.action, Action::Await(_))
    }

    /// Whether it saves or replaces volumes.
    pub fn handles_data(&self) -> bool {
        matches!(
            self.action,
            Action::Save | Action::Stage | Action::Replace | Action::Install
        )
    }

    /// Whether the backup of its volume has yet to begin.
    pub fn awaits_operation(&self) -> bool {
        self.action == Action::Save && self.operation.is_none() && !self.has_ended()
    }

    /// Whether it ends the tasks of its service.
    pub fn stops_tasks(&self) -> bool {
        matches!(self.action, Action::Stop | Action::Remove(Kind::Service))
    }

    /// Whether it deploys, starts, stops or removes a service.
    pub fn changes_service(&self) -> bool {
        self.stops_tasks() || matches!(self.action, Action::Deploy { .. } | Action::Start)
    }
}

impl Plan {
    /// Whether a step may begin.
    pub fn is_due(&self, index: usize) -> bool {
        let step = &self.steps[index];
        step.state == StepState::Pending
            && step
                .needs
                .iter()
                .all(|other| self.steps[*other].state == StepState::Done)
            && step
                .follows
                .iter()
                .all(|other| self.steps[*other].has_ended())
    }

    /// Whether a step must replace its service's tasks: the user has asked for that, or the plan
    /// has restarted a dependency with `restart: true`.
    pub fn forces(&self, index: usize) -> bool {
        let Action::Deploy {
            is_forced,
            dependencies,
        } = &self.steps[index].action
        else {
            return false;
        };
        let was_restarted = |name: &String| {
            self.steps
                .iter()
                .any(|step| step.name == *name && step.effect == Some(Effect::Restarted))
        };
        let mut dependencies = dependencies.iter().flatten();
        *is_forced
            || dependencies.any(|(name, dependency)| dependency.restart && was_restarted(name))
    }

    /// Whether a step removes a service that the next one creates again.
    pub fn recreates(&self, index: usize) -> bool {
        let (step, next) = (&self.steps[index], self.steps.get(index + 1));
        step.stops_tasks()
            && next.is_some_and(|next| {
                matches!(next.action, Action::Deploy { .. }) && next.name == step.name
            })
    }

    /// The baseline against which a running step judges its service.
    pub fn baseline(&self, index: usize) -> Baseline {
        let step = &self.steps[index];
        let change = match step.needs.first() {
            Some(change) if step.is_wait() && step.baseline.is_none() => &self.steps[*change],
            Some(_) | None => step,
        };
        change.baseline.clone().unwrap_or_default()
    }

    /// Notes that a step has begun. Without an `effect`, its result comes later.
    pub fn begin(&mut self, index: usize, effect: Option<Effect>, baseline: Option<Baseline>) {
        let step = &mut self.steps[index];
        let has_tasks = baseline
            .as_ref()
            .is_some_and(|baseline| !baseline.live.is_empty());
        let waits = effect.is_none() || (step.stops_tasks() && has_tasks);
        (step.effect, step.baseline) = (effect, baseline);
        step.state = if waits {
            StepState::Running
        } else {
            StepState::Done
        };
        self.cancel_needless();
    }

    /// Notes the result of a step.
    pub fn end(&mut self, index: usize, result: Result<Option<Effect>, Failure>) {
        let step = &mut self.steps[index];
        step.state = match &result {
            Ok(Some(Effect::Deleted(deleted))) if !deleted.errors.is_empty() => {
                let lines = deleted
                    .errors
                    .iter()
                    .map(|error| format!("volumes may be left on {error}"));
                StepState::Failed(Failure::new(Vec::from_iter(lines).join("\n")))
            }
            Ok(_) => StepState::Done,
            Err(failure) => StepState::Failed(failure.clone()),
        };
        if let Ok(Some(effect)) = result {
            step.effect = Some(effect);
        }
        self.cancel_needless();
    }

    /// Whether all steps have ended.
    pub fn has_ended(&self) -> bool {
        self.steps.iter().all(Step::has_ended)
    }

    /// Whether a required step has failed.
    pub fn has_failed(&self) -> bool {
        self.steps
            .iter()
            .any(|step| step.is_required && matches!(step.state, StepState::Failed(_)))
    }

    /// Whether it is a restore that has yet to put its volumes in place.
    pub fn is_replacing(&self) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| step.action == Action::Install && !step.has_ended())
    }

    /// The index and the volumes of the step that is deleting some.
    pub fn deletion(&self) -> Option<(usize, &Names)> {
        self.steps
            .iter()
            .enumerate()
            .find_map(|(index, step)| match (&step.action, &step.state) {
                (Action::RemoveVolumes(names), StepState::Running) => Some((index, names)),
                _ => None,
            })
    }

    /// Cancels the steps that can never begin. A failed plan waits only while it has changes left.
    pub(crate) fn cancel_needless(&mut self) {
        for index in 0..self.steps.len() {
            let is_lost = |other: &usize| {
                matches!(
                    self.steps[*other].state,
                    StepState::Failed(_) | StepState::Canceled
                )
            };
            if self.steps[index].needs.iter().any(is_lost) {
                self.steps[index].state = StepState::Canceled;
            }
        }
        if self.has_failed()
            && self
                .steps
                .iter()
                .all(|step| step.is_wait() || step.has_ended())
        {
            for step in self.steps.iter_mut().filter(|step| !step.has_ended()) {
                step.state = StepState::Canceled;
            }
        }
    }
}
