//! Tests of a task's steps around its hooks.

use super::*;
use crate::objects::options::container::HEALTH;
use crate::objects::options::hooks::{POST_START, PRE_STOP};
use crate::tasks::agent::hooks::{HookedTask, Outcome, keep_error};

fn hooked(desired: DesiredState, state: TaskState, health: &str) -> Task {
    let (mut task, hook) = (task(desired), r#"[{"command": ["true"]}]"#);
    let labels = [(POST_START, hook), (PRE_STOP, hook), (HEALTH, health)];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Arc::make_mut(&mut task.spec).container.labels = labels.into();
    task.status = at(state);
    task
}

/// Applies the reports as the agent does, and returns the first other step.
fn settle(task: &mut Task, container: &Container, outcome: Option<&Outcome>) -> Step {
    for _ in 0..5 {
        let status = &task.status;
        let hooked = HookedTask {
            task,
            status,
            container,
        };
        let step = next(Some(task), status, Some(container));
        let phase = hooked.phase_before(&step);
        let instead = phase.and_then(|phase| hooked.step_in(phase, outcome));
        match instead.unwrap_or(step) {
            Step::Report(mut new) => {
                keep_error(status, &mut new);
                task.status = new;
            }
            other @ (Step::Act(_) | Step::Wait | Step::Forget) => return other,
        }
    }
    panic!("the reports do not end");
}

#[test]
fn task_runs_only_after_its_post_start_hooks_and_keeps_running_if_they_fail() {
    for (outcome, error) in [(Ok(()), ""), (Err("exit 3".to_owned()), "exit 3")] {
        let mut task = hooked(DesiredState::Running, TaskState::Starting, "report");
        let container = running(Health::Unchecked);
        assert_eq!(settle(&mut task, &container, None), Step::Wait);
        assert!(!task.is_serving() && task.is_fallback());
        assert_eq!(settle(&mut task, &container, Some(&outcome)), Step::Wait);
        assert!(task.is_serving());
        assert_eq!(task.status.error, error);
        // A restarted agent knows no outcome.
        assert_eq!(settle(&mut task, &container, None), Step::Wait);
        assert!(task.is_serving());
        settle(&mut task, &ended(0), None);
        assert_eq!(task.status.state, TaskState::Complete);
        assert_eq!(task.status.error, "");
    }
}

#[test]
fn container_is_stopped_after_its_pre_stop_hooks_even_if_they_fail() {
    for (outcome, error) in [(Ok(()), ""), (Err("exit 3".to_owned()), "exit 3")] {
        let mut task = hooked(DesiredState::Shutdown, TaskState::Running, "report");
        let container = running(Health::Unchecked);
        assert_eq!(settle(&mut task, &container, None), Step::Wait);
        let step = settle(&mut task, &container, Some(&outcome));
        assert_eq!(step, Step::Act(Action::Stop));
        settle(&mut task, &ended(0), None);
        assert_eq!(task.status.state, TaskState::Shutdown);
        assert_eq!(task.status.error, error);
    }
}

#[test]
fn paused_or_signaled_container_is_stopped_without_hooks() {
    for health in [Health::Paused, Health::Ending] {
        let mut task = hooked(DesiredState::Shutdown, TaskState::Running, "report");
        let step = settle(&mut task, &running(health), None);
        assert_eq!(step, Step::Act(Action::Stop));
    }
}

#[test]
fn unhealthy_task_is_replaced_although_its_hooks_hang_or_fail() {
    let mut task = hooked(DesiredState::Running, TaskState::Starting, "replace");
    settle(&mut task, &running(Health::Starting), None);
    let container = running(Health::Unhealthy);
    assert_eq!(settle(&mut task, &container, None), Step::Wait);
    let step = settle(&mut task, &container, Some(&Err("late".to_owned())));
    assert_eq!(step, Step::Act(Action::Stop));
    assert!(task.is_unhealthy());
}
