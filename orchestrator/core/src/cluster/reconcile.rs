//! What the managers decide by themselves.
//!
//! Orchestrators make and stop tasks, the allocator gives addresses, the scheduler gives nodes, the
//! reaper deletes old tasks, a new certificate authority takes over when every node is ready for
//! it, and the cluster's level follows its nodes. The order within a pass is fixed, so that the
//! same state, time and seed give the same changes, and a pass right after them gives none.
//!
//! A complete pass ([`step`]) looks at everything and needs no memory. A [`Reconciler`] remembers
//! the last state in which nothing was left to do, and then only looks at the services that a
//! change concerns. So a change costs the same in a large cluster. Both decide the same.

mod related;
mod shortage;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::alarm::{Alarms, Clockwork};
use crate::base::difference::Listed as _;
use crate::base::ids::ServiceId;
use crate::base::scope::{Scope, Unit};
use crate::base::time::Timestamp;
use crate::cluster::{cluster_backup, level, outage, trust};
use crate::networking::bans;
use crate::networking::{allocate, floating};
use crate::store::usage::Usage;
use crate::store::{Change, Entropy, State, Tx};
use crate::tasks::{artifacts, orchestrate, schedule};
use crate::volumes::volume_lifecycle;
use shortage::{Shortage, Shortages};

/// Time between two complete passes. They only check the others, so they can be rare.
const COMPLETE_PERIOD: Duration = Duration::from_secs(600);

/// What a complete pass decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// Changes to commit as one entry; empty when the state is as it should be.
    pub changes: Vec<Change>,
    /// When another pass is needed even if nothing changes.
    pub wake_at: Option<Timestamp>,
}

/// Decides what follows from the whole state at the moment `now`.
pub fn step(state: &State, now: Timestamp, entropy: &mut Entropy) -> Outcome {
    step_with((state, &Usage::default()), now, Clockwork::Runs, entropy)
}

/// [`step`] with measurements, and with or without what the time alone begins.
pub(crate) fn step_with(
    (state, usage): (&State, &Usage),
    now: Timestamp,
    clockwork: Clockwork,
    entropy: &mut Entropy,
) -> Outcome {
    let pass = Pass::run((state, usage), &Scope::All, (now, clockwork), entropy);
    Outcome {
        changes: pass.changes,
        wake_at: pass
            .alarms
            .lowest()
            .copied()
            .into_iter()
            .chain(pass.complete_at)
            .min(),
    }
}

/// The state after one pass over some services. It must not be stored.
pub(crate) fn dry_run(known: (&State, &Usage), scope: &Scope, now: Timestamp) -> State {
    let mut entropy = Entropy::from_seed(now.as_nanos());
    Pass::run(known, scope, (now, Clockwork::Stands), &mut entropy).after
}

/// What a pass over some services decided.
struct Pass {
    changes: Vec<Change>,
    /// The state after these changes, but for versions.
    after: State,
    /// When a node, a ban or the cluster's backup needs another complete pass.
    complete_at: Option<Timestamp>,
    alarms: Alarms,
    shortages: Shortages,
}

