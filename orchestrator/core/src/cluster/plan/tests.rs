//! Tests that predictions are right.

use super::loss::Outcome;
use super::*;
use crate::objects::service::ServiceMode;
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{Bench, service_spec, with_labels};

/// Slots with the indexes of the nodes that they have and would have.
fn steps(bench: &Bench, plan: Plan) -> Vec<(String, Option<usize>, Option<usize>)> {
    let index = |id: Option<NodeId>| id.and_then(|id| (0..3).find(|i| bench.node(*i) == id));
    let steps = foresee(&bench.usage(), bench.now, plan)
        .unwrap()
        .steps
        .into_iter();
    let steps = steps.map(|s| {
        (
            format!("{}.{}", s.service, s.slot),
            index(s.from),
            index(s.to),
        )
    });
    steps.collect()
}

#[test]
fn plan_moves_the_tasks_of_a_drained_or_lost_host_to_others() {
    let mut bench = Bench::with_nodes(3);
    let id = bench.create(service_spec("web", 3));
    bench.simulate_nodes();
    let before = bench.state.clone();
    let node = bench.node(1);
    for plan in [Plan::Drain(node.clone()), Plan::Lose(node)] {
        let foreseen = steps(&bench, plan);
        assert_eq!(foreseen.len(), 1, "{foreseen:?}");
        assert_eq!(foreseen[0].1, Some(1));
        assert!(matches!(foreseen[0].2, Some(0 | 2)), "{foreseen:?}");
    }
    assert_eq!(bench.state, before);
    bench.set_node(1, NodeState::Down);
    bench.simulate_nodes();
    let moved = bench
        .wanted(&id)
        .iter()
        .all(|task| task.node != Some(bench.node(1)));
    assert!(moved);
}

#[test]
fn plan_shows_all_steps_of_an_update() {
    let mut bench = Bench::with_nodes(2);
    let id = bench.create(service_spec("web", 2));
    bench.simulate_nodes();
    let mut spec = bench.service(&id).spec;
    spec.mode = ServiceMode::Replicated { replicas: 3 };
    let grown = steps(&bench, Plan::Update(id.clone(), Box::new(spec.clone())));
    assert_eq!(grown, [("web.3".to_owned(), None, Some(0))]);
    spec.mode = ServiceMode::Replicated { replicas: 1 };
    let shrunk = steps(&bench, Plan::Update(id.clone(), Box::new(spec.clone())));
    assert!(
        matches!(shrunk.as_slice(), [(_, Some(_), None)]),
        "{shrunk:?}"
    );
    spec.mode = ServiceMode::Replicated { replicas: 2 };
    spec.task.container.image = "image:2".to_owned();
    let updated = steps(&bench, Plan::Update(id.clone(), Box::new(spec.clone())));
    assert_eq!(updated.len(), 2, "{updated:?}");
    spec.task.resources.reservations.nano_cpus = 99_000_000_000;
    let stuck = foresee(&bench.usage(), bench.now, Plan::Update(id, Box::new(spec)))
        .unwrap()
        .steps;
    let reason = "no suitable node (insufficient resources on 2 nodes)";
    assert!(
        stuck.iter().any(|step| step.wanted && step.error == reason),
        "{stuck:?}"
    );
}

fn loss_of(bench: &Bench, node: usize) -> loss::NodeLoss {
    let forecast = foresee(&bench.usage(), bench.now, Plan::Lose(bench.node(node)));
    forecast.unwrap().loss.unwrap()
}

#[test]
fn loss_has_an_outcome_a_time_and_the_exposed_data_for_each_kind_of_service() {
    let stateless = || service_spec("app", 3);
    let stateful = |labels| with_labels(with_volume(stateless(), "v{{.Task.Slot}}"), labels);
    let replaced = |milliseconds| Outcome::Replaced(Duration::from_millis(milliseconds));
    let mut global = stateless();
    global.mode = ServiceMode::Global;
    for (spec, outcome, volumes) in [
        (service_spec("app", 0), Outcome::Unaffected, 0),
        (global, Outcome::Shrinks, 0),
        (stateless(), replaced(4_000), 0),
        (stateful(&[]), replaced(21_500), 1),
        (
            stateful(&[("orch.host-loss-delay", "1m")]),
            replaced(61_500),
            1,
        ),
        (
            stateful(&[("orch.endpoint.primary", "exec:true")]),
            Outcome::FailsOver,
            1,
        ),
    ] {
        let mut bench = Bench::with_nodes(3);
        bench.create(spec);
        bench.simulate_nodes();
        let impact = &loss_of(&bench, 1).services["app"];
        assert_eq!((&impact.outcome, impact.data.len()), (&outcome, volumes));
    }
}

#[test]
fn service_waits_for_its_tracked_volume_and_for_the_only_manager() {
    let mut bench = Bench::with_nodes(3);
    let spec = with_volume(service_spec("db", 3), "v{{.Task.Slot}}");
    bench.create(with_labels(spec, &[("orch.volumes", "wait")]));
    bench.simulate_nodes();
    for (node, cause) in [(0, "quorum"), (1, "volume v")] {
        let loss = loss_of(&bench, node);
        let impact = &loss.services["db"];
        assert_eq!((loss.ends_quorum, impact.remaining), (node == 0, 2));
        assert!(
            matches!(&impact.outcome, Outcome::Waits(reason) if reason.contains(cause)),
            "{impact:?}"
        );
    }
}
