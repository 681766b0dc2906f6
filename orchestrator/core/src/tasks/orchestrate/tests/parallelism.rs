//! Tests that updates stop no more tasks than their parallelism allows, whatever interrupts them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::cluster::dispatch::TaskReport;
use crate::objects::task::TaskStatus;

/// The slots in which a task serves.
fn serving(bench: &Bench, id: &ServiceId) -> BTreeSet<SlotId> {
    let wanted = bench.wanted(id).into_iter();
    let serving = wanted.filter(|task| task.is_serving());
    serving.filter_map(|task| task.slot().cloned()).collect()
}

/// Of those, the slots whose turn has not come. In its turn, a slot's task stops as soon as the
/// next one is prepared.
fn undisturbed(bench: &Bench, id: &ServiceId) -> BTreeSet<SlotId> {
    let mut slots = serving(bench, id);
    for task in bench.wanted(id) {
        if task.takes_over && !task.is_serving() {
            slots.retain(|slot| task.slot() != Some(slot));
        }
    }
    slots
}

fn parallel(replicas: u64, parallelism: u64) -> ServiceSpec {
    let config = UpdateConfig {
        parallelism,
        ..UpdateConfig::default()
    };
    ServiceSpec {
        update: Some(config.clone()),
        rollback: Some(config),
        ..service_spec("s", replicas)
    }
}

fn force(spec: &mut ServiceSpec) {
    spec.task.force_update += 1;
}

fn no_node(spec: &mut ServiceSpec) {
    spec.task.placement.constraints = vec!["node.id==x".to_owned()].into();
}

/// Brings the tasks of the first two slots through an update, while those of the last two have just
/// been stopped.
fn half_updated(change: fn(&mut ServiceSpec)) -> (Bench, ServiceId) {
    let (mut bench, id) = running(4, parallel(4, 2));
    bench.update(&id, change).unwrap();
    let report = |bench: &mut Bench, slot: u64, desired: DesiredState, state: TaskState| {
        let mut tasks = bench.tasks(&id);
        tasks.retain(|task| task.slot() == Some(&SlotId::Number(slot)) && task.desired == desired);
        bench.report(&tasks[0], state);
    };
    for slot in [1, 2] {
        report(&mut bench, slot, DesiredState::Ready, TaskState::Ready);
        report(
            &mut bench,
            slot,
            DesiredState::Shutdown,
            TaskState::Shutdown,
        );
        report(&mut bench, slot, DesiredState::Running, TaskState::Running);
    }
    for slot in [3, 4] {
        report(&mut bench, slot, DesiredState::Ready, TaskState::Ready);
    }
    assert_eq!(serving(&bench, &id).len(), 2);
    (bench, id)
}

#[test]
fn update_that_interrupts_another_one_begins_with_the_tasks_stopped_before() {
    let interruptions: [fn(&mut ServiceSpec); 5] = [
        force,
        new_image,
        no_node,
        |spec| spec.mode = ServiceMode::Replicated { replicas: 5 },
        |spec| spec.task.placement.platforms = vec![("linux".to_owned(), "amd64".to_owned())],
    ];
    for (index, interrupt) in interruptions.into_iter().enumerate() {
        let (mut bench, id) = half_updated(force);
        bench.update(&id, interrupt).unwrap();
        bench.step();
        assert_eq!(serving(&bench, &id).len(), 2, "interruption {index}");
    }
}

#[test]
fn rollback_of_an_interrupted_update_begins_with_the_stopped_tasks() {
    let (mut bench, id) = half_updated(new_image);
    let version = bench.service(&id).meta.version;
    bench
        .write(|tx| control::rollback_service(tx, &id, version))
        .unwrap();
    bench.step();
    assert_eq!(serving(&bench, &id).len(), 2);
}

#[test]
fn update_that_corrects_an_unplaceable_update_begins_with_its_stopped_task() {
    let (mut bench, id) = running(4, parallel(4, 1));
    bench.update(&id, no_node).unwrap();
    bench.update(&id, no_node).unwrap();
    bench
        .update(&id, |spec| spec.task.placement.constraints.clear())
        .unwrap();
    assert_eq!(serving(&bench, &id).len(), 3);
}

#[test]
fn update_of_a_global_service_goes_on_although_a_node_has_no_room_for_its_task() {
    const GIB: u64 = 1 << 30;
    let mut bench = Bench::with_nodes(3);
    let mut big = service_spec("big", 1);
    big.task.resources.reservations.memory_bytes = 3 * GIB;
    big.task.placement.constraints = vec![format!("node.id=={}", bench.node(0))].into();
    bench.create(big);
    let mut spec = parallel(0, 1);
    spec.mode = ServiceMode::Global;
    spec.task.resources.reservations.memory_bytes = 2 * GIB;
    let id = bench.create(spec);
    bench.simulate_nodes();
    bench.update(&id, new_image).unwrap();
    bench.simulate_nodes();
    let tasks = bench.wanted(&id).into_iter();
    let new = tasks.filter(|task| task.is_serving() && task.spec.container.image == "image:2");
    assert_eq!(new.count(), 2);
}