impl Pass {
    fn run(
        (state, usage): (&State, &Usage),
        scope: &Scope,
        (now, clockwork): (Timestamp, Clockwork),
        entropy: &mut Entropy,
    ) -> Self {
        let mut tx = Tx::new(state, now, entropy).with_usage(usage);
        let mut alarms = Alarms::default();
        // Every change of a node leads to a complete pass.
        let outage_at = (*scope == Scope::All).then(|| outage::age(&mut tx));
        let needs = volume_lifecycle::run(&mut tx, scope, clockwork, &mut alarms);
        let bans_at =
            (*scope == Scope::All).then(|| bans::delete_expired(&mut tx, COMPLETE_PERIOD));
        let backup_at = (*scope == Scope::All && clockwork == Clockwork::Runs)
            .then(|| cluster_backup::follow_schedule(&mut tx));
        let times = [outage_at.flatten(), bans_at.flatten(), backup_at.flatten()];
        let complete_at = times.into_iter().flatten().min();
        orchestrate::run(&mut tx, scope, clockwork, &mut alarms);
        // Again, for the new tasks.
        volume_lifecycle::track(&mut tx, scope);
        let refused = allocate::run(&mut tx, scope);
        allocate::retire(&mut tx, scope, &mut alarms);
        let waits = schedule::run(&mut tx, scope);
        for wait in &waits {
            wait.until
                .into_iter()
                .for_each(|until| alarms.add(&wait.service, until));
        }
        orchestrate::reap(&mut tx, scope);
        orchestrate::drain_order::record_waits(&mut tx, scope, &mut alarms);
        cluster_backup::note_new_volumes(&mut tx, state);
        if *scope == Scope::All {
            artifacts::replicate(&mut tx);
        }
        if scope.includes(&Unit::FloatingIps) {
            floating::run(&mut tx);
        }
        trust::run(&mut tx);
        level::raise(&mut tx);
        let mut shortages = shortage::of(&tx, scope, &refused, &waits);
        for (volume, need) in needs {
            shortages.add_to(&volume, Shortage::Volume(need));
        }
        Self {
            alarms,
            complete_at,
            shortages,
            after: State::clone(&tx),
            changes: tx.into_changes(),
        }
    }
}

/// Decides what follows from each state after the one before.
#[derive(Debug, Clone, Default)]
pub struct Reconciler {
    /// The last state in which nothing was left to do; `None` before the first one.
    settled: Option<State>,
    /// When the next complete pass is due.
    complete_at: Timestamp,
    /// When one is due that only checks the others.
    check_at: Timestamp,
    alarms: Alarms,
    shortages: Shortages,
    has_overlooked: bool,
    /// Samples only choose between nodes, so a new one needs no pass.
    pub(crate) usage: Usage,
}

impl Reconciler {
    /// Decides what follows from the state at the moment `now`. When there is nothing, the state is
    /// settled.
    pub fn step(&mut self, state: &State, now: Timestamp, entropy: &mut Entropy) -> Vec<Change> {
        let is_check =
            self.alarms.lowest().is_none_or(|at| *at > now) && self.settled.as_ref() == Some(state);
        self.usage.follow(state);
        let (scope, pass) = self.decide(state, now, entropy);
        if !pass.changes.is_empty() {
            self.has_overlooked =
                is_check && self.complete_at == self.check_at && !self.is_clock_set_back(now);
            return pass.changes;
        }
        self.alarms.replace(&scope, pass.alarms);
        self.shortages.replace(&scope, pass.shortages);
        if scope == Scope::All {
            self.check_at = now + COMPLETE_PERIOD;
            self.complete_at = pass
                .complete_at
                .map_or(self.check_at, |at| at.min(self.check_at));
        }
        self.settled = Some(state.clone());
        self.has_overlooked = false;
        Vec::new()
    }

    /// The changes that follow from writes that are about to be committed; `working` is the state
    /// after these writes.
    pub fn follow_up(&self, working: &State, now: Timestamp, entropy: &mut Entropy) -> Vec<Change> {
        self.decide(working, now, entropy).1.changes
    }

    /// Runs a pass over everything that the changes since the last settled state concern, those of
    /// the pass itself included.
    fn decide(&self, state: &State, now: Timestamp, entropy: &mut Entropy) -> (Scope, Pass) {
        let first = entropy.clone();
        let mut scope = self.scope(state, now);
        loop {
            let pass = Pass::run(
                (state, &self.usage),
                &scope,
                (now, Clockwork::Runs),
                entropy,
            );
            let wider = self.scope(&pass.after, now);
            let (Scope::Only(known), Scope::Only(more)) = (&mut scope, wider) else {
                return (scope, pass);
            };
            if more.is_subset(known) {
                return (scope, pass);
            }
            known.extend(more);
            // The same random numbers lead to the same ids.
            *entropy = first.clone();
        }
    }

