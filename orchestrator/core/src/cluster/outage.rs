//! How long the cluster waits for the tasks of a node that does not answer or is unfit.
//!
//! A stateless task gains from an early failover. A stateful one would start without its data or
//! beside a second writer, and a job would run twice, so these wait as long as in Docker Swarm.

use std::sync::Arc;
use std::time::Duration;

use crate::base::alarm::Alarm;
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::node::{NodeState, Outage};
use crate::objects::task::RestartPolicy;
use crate::objects::{Node, Service, Task};
use crate::store::{State, Tx};

/// Swarm's time from the loss of a node to the start of replacements, with its defaults: three
/// heartbeats of 5 s, and the restart delay. Also the time that an unfit node has to recover.
pub const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// Swarm's time to fail over with this heartbeat period; at least [`GRACE_PERIOD`].
pub fn swarm_failover(heartbeat: Duration) -> Duration {
    let missed = heartbeat.saturating_mul(3);
    GRACE_PERIOD.max(missed.saturating_add(RestartPolicy::DEFAULT_DELAY))
}

/// The swarm's `orch.host-loss-delay`, and the time after which an outage is long.
fn delays(state: &State) -> (Duration, Duration) {
    state
        .cluster()
        .map_or((Duration::ZERO, GRACE_PERIOD), |cluster| {
            let delay = cluster.spec.options().host_loss_delay;
            (
                delay,
                delay.max(swarm_failover(cluster.spec.heartbeat_period)),
            )
        })
}

/// Whether a task has waited long enough for `node`, which does not answer.
pub(crate) fn is_overdue(
    tx: &Tx<'_>,
    (service, task): (&Service, &Task),
    node: &Node,
    alarm: &mut Alarm,
) -> bool {
    let is_down = node.status.state == NodeState::Down;
    let Some(outage) = node.outage else {
        return is_down;
    };
    let (until_down, _) = delays(tx);
    match own_delay(tx, service, task) {
        Some(delay) if is_down || delay < until_down => {
            alarm.has_elapsed(outage.since, delay, tx.now())
        }
        Some(_) => false,
        None => is_down,
    }
}

/// How long a task waits for its node. `None` if it only waits until that is down.
fn own_delay(state: &State, service: &Service, task: &Task) -> Option<Duration> {
    let mut container = task.status.container.iter();
    let has_data = task.spec.is_stateful() || container.any(|own| own.writes_to_volume);
    let waits_long = (has_data || task.runs_once) && !planted::is(Fault::FailOverEarly);
    // Swarm waits for the restart delay, which users raise to keep two writers apart.
    let restart = task.spec.restart.as_ref().and_then(|policy| policy.delay);
    let extra = restart
        .unwrap_or_default()
        .saturating_sub(RestartPolicy::DEFAULT_DELAY);
    let long = waits_long.then(|| delays(state).1.saturating_add(extra));
    service.spec.options().host_loss_delay.or(long)
}

/// The time from the beginning of one node's outage until it is down. A leader that loses its only
/// other node may be cut off itself, and waits longer.
pub(crate) fn until_down(state: &State) -> Duration {
    let (usual, long) = delays(state);
    if state.nodes().count() > 2 {
        usual
    } else {
        long
    }
}

/// The time from the beginning of one node's outage until this task is overdue.
pub(crate) fn failover_delay(state: &State, service: &Service, task: &Task) -> Duration {
    match own_delay(state, service, task) {
        Some(delay) if delay < delays(state).0 => delay,
        delay => delay.unwrap_or_default().max(until_down(state)),
    }
}

/// Marks the outages that have become long. Returns when the next one will.
pub(crate) fn age(tx: &mut Tx<'_>) -> Option<Timestamp> {
    let (now, (_, long), mut alarm) = (tx.now(), delays(tx), Alarm::default());
    change(tx, |_, _, outage| {
        // A time in the future is from before the clock was set back.
        let since = outage.since.min(now);
        let is_long = outage.is_long || alarm.has_elapsed(since, long, now);
        Outage {
            since,
            is_long,
            ..outage
        }
    });
    alarm.earliest
}

/// Restarts the waits that are not over, for a leader that began at `since`. Nodes could not return
/// while there was no leader, and the previous one had another clock.
pub(crate) fn restart(tx: &mut Tx<'_>, since: Timestamp) {
    change(tx, |state, node, outage| {
        let mut tasks = state.tasks_on(&node.id);
        let is_awaited =
            !outage.is_long || tasks.any(|task| task.occupies_node() && !task.is_given_up);
        if is_awaited {
            Outage { since, ..outage }
        } else {
            outage
        }
    });
}

fn change(tx: &mut Tx<'_>, mut next: impl FnMut(&State, &Node, Outage) -> Outage) {
    let silent: Vec<Arc<Node>> = tx
        .nodes()
        .filter(|node| node.outage.is_some())
        .cloned()
        .collect();
    for node in silent {
        let outage = node.outage.map(|outage| next(tx, &node, outage));
        if outage != node.outage {
            tx.put(Node {
                outage,
                ..Node::clone(&node)
            });
        }
    }
}

/// Whether a node has not answered for a short time only.
pub(crate) fn is_short(node: &Node) -> bool {
    node.outage.is_some_and(|outage| !outage.is_long)
}

/// Whether a task's node is down, and the cluster still waits for the task.
pub fn is_awaited(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let has_service = || task.service().is_some_and(|id| state.service(id).is_some());
    node.is_some_and(|node| {
        node.status.state == NodeState::Down
            && !task.is_given_up
            && (is_short(node) || has_service())
    })
}
