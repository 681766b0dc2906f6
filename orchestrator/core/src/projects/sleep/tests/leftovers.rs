//! What a sleeping stack has on its node.

use super::*;
use crate::cluster::plan::{Plan, foresee};

#[test]
fn sleeping_replica_keeps_one_task_however_often_it_has_woken() {
    let mut scene = Scene::new(1);
    let web = scene.deploy(spec("shop_web", ""));
    for _ in 0..3 {
        let last = scene.bench.serving(&web).id;
        scene.wait(90);
        assert_eq!(scene.group("shop").phase, SleepPhase::Asleep);
        let tasks = scene.bench.state.tasks_of(Some(&web));
        assert_eq!(Vec::from_iter(tasks.map(|task| &task.id)), [&last]);
        scene.held.push("shop");
        scene.wait(5);
        scene.held.clear();
    }
}

#[test]
fn plan_of_a_drain_has_the_volumes_of_sleeping_stacks() {
    let mut scene = Scene::new(2);
    let db = with_labels(spec("shop_db", ""), &[("orch.volumes", "move")]);
    let db = scene.deploy(with_volume(db, "data"));
    scene.wait(3);
    scene.bench.change(crate::cluster::plan::simulate_copies);
    let node = scene.bench.serving(&db).node.unwrap();
    scene.wait(90);
    let forecast = foresee(
        &scene.bench.usage(),
        scene.bench.now,
        Plan::Drain(node.clone()),
    )
    .unwrap();
    assert_eq!(forecast.steps, []);
    let moves = forecast
        .volumes
        .iter()
        .map(|volume| (volume.name.as_str(), &volume.from));
    assert_eq!(Vec::from_iter(moves), [("data", &node)]);
}