    /// When another step is needed even if nothing changes.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.settled.as_ref()?;
        let alarm = self.alarms.lowest().copied();
        Some(alarm.map_or(self.complete_at, |alarm| alarm.min(self.complete_at)))
    }

    /// Whether the last decisions came from a complete pass over a state that counted as settled.
    /// That is a bug: the steps before should have decided the same.
    pub fn has_overlooked(&self) -> bool {
        self.has_overlooked
    }

    fn is_check_due(&self, now: Timestamp) -> bool {
        now >= self.complete_at || self.is_clock_set_back(now)
    }

    /// Whether the last complete pass lies in the future, as the start of an outage then may.
    fn is_clock_set_back(&self, now: Timestamp) -> bool {
        now + COMPLETE_PERIOD < self.check_at
    }

    /// The units that must be looked at.
    fn scope(&self, state: &State, now: Timestamp) -> Scope {
        let settled = self.settled.as_ref().filter(|_| !self.is_check_due(now));
        let Some(before) = settled.filter(|before| !concerns_all(before, state)) else {
            return Scope::All;
        };
        let changed = state.changed_services(before);
        let changed = changed.filter_map(|change| Some(&change.any()?.id));
        let mut services: BTreeSet<&ServiceId> = changed.collect();
        let claims = state.changed_claims(before);
        services.extend(
            claims
                .filter_map(|change| Some(&state.service_by_name(&change.any()?.key.service)?.id)),
        );
        for group in state
            .changed_sleep_groups(before)
            .filter_map(|change| change.any())
        {
            services.extend(state.sleepers(&group.name).map(|service| &service.id));
        }
        // A project's record says which of its services wake, and what they wait for.
        for stack in state
            .changed_stacks(before)
            .filter_map(|change| change.any())
        {
            services.extend(state.sleepers(&stack.name).map(|service| &service.id));
        }
        services.extend(with_other_retired_addresses(before, state));
        let services = services.into_iter().cloned().map(Unit::Service);
        let tasks = state.changed_tasks(before);
        let tasks = tasks.filter_map(|change| Some(Unit::of(change.any()?)));
        let mut units = Vec::from_iter(services.chain(tasks));
        units.extend(self.alarms.up_to(now).cloned());
        for shortage in shortage::changed(before, state) {
            units.extend(self.shortages.with(shortage).cloned());
        }
        units.extend(related::changed_volumes(before, state));
        for stack in state
            .changed_stacks(before)
            .filter_map(|change| change.any())
        {
            units.extend(related::draining_services(state, &stack.name));
        }
        units.extend(
            state
                .changed_floating_ips(before)
                .map(|_| Unit::FloatingIps),
        );
        Scope::Only(related::closure(units, [before, state]))
    }
}

/// Whether the changes since `before` may concern any service.
fn concerns_all(before: &State, state: &State) -> bool {
    let mut networks = state.changed_networks(before);
    let has_other_networks = networks.any(|change| {
        // Services without a network of their own wait for the ingress network.
        let is_ingress = change.any().is_some_and(|network| network.spec.ingress);
        let is_replaced = change.old.is_some() && change.new.is_some();
        (is_ingress || is_replaced) && !change.is_alike(|a, b| a.same_for_nodes(b))
    });
    let mut nodes = state.changed_nodes(before);
    let has_add_on = |state: &State| state.cron_add_on().is_some();
    has_add_on(before) != has_add_on(state)
        || before.cluster() != state.cluster()
        || nodes.next().is_some()
        || has_other_networks
        || state.changed_backup_schedules(before).next().is_some()
}

/// The services with a retired address that a changed task has or had, or whose network is gone.
fn with_other_retired_addresses<'a>(before: &'a State, state: &'a State) -> Vec<&'a ServiceId> {
    let mut services = Vec::new();
    for change in state.changed_tasks(before) {
        let versions = change.old.into_iter().chain(change.new);
        for attachment in versions.flat_map(|task| &task.attachments) {
            for address in &attachment.addresses {
                services.extend(state.retiring(&attachment.network, address.addr()));
            }
        }
    }
    let networks = state.changed_networks(before);
    for removed in networks.filter_map(|change| change.old.filter(|_| change.new.is_none())) {
        services.extend(state.retiring_in(&removed.id));
    }
    services
}
