//! The leader's work on Compose projects: follows their plans, and forgets what is gone.
//!
//! Everything but the deadlines is stored, so a new leader continues. See docs/design/stacks.md.

mod one_offs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_project::Names;
use orch_project::history::Outcome;
use orch_project::plan::StepState;
use orch_project::readiness::Failure;
use orch_project::watch::Watch;

use crate::base::ids::{PlanId, ServiceId};
use crate::base::time::Timestamp;
use crate::control::stack::history::{self, Monitoring};
use crate::control::stack::{advance, changed_stacks, refresh};
use crate::objects::task::TaskOwner;
use crate::objects::token::stack_of;
use crate::objects::{ImageRef, Meta, Stack, StackPlan};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::artifacts::GRACE_PERIOD;
use crate::tasks::orchestrate::{self, step_view};

/// The time between two checks of the deadlines, while plans or deployments are unfinished.
const TICK: Duration = Duration::from_secs(1);
/// How long a finished plan stays for its client, and a volume that no node has reported yet.
const RETENTION: Duration = Duration::from_secs(120);
/// The time between two looks for what has stayed that long.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

/// What a leader remembers about projects. All its times are on the steady clock.
#[derive(Debug, Default)]
pub(crate) struct PlanRunner {
    /// By plan and step.
    watches: BTreeMap<(PlanId, usize), Watch>,
    /// The stacks whose records may be outdated.
    outdated: Names,
    /// The stacks whose plans may be able to go on.
    progressed: Names,
    /// The one-off services that are to be removed.
    finished: BTreeSet<ServiceId>,
    tick_at: Option<Timestamp>,
    sweep_at: Option<Timestamp>,
}

impl PlanRunner {
    /// Call this after every commit, and when a term begins.
    pub(crate) fn committed(&mut self, before: &State, state: &State) {
        self.outdated.extend(changed_stacks(before, state));
        self.finished.extend(one_offs::finished(before, state));
        if needs_sweeps(state) {
            self.sweep_at.get_or_insert_default();
        }
        if state.changed_history_entries(before).next().is_some() {
            self.tick_at = Some(Timestamp::default());
        }
        if state.plan_inputs().next().is_none() {
            return;
        }
        let plans = state
            .changed_stack_plans(before)
            .filter_map(|change| change.new);
        self.progressed
            .extend(plans.map(|stored| stored.stack.clone()));
        if state.changed_volumes(before).next().is_some()
            || state.changed_operations(before).next().is_some()
        {
            let inputs = state.plan_inputs().filter(|input| input.data.is_some());
            let plans = inputs.filter_map(|input| state.stack_plan(&input.id));
            self.progressed
                .extend(plans.map(|stored| stored.stack.clone()));
        }
        for task in state
            .changed_tasks(before)
            .filter_map(|change| change.any())
        {
            if let TaskOwner::Service { labels, .. } = &task.owner {
                self.progressed.extend(stack_of(labels).map(str::to_owned));
            }
        }
    }

    /// When [`Self::review`] should be called.
    pub(crate) fn due(&self) -> Option<Timestamp> {
        if !self.outdated.is_empty() || !self.progressed.is_empty() || !self.finished.is_empty() {
            return Some(Timestamp::default());
        }
        self.tick_at.into_iter().chain(self.sweep_at).min()
    }

    /// Takes the plans as far as they can go. The state must be reconciled.
    pub(crate) fn review(&mut self, tx: &mut Tx<'_>, now: Timestamp) {
        for name in &self.outdated {
            refresh(tx, name);
        }
        let is_tick = self.tick_at.is_none_or(|at| at <= now);
        let plans = tx
            .unfinished_plans()
            .filter(|stored| is_tick || self.progressed.contains(&stored.stack));
        let mut plans = Vec::from_iter(plans.map(|stored| StackPlan::clone(stored)));
        let is_sweep = self.sweep_at.is_some_and(|at| at <= now);
        if is_tick || is_sweep {
            let open = tx.history_entries().filter(|entry| entry.awaited.is_some());
            for stack in Names::from_iter(open.map(|entry| entry.key.stack.clone())) {
                history::review(tx, &stack, Monitoring::Full);
            }
        }
        // All are judged first, because a service that a step has just changed is not reconciled.
        for stored in &mut plans {
            self.judge_running_steps(tx, stored, now);
        }
        for stored in plans {
            advance(tx, stored);
        }
        for id in &self.finished {
            one_offs::remove(tx, id);
        }
        if is_sweep {
            sweep(tx);
            self.sweep_at = needs_sweeps(tx).then(|| now + SWEEP_PERIOD);
        }
        // A commit can be refused, so the work counts as done only when nothing is left of it.
        if tx.is_empty() {
            self.outdated.clear();
            self.progressed.clear();
            self.finished.clear();
            self.watches
                .retain(|(id, _), _| tx.plan_input(id).is_some());
            if is_tick {
                let is_busy = tx.plan_inputs().next().is_some()
                    || tx
                        .history_entries()
                        .any(|entry| entry.outcome == Outcome::InProgress);
                self.tick_at = is_busy.then(|| now + TICK);
            }
        }
    }

