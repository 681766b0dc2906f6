//! Requests about schedules, canaries, rebalancing and retired addresses. Users make them in a
//! part of the clusters only, because they add many entries to the log.

use std::time::Duration;

use orch_core::base::ids::ClusterId;
use orch_core::control::{self, ControlError};
use orch_core::objects::ServiceSpec;
use orch_core::objects::options::placement::GROUP;
use orch_core::objects::options::update::CANARY;
use orch_core::objects::service::ServiceMode;
use orch_core::store::{State, Tx};

use crate::dice::Dice;

/// Every scheduled job runs at the multiples of this time.
pub(crate) const PERIOD: Duration = Duration::from_secs(20);

/// Whether users make requests about schedules, rebalancing and retired addresses. They do in a
/// quarter of the clusters, chosen by the cluster's id.
pub(crate) fn are_used(state: &State) -> bool {
    state
        .cluster()
        .is_some_and(|cluster| are_used_in(&cluster.id))
}

/// Whether a cluster is one of that quarter.
pub(crate) fn are_used_in(cluster: &ClusterId) -> bool {
    cluster
        .as_str()
        .bytes()
        .last()
        .is_some_and(|digit| digit % 4 == 0)
}

/// Creates two stateless services. Only one of them allows moves because of memory pressure.
pub(crate) fn deploy_movable(tx: &mut Tx<'_>) -> Result<(), ControlError> {
    let fixed = ServiceSpec {
        labels: Default::default(),
        mode: ServiceMode::Replicated { replicas: 5 },
        ..super::volumes::spec("fixed", &[], "pause")
    };
    let mut movable = ServiceSpec {
        name: "movable".to_owned(),
        ..fixed.clone()
    };
    movable
        .labels
        .insert("orch.rebalance".to_owned(), "true".to_owned());
    control::create_service(tx, fixed)?;
    control::create_service(tx, movable).map(drop)
}

/// Gives most jobs a schedule, and some services the labels for canaries, rebalancing and a proxy.
/// Does this only in the simulated clusters that test these features (`are_used`).
pub(super) fn label(state: &State, spec: &mut ServiceSpec, dice: &mut Dice) {
    join_group(state, spec);
    if !are_used(state) {
        return;
    }
    if !spec.mode.is_job() && !spec.task.is_stateful() && dice.percent(50) {
        spec.labels.insert(CANARY.to_owned(), "10%".to_owned());
    }
    let mut set = |key: &str, value: &str| spec.labels.insert(key.to_owned(), value.to_owned());
    if spec.mode.is_job() && dice.percent(80) {
        set("orch.cron", &format!("@every {}s", PERIOD.as_secs()));
        if dice.percent(60) {
            set("orch.cron.overlap", "replace");
        }
    }
    if dice.percent(60) {
        set("orch.rebalance", "true");
    }
    if dice.percent(30) {
        set("traefik.enable", "true");
    }
}

/// In another quarter of the clusters, the replicas of services without volumes share a node.
fn join_group(state: &State, spec: &mut ServiceSpec) {
    let digit = state.cluster().and_then(|c| c.id.as_str().bytes().last());
    let has_groups = digit.is_some_and(|digit| digit % 4 == 2);
    if has_groups && spec.replicas().is_some() && !spec.task.is_stateful() {
        spec.labels.insert(GROUP.to_owned(), "group".to_owned());
    }
}

/// In the simulated clusters that test rebalancing (`are_used`), asks for a rebalancing of all
/// services in 15% of the calls. Otherwise returns `None`, and the caller makes another request.
pub(super) fn rebalance(tx: &mut Tx<'_>, dice: &mut Dice) -> Option<Result<(), ControlError>> {
    (are_used(tx) && dice.percent(15)).then(|| control::rebalance(tx, &[]))
}

/// Sometimes promotes a canary, if there is one.
pub(super) fn promote(tx: &mut Tx<'_>, dice: &mut Dice) -> Option<Result<(), ControlError>> {
    let held = tx
        .services()
        .find(|service| service.canary().is_some())?
        .clone();
    dice.percent(25)
        .then(|| control::promote_service(tx, &held.id, held.meta.version))
}
