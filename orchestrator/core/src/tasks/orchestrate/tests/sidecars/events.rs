//! Crashes, updates, drains and lost nodes in any order.

use proptest::prelude::*;

use super::*;
use crate::cluster::dispatch::Finding;

#[derive(Debug, Clone, Copy)]
enum Event {
    Crash,
    UpdateOwner,
    UpdateSidecar,
    StopAndStart,
    Drain { starts_first: bool },
    Lose,
}

fn events() -> impl Strategy<Value = Vec<(Event, bool)>> {
    let event = prop::sample::select(vec![
        Event::Crash,
        Event::UpdateOwner,
        Event::UpdateSidecar,
        Event::StopAndStart,
        Event::Drain {
            starts_first: false,
        },
        Event::Drain { starts_first: true },
        Event::Lose,
    ]);
    prop::collection::vec((event, any::<bool>()), 1..5)
}

/// Causes an event. Those that take the owner's node away last until it has left.
fn cause(bench: &mut Bench, event: Event, vpn: &ServiceId, app: &ServiceId) {
    let owner = bench
        .wanted(vpn)
        .into_iter()
        .find(|task| task.occupies_node());
    let index = (0..3).find(|index| {
        owner
            .iter()
            .any(|task| task.node == Some(bench.node(*index)))
    });
    let force = |spec: &mut ServiceSpec| spec.task.force_update += 1;
    let (Some(owner), Some(index)) = (owner, index) else {
        return;
    };
    match event {
        Event::Crash => bench.report(&owner, TaskState::Failed),
        Event::UpdateOwner => bench.update(vpn, force).unwrap(),
        Event::UpdateSidecar => bench.update(app, force).unwrap(),
        Event::StopAndStart => [0, 1].into_iter().for_each(|count| bench.scale(vpn, count)),
        Event::Drain { starts_first } => {
            let order = if starts_first {
                "start-first"
            } else {
                "stop-first"
            };
            bench.update_node(index, |spec| {
                spec.availability = Availability::Drain;
                spec.labels
                    .insert("orch.drain.order".to_owned(), order.to_owned());
            });
            finish(bench, 20);
            assert_ne!(assert_joined(bench, app, vpn).node, owner.node);
            bench.update_node(index, |spec| spec.availability = Availability::Active);
        }
        Event::Lose => {
            bench.find(index, Finding::HostGone);
            finish(bench, 60);
            if bench.state.volumes().next().is_none() {
                assert_ne!(assert_joined(bench, app, vpn).node, owner.node);
            }
            bench.find(index, Finding::Reachable);
        }
    }
}

#[test]
fn owner_that_must_stop_first_does_not_wait_for_a_sidecar_that_starts_first() {
    let mut bench = project(Some(Condition::Healthy));
    let [vpn, app] = deploy(&mut bench, [vpn(), app()]);
    for event in [Event::UpdateOwner, Event::Drain { starts_first: true }] {
        cause(&mut bench, event, &vpn, &app);
    }
}

#[test]
fn drain_moves_a_sidecars_volume_during_a_start_first_update_of_its_owner() {
    let mut bench = project(None);
    let mut owner = vpn();
    owner.update.get_or_insert_default().order = UpdateOrder::StartFirst;
    let sidecar = with_labels(with_volume(app(), "data"), &[("orch.volumes", "move")]);
    let [vpn, app] = deploy(&mut bench, [owner, sidecar]);
    for event in [
        Event::UpdateOwner,
        Event::Drain {
            starts_first: false,
        },
    ] {
        cause(&mut bench, event, &vpn, &app);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn sidecar_ends_up_with_its_owner_whatever_happens(
        events in events(),
        condition in prop::sample::select(vec![None, Some(Condition::Healthy)]),
        policy in prop::sample::select(vec![None, Some("prefer"), Some("move")]),
        order in prop::sample::select(vec![UpdateOrder::StopFirst, UpdateOrder::StartFirst]),
    ) {
        let mut bench = project(condition);
        let mut owner = vpn();
        owner.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
        let sidecar = policy.map_or_else(app, |policy| {
            with_labels(with_volume(app(), "data"), &[("orch.volumes", policy)])
        });
        let [vpn, app] = deploy(&mut bench, [owner, sidecar]);
        for (event, is_finished) in events {
            cause(&mut bench, event, &vpn, &app);
            for task in bench.wanted(&app).iter().filter(|task| task.occupies_node()) {
                let joined = bench.task(&task.joined["vpn"].task);
                prop_assert!(joined.is_wanted() && joined.node == task.node);
            }
            if is_finished {
                finish(&mut bench, 60);
            }
        }
        finish(&mut bench, 60);
        assert_joined(&bench, &app, &vpn);
        prop_assert_eq!(bench.wanted(&app).len(), 1);
    }
}
