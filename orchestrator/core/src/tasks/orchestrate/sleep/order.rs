//! The order in which the services of a group stop and start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_project::Names;
use orch_project::graph::{Condition, Dependency, Graph, Layers};
use orch_project::readiness::{Baseline, Goal, Mode, Readiness, judge};

use super::{is_retried, slots_of, waking_since};
use crate::base::alarm::Alarm;
use crate::base::time::Timestamp;
use crate::networking::primary;
use crate::objects::{Reason, Service, Task};
use crate::projects::sleep_graph::graph;
use crate::store::{State, Tx};
use crate::tasks::orchestrate::predicates::{is_up_to_date, is_working, node_of};
use crate::tasks::orchestrate::service_view;
use crate::tasks::orchestrate::slots::{Slot, should_restart};

/// How long a service waits for its dependents beyond their drain times and grace periods.
const EXIT_MARGIN: Duration = Duration::from_secs(45);

/// The dependencies of the waking groups, each worked out once in a pass.
#[derive(Default)]
pub(in crate::tasks::orchestrate) struct WakeOrder(BTreeMap<String, (Graph, Layers)>);

impl WakeOrder {
    /// Whether a waking service must not start yet. The end of the phase is the deadline.
    pub(in crate::tasks::orchestrate) fn holds(
        &mut self,
        state: &State,
        service: &Service,
    ) -> bool {
        let Some((since, group)) = waking_since(state, service).zip(service.spec.sleep_group())
        else {
            return false;
        };
        let has_had_turn = tasks_since(state, service, since).any(|task| {
            task.reason() == Some(Reason::Restart) || (task.is_successor() && task.has_started())
        });
        if has_had_turn || service.is_off() {
            return false;
        }
        let (graph, layers) = self.0.entry(group.to_owned()).or_insert_with(|| {
            let graph = graph(state, group);
            let layers = graph.layers();
            (graph, layers)
        });
        // A job does not run again, so its dependents wait for what the job would have waited for.
        let (mut open, mut seen) = (vec![service.spec.name.as_str()], BTreeSet::new());
        while let Some(dependent) = open.pop() {
            for (name, edge) in graph.direct(dependent) {
                let is_unmet = |needed: &Arc<Service>| {
                    is_going_to_run(state, needed) && !is_met(state, needed, *edge, since)
                };
                if layers.of(name) < layers.of(dependent)
                    && state.service_by_name(name).is_some_and(is_unmet)
                {
                    return true;
                } else if seen.insert(name) {
                    open.push(name);
                }
            }
        }
        false
    }
}

fn tasks_since<'a>(
    state: &'a State,
    service: &'a Service,
    since: Timestamp,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = state.tasks_of(Some(&service.id));
    tasks.filter(move |task| task.is_wanted() || task.meta.created_at >= since)
}

/// This pass may not have reached the service yet, so its wanted tasks do not tell.
fn is_going_to_run(state: &State, service: &Service) -> bool {
    let has_ended = |slot: &Slot| {
        slot.newest().is_some_and(|last| {
            last.status.state.is_terminal()
                && (is_up_to_date(service, last) || service.update_status.is_some())
                && !should_restart(last, slot)
                && !is_retried(state, service, last)
        })
    };
    !service.runs_once()
        && !service.is_off()
        && !state.is_stopped_for_rehearsal(&service.id)
        && !slots_of(state, service).0.values().any(has_ended)
}

/// Any version of the `needed` service counts, and one replica is enough to serve its clients.
fn is_met(state: &State, needed: &Service, edge: Dependency, since: Timestamp) -> bool {
    let woken = Names::from_iter(tasks_since(state, needed, since).map(|task| task.id.to_string()));
    let mut view = service_view(state, needed);
    view.update = None;
    view.mode = Mode::Replicated(1);
    for task in &mut view.tasks {
        task.is_current = woken.contains(&task.id);
    }
    match judge(&view, &Baseline::default(), edge.condition.into()) {
        Readiness::Ready(_) => {
            edge.condition != Condition::Healthy || !primary::is_awaited(state, needed)
        }
        Readiness::Waiting(_) => false,
        Readiness::Failed(_) => !edge.required,
    }
}

/// Whether a service that falls asleep must not stop yet.
pub(super) fn awaits_dependents(tx: &Tx<'_>, service: &Service, alarm: &mut Alarm) -> bool {
    let Some(group) = tx.sleep_group_of(service) else {
        return false;
    };
    let graph = graph(tx, &group.name);
    let dependents = graph.stops_after(&service.spec.name).into_iter();
    let (mut waits, mut allowed) = (false, EXIT_MARGIN);
    for dependent in dependents.filter_map(|name| tx.service_by_name(name)) {
        let started = tx.tasks_of(Some(&dependent.id)).filter(|task| {
            task.has_started() && node_of(tx, task).is_some_and(|node| is_working(node))
        });
        let baseline = Baseline {
            live: started.map(|task| task.id.to_string()).collect(),
            ..Baseline::default()
        };
        let view = service_view(tx, dependent);
        waits |= matches!(judge(&view, &baseline, Goal::Exited), Readiness::Waiting(_));
        // The dependents may stop one after the other.
        let stop_time = view.tasks.iter().map(|task| task.stop_time).max();
        allowed = allowed.saturating_add(stop_time.unwrap_or_default());
    }
    waits && !alarm.has_elapsed(group.since, allowed, tx.now())
}