    fn judge_running_steps(&mut self, tx: &mut Tx<'_>, stored: &mut StackPlan, now: Timestamp) {
        for index in 0..stored.plan.steps.len() {
            if stored.plan.steps[index].state != StepState::Running
                || stored.plan.goal(index).is_none()
            {
                continue;
            }
            let Some(view) = step_view(tx, stored, index, tx.now()) else {
                stored
                    .plan
                    .end(index, Err(Failure::new("it was removed meanwhile")));
                continue;
            };
            let baseline = stored.plan.baseline(index);
            if view.has_missed_start(&baseline)
                && let Some(service) = tx.service_by_name(&view.name).cloned()
            {
                orchestrate::start_ended(tx, &service, |task| {
                    baseline.delayed.contains(task.id.as_str())
                });
            }
            let watch = self.watches.entry((stored.id.clone(), index)).or_default();
            watch.advance(
                &mut stored.plan,
                index,
                view,
                now.since(Timestamp::default()),
            );
        }
    }
}

/// The plans of `stack deploy` have no record.
fn needs_sweeps(state: &State) -> bool {
    state.stacks().next().is_some() || state.stack_plans().next().is_some()
}

/// Removes old results, the names of volumes and images that are gone, and empty records.
fn sweep(tx: &mut Tx<'_>) {
    let (state, now) = (State::clone(tx), tx.now());
    let is_old = |meta: &Meta| meta.updated_at.awaited(RETENTION, now).is_none();
    let mut with_plans = Names::new();
    for stored in state.stack_plans() {
        if stored.plan.has_ended() && is_old(&stored.meta) {
            tx.remove(ObjectKey::StackPlan(stored.id.clone()));
        } else {
            with_plans.insert(stored.stack.clone());
        }
    }
    for stored in state.stacks() {
        if !is_old(&stored.meta) || with_plans.contains(&stored.name) {
            continue;
        }
        let mut stack = Stack::clone(stored);
        let record = &mut stack.record;
        let exists = |name: &str| {
            state.volume_by_name(name).is_some() || state.nodes().any(|node| node.has_volume(name))
        };
        record
            .volumes
            .retain(|name, _| stored.record.is_mounted(name) || exists(name));
        record.remove_empty_rows(exists);
        record
            .images
            .retain(|name| state.pushed_image(&ImageRef::parse(name)).is_some());
        record
            .artifacts
            .retain(|id| id.parse().is_ok_and(|id| state.artifact(&id).is_some()));
        // After the grace period, an artifact is either collected or in use elsewhere.
        let has_artifacts = !record.images.is_empty()
            || (!record.artifacts.is_empty() && now.since(stored.meta.updated_at) < GRACE_PERIOD);
        let is_empty = record.services.is_empty() && record.volumes.is_empty();
        let has_settings = record.home.is_some() || !record.former_settings.is_empty();
        let has_data = !record.data.0.is_empty() || !record.imports.is_empty();
        let has_code = state.history(&stored.name).any(|entry| entry.is_retired);
        let is_needed = !is_empty || has_data || has_artifacts || has_settings || has_code;
        stack.forget_restored_volumes();
        if !is_needed {
            for entry in state.history(&stack.name) {
                tx.remove(ObjectKey::History(entry.key.clone()));
            }
            tx.remove(ObjectKey::Stack(stack.name));
        } else if stack != **stored {
            tx.put(stack);
        }
    }
}