/// What happens to a service; indexes are taken modulo the number of tasks.
#[derive(Debug, Clone)]
enum Happening {
    Respec(usize),
    Rollback,
    Scale(u64),
    Parallelism(u64),
    /// A task reaches its desired state.
    Advance(usize),
    Fail(usize),
    Pass(u64),
}

/// Changes of a spec by which tasks are replaced, or stay.
const CHANGES: [fn(&mut ServiceSpec); 5] = [
    force,
    new_image,
    no_node,
    |spec| spec.task.placement.constraints.clear(),
    |spec| spec.task.container.image = "image:1".to_owned(),
];

fn happening() -> impl Strategy<Value = Happening> {
    use Happening as H;
    prop_oneof![
        3 => (0..CHANGES.len()).prop_map(H::Respec),
        1 => Just(H::Rollback),
        1 => (1..7_u64).prop_map(H::Scale),
        1 => (1..4_u64).prop_map(H::Parallelism),
        12 => (0..100_usize).prop_map(H::Advance),
        1 => (0..100_usize).prop_map(H::Fail),
        3 => (0..8_000_u64).prop_map(H::Pass),
    ]
}

fn respec(bench: &mut Bench, id: &ServiceId, change: impl FnOnce(&mut ServiceSpec)) {
    let Service { meta, mut spec, .. } = bench.service(id);
    change(&mut spec);
    bench
        .write(|tx| control::update_service(tx, id, meta.version, spec))
        .unwrap();
}

/// Reports the state of one of the tasks that have a node and have not ended.
fn report(bench: &mut Bench, id: &ServiceId, index: usize, state: fn(&Task) -> TaskState) {
    let mut tasks = bench.tasks(id);
    tasks.retain(|t| t.status.state >= TaskState::Assigned && !t.status.state.is_terminal());
    let Some(task) = index.checked_rem(tasks.len()).and_then(|i| tasks.get(i)) else {
        return;
    };
    let report = TaskReport {
        id: task.id.clone(),
        status: TaskStatus {
            state: state(task),
            ..task.status.clone()
        },
    };
    let node = task.node.clone().unwrap();
    let reported = bench.write(|tx| {
        control::report_tasks(tx, &node, &[report]);
        Ok(())
    });
    reported.unwrap();
}

fn happen(bench: &mut Bench, id: &ServiceId, happening: &Happening) {
    use Happening as H;
    bench.now = bench.now + Duration::from_millis(1);
    match *happening {
        H::Respec(index) => respec(bench, id, CHANGES[index]),
        H::Rollback => {
            let version = bench.service(id).meta.version;
            // Without a previous spec it is refused.
            bench
                .write(|tx| control::rollback_service(tx, id, version))
                .ok();
        }
        H::Scale(replicas) => respec(bench, id, |spec| {
            spec.mode = ServiceMode::Replicated { replicas };
        }),
        H::Parallelism(parallelism) => respec(bench, id, |spec| {
            for config in [&mut spec.update, &mut spec.rollback] {
                config.as_mut().unwrap().parallelism = parallelism;
            }
        }),
        H::Advance(index) => report(bench, id, index, |task| match task.desired {
            DesiredState::Ready => TaskState::Ready,
            DesiredState::Running => TaskState::Running,
            DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
        }),
        H::Fail(index) => report(bench, id, index, |_| TaskState::Failed),
        H::Pass(millis) => bench.now = bench.now + Duration::from_millis(millis),
    }
}

/// The slots whose tasks have served, but do not now or are about to stop.
fn missing(bench: &Bench, id: &ServiceId) -> usize {
    let serving = undisturbed(bench, id);
    let wanted: BTreeSet<_> = bench.wanted(id).iter().map(|t| t.slot().cloned()).collect();
    let tasks = bench.tasks(id).into_iter();
    let served = tasks.filter(|t| t.running_since.is_some() && t.desired != DesiredState::Remove);
    let served: BTreeSet<_> = served.map(|task| task.slot().cloned()).collect();
    let slots = served.intersection(&wanted).flatten();
    slots.filter(|slot| !serving.contains(slot)).count()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn update_stops_no_task_that_would_leave_more_missing_than_its_parallelism_allows(
        happenings in prop::collection::vec(happening(), 1..80),
        action in prop::sample::select(vec![
            // `Continue` asks for going on past slots that have failed.
            FailureAction::Pause, FailureAction::Rollback,
        ]),
    ) {
        let mut spec = parallel(4, 2);
        spec.update.as_mut().unwrap().failure_action = action;
        let (mut bench, id) = running(4, spec);
        for happening in &happenings {
            happen(&mut bench, &id, happening);
            let before = undisturbed(&bench, &id);
            bench.step();
            let after = undisturbed(&bench, &id);
            let wanted: BTreeSet<_> = bench.wanted(&id).iter().map(|t| t.slot().cloned()).collect();
            let stopped = before.difference(&after);
            let stopped = stopped.filter(|slot| wanted.contains(&Some((*slot).clone()))).count();
            let most = bench.service(&id).spec.update.unwrap().parallelism;
            let missing = missing(&bench, &id) as u64;
            prop_assert!(
                stopped == 0 || missing <= most,
                "{happening:?} stops {stopped}, so that {missing} are missing"
            );
        }
    }
}
