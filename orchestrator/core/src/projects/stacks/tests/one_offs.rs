//! The services of `compose run`.

use orch_project::labels::{AUTO_REMOVE, NAMESPACE, ONE_OFF};

use super::*;
use crate::objects::service::ServiceMode;
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{service_spec, with_labels};

#[test]
fn leader_removes_a_one_off_that_asks_for_it_after_its_exit() {
    let mut world = World::new();
    let ids = [("gone", AUTO_REMOVE), ("kept", "other")].map(|(key, label)| {
        let labels = [(NAMESPACE, SHOP), (ONE_OFF, "True"), (label, "true")];
        let mut spec = with_labels(service_spec(&name(key), 1), &labels);
        spec.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        world.bench.create(spec)
    });
    world.bench.simulate_nodes();
    world.lead();
    assert!(world.service("gone").is_some());
    for id in &ids {
        let task = world.bench.tasks(id).remove(0);
        world.bench.report(&task, TaskState::Complete);
    }
    world.elect();
    world.lead();
    assert!(world.service("gone").is_none() && world.service("kept").is_some());
}
