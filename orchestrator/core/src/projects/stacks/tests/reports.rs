//! What the steps of `up` say that they have done.

use super::*;
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::tasks::task_state::TaskState;

#[test]
fn up_reports_that_it_has_started_an_exited_or_stopped_service() {
    let mut world = World::new();
    let effect_of_up = |world: &mut World| {
        let mut spec = world.spec("once", 1);
        spec.task.restart = Some(RestartPolicy {
            condition: RestartCondition::None,
            delay: None,
            max_attempts: 0,
            window: None,
        });
        let submission = world.deployment(Deployment::default(), vec![spec], Graph::default());
        let id = world.submit(submission).unwrap();
        world.settle();
        let mut steps = world.plan(&id).steps.iter();
        let step = steps.find(|step| step.changes_service());
        step.unwrap().effect.clone().unwrap()
    };
    assert_eq!(effect_of_up(&mut world), Effect::Created);
    assert_eq!(effect_of_up(&mut world), Effect::Unchanged);
    let id = world.service("once").unwrap().id.clone();
    let task = world.bench.wanted(&id).remove(0);
    world.bench.report(&task, TaskState::Failed);
    world.settle();
    assert_eq!(effect_of_up(&mut world), Effect::Started);
    let stop = world.request(Operation::Stop([name("once")].into()), Graph::default());
    world.submit(stop).unwrap();
    world.settle();
    assert_eq!(effect_of_up(&mut world), Effect::Started);
}
