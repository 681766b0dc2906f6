//! Tests of the agent's next step for a task.

mod hooks;
mod sidecars;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::base::ids::{NodeId, ServiceId, TaskId};
use crate::objects::SlotId;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::task::TaskOwner;
use crate::objects::{Labels, TaskSpec};

fn task(desired: DesiredState) -> Task {
    let owner = TaskOwner::Service {
        labels: Default::default(),
        id: ServiceId::from_random(1),
        name: "web".to_owned(),
        slot: SlotId::Number(3),
    };
    Task {
        spec_version: 1,
        node: Some(NodeId::from_random(2)),
        desired,
        ..Task::new(
            TaskId::from_random(7),
            owner,
            TaskSpec::default().into(),
            at(TaskState::Assigned),
        )
    }
}

fn at(state: TaskState) -> TaskStatus {
    observed(state, "before", None)
}

fn container(state: ContainerState) -> Container {
    Container {
        id: "c0ffee".to_owned(),
        hostname: "kafka-1".to_owned(),
        stop_signal: Some(15),
        writes_to_volume: false,
        state,
    }
}

fn created() -> Container {
    container(ContainerState::Created)
}

fn running(health: Health) -> Container {
    container(ContainerState::Running { pid: 42, health })
}

fn ended(exit_code: i64) -> Container {
    container(ContainerState::Ended(Exit::with_code(exit_code)))
}

/// The state that a step reports.
fn reported(step: &Step) -> Option<TaskState> {
    match step {
        Step::Report(status) => Some(status.state),
        Step::Act(_) | Step::Wait | Step::Forget => None,
    }
}

#[test]
fn check_that_only_reports_never_stops_a_task_and_is_reported_once_for_each_change() {
    let mut task = task(DesiredState::Running);
    let label = (
        orch_common::labels::container::HEALTH.to_owned(),
        "report".to_owned(),
    );
    Arc::make_mut(&mut task.spec).container.labels = Labels::from([label]).into();
    task.status = at(TaskState::Starting);
    for (health, state, is_serving, is_fallback) in [
        (Health::Starting, TaskState::Starting, false, true),
        (Health::Unhealthy, TaskState::Starting, false, true),
        (Health::Healthy, TaskState::Running, true, false),
        (Health::Unhealthy, TaskState::Running, false, true),
        (Health::Paused, TaskState::Running, false, false),
        (Health::Healthy, TaskState::Running, true, false),
    ] {
        let container = running(health);
        let Step::Report(status) = next(Some(&task), &task.status, Some(&container)) else {
            panic!("{health:?} was not reported");
        };
        task.status = status;
        let seen = (task.status.state, task.is_serving(), task.is_fallback());
        assert_eq!(seen, (state, is_serving, is_fallback), "{health:?}");
        assert_eq!(
            next(Some(&task), &task.status, Some(&container)),
            Step::Wait
        );
    }
}

#[test]
fn agent_brings_a_task_from_assigned_to_running_and_reports_its_end() {
    use TaskState as S;
    let starting = Some(running(Health::Starting));
    let healthy = Some(running(Health::Healthy));
    let unchecked = Some(running(Health::Unchecked));
    let rows = [
        (S::Assigned, None, Ok(S::Accepted)),
        (S::Accepted, None, Ok(S::Preparing)),
        (S::Preparing, None, Err(Step::Act(Action::Prepare))),
        (S::Preparing, Some(created()), Ok(S::Ready)),
        (S::Ready, Some(created()), Ok(S::Starting)),
        (S::Starting, Some(created()), Err(Step::Act(Action::Start))),
        (S::Ready, starting.clone(), Ok(S::Starting)),
        (S::Starting, starting, Err(Step::Wait)),
        (S::Starting, healthy, Ok(S::Running)),
        (S::Starting, unchecked.clone(), Ok(S::Running)),
        // After a restart of the daemon, with the status that the managers knew before.
        (S::Assigned, unchecked.clone(), Ok(S::Running)),
        (S::Running, unchecked, Err(Step::Wait)),
        (S::Running, Some(ended(0)), Ok(S::Complete)),
        (S::Running, Some(ended(1)), Ok(S::Failed)),
        (S::Running, None, Ok(S::Failed)),
        // The engine removed it before its start.
        (S::Ready, None, Err(Step::Act(Action::Prepare))),
        (S::Starting, None, Ok(S::Failed)),
    ];
    for (state, container, expected) in rows {
        let step = next(
            Some(&task(DesiredState::Running)),
            &at(state),
            container.as_ref(),
        );
        match expected {
            Ok(report) => assert_eq!(reported(&step), Some(report), "{state:?} {container:?}"),
            Err(expected) => assert_eq!(step, expected, "{state:?} {container:?}"),
        }
    }
}

#[test]
fn task_with_desired_state_ready_is_prepared_but_not_started() {
    let task = task(DesiredState::Ready);
    let prepare = next(Some(&task), &at(TaskState::Preparing), None);
    assert_eq!(prepare, Step::Act(Action::Prepare));
    assert_eq!(
        next(Some(&task), &at(TaskState::Ready), Some(&created())),
        Step::Wait
    );
}

#[test]
fn agent_stops_a_task_that_is_no_longer_wanted() {
    let live = running(Health::Unchecked);
    for desired in [DesiredState::Shutdown, DesiredState::Remove] {
        let task = task(desired);
        let stop = next(Some(&task), &at(TaskState::Running), Some(&live));
        assert_eq!(stop, Step::Act(Action::Stop));
        for container in [None, Some(created()), Some(ended(143))] {
            let step = next(Some(&task), &at(TaskState::Starting), container.as_ref());
            assert_eq!(
                reported(&step),
                Some(TaskState::Shutdown),
                "{desired:?} {container:?}"
            );
        }
        assert_eq!(
            next(Some(&task), &at(TaskState::Shutdown), None),
            Step::Wait
        );
    }
}

#[test]
fn container_of_an_ended_task_is_kept_until_the_task_is_removed() {
    let over = at(TaskState::Shutdown);
    let dead = ended(0);
    let keep = next(Some(&task(DesiredState::Shutdown)), &over, Some(&dead));
    assert_eq!(keep, Step::Wait);
    let remove = next(Some(&task(DesiredState::Remove)), &over, Some(&dead));
    assert_eq!(remove, Step::Act(Action::Remove));
}

#[test]
fn containers_without_a_task_are_stopped_and_removed() {
    let any = at(TaskState::Running);
    let live = running(Health::Healthy);
    assert_eq!(next(None, &any, Some(&live)), Step::Act(Action::Stop));
    assert_eq!(next(None, &any, Some(&ended(0))), Step::Act(Action::Remove));
    assert_eq!(
        next(None, &any, Some(&created())),
        Step::Act(Action::Remove)
    );
    assert_eq!(next(None, &any, None), Step::Forget);
}

#[test]
fn ended_task_never_restarts_and_its_container_stops() {
    for state in TaskState::ALL.into_iter().filter(|s| s.is_terminal()) {
        for desired in [DesiredState::Ready, DesiredState::Running] {
            let task = task(desired);
            assert_eq!(next(Some(&task), &at(state), None), Step::Wait);
            assert_eq!(next(Some(&task), &at(state), Some(&created())), Step::Wait);
            assert_eq!(next(Some(&task), &at(state), Some(&ended(1))), Step::Wait);
            let live = running(Health::Unhealthy);
            assert_eq!(
                next(Some(&task), &at(state), Some(&live)),
                Step::Act(Action::Stop)
            );
        }
    }
}

#[test]
fn agent_reports_only_state_changes_that_it_may_make() {
    use crate::tasks::task_state::{Actor, may_move};
    let containers = [
        None,
        Some(created()),
        Some(running(Health::Unchecked)),
        Some(running(Health::Starting)),
        Some(running(Health::Healthy)),
        Some(running(Health::Unhealthy)),
        Some(running(Health::Paused)),
        Some(running(Health::Ending)),
        Some(ended(0)),
        Some(ended(137)),
    ];
    let desired = [
        DesiredState::Ready,
        DesiredState::Running,
        DesiredState::Shutdown,
        DesiredState::Remove,
    ];
    for state in TaskState::ALL
        .into_iter()
        .filter(|s| *s >= TaskState::Assigned)
    {
        for desired in desired {
            for container in &containers {
                let step = next(Some(&task(desired)), &at(state), container.as_ref());
                if let Some(to) = reported(&step) {
                    // A started task may also report whether it serves clients for now.
                    let stays =
                        state == to && matches!(to, TaskState::Starting | TaskState::Running);
                    let legal = stays || may_move(Actor::Agent, state, to);
                    assert!(legal, "{state:?} -> {to:?}");
                }
            }
        }
    }
}

#[test]
fn container_that_ran_out_of_memory_is_reported_with_this_reason() {
    let killed = container(ContainerState::Ended(Exit {
        is_out_of_memory: true,
        ..Exit::with_code(137)
    }));
    let step = next(
        Some(&task(DesiredState::Running)),
        &at(TaskState::Running),
        Some(&killed),
    );
    let Step::Report(status) = step else {
        panic!("{step:?}")
    };
    assert_eq!(
        status.error,
        "task: non-zero exit (137): the container ran out of memory"
    );
    let container = ContainerStatus {
        id: "c0ffee".to_owned(),
        pid: 0,
        exit_code: Some(137),
        hostname: "kafka-1".to_owned(),
        is_away: false,
        closed_port: None,
        port_answer: Answer::Refused,
        writes_to_volume: false,
        check: None,
    };
    assert_eq!(status.container, Some(container));
}

#[test]
fn preparation_refused_by_the_engine_ends_a_task_but_a_refused_stop_does_not() {
    let refusal = |words: &str, exit_code| Refusal {
        words: words.to_owned(),
        exit_code,
    };
    let prepare = refused(Action::Prepare, &refusal("No such image: nope", None), None).unwrap();
    assert_eq!(
        (prepare.state, prepare.error.as_str()),
        (TaskState::Rejected, "No such image: nope")
    );
    let no_program = refusal("exec: not found", Some(127));
    let start = refused(Action::Start, &no_program, Some(&created())).unwrap();
    assert_eq!(start.state, TaskState::Failed);
    assert_eq!(start.container.unwrap().exit_code, Some(127));
    let busy = refusal("busy", None);
    assert_eq!(refused(Action::Stop, &busy, None), None);
    assert_eq!(refused(Action::Remove, &busy, None), None);
}

#[test]
fn running_task_serves_no_clients_while_a_user_pauses_or_restarts_its_container() {
    let task = task(DesiredState::Running);
    let mut status = at(TaskState::Running);
    let mut container = running(Health::Healthy);
    let mut reported_as = |container: &Container| {
        let step = next(Some(&task), &status, Some(container));
        if let Step::Report(next) = step {
            assert_eq!(next.state, TaskState::Running);
            status = next;
        }
        status.container.as_ref().is_some_and(|known| known.is_away)
    };
    assert!(!reported_as(&container));
    // A program may reload its settings at this one.
    container.signalled(1);
    assert!(!reported_as(&container));
    container.signalled(15);
    assert!(reported_as(&container));
    for (health, is_away) in [
        (Health::Starting, true),
        (Health::Healthy, false),
        (Health::Paused, true),
        (Health::Unchecked, false),
    ] {
        assert_eq!(reported_as(&running(health)), is_away, "{health:?}");
    }
    for end in [Container::ending, |container: &mut Container| {
        container.signalled(9)
    }] {
        let mut container = running(Health::Healthy);
        end(&mut container);
        assert!(reported_as(&container));
        assert!(!reported_as(&running(Health::Healthy)));
    }
}

#[test]
fn task_status_further_along_in_its_life_cycle_wins_over_the_other() {
    let own = at(TaskState::Running);
    assert_eq!(furthest(own.clone(), &at(TaskState::Starting)), own);
    assert_eq!(
        furthest(own, &at(TaskState::Orphaned)),
        at(TaskState::Orphaned)
    );
}

#[test]
fn container_name_has_service_name_slot_and_task_id_as_in_swarm() {
    let task = task(DesiredState::Running);
    assert_eq!(container_name(&task), Some(format!("web.3.{}", task.id)));
}

#[test]
fn stopped_task_without_volumes_is_reported_before_the_engine_cleans_up() {
    let was = running(Health::Unchecked);
    let early = |task: &Task, state| ended_early(task, &at(state), &was, 143);
    let mut replaced = task(DesiredState::Shutdown);
    let status = early(&replaced, TaskState::Running).unwrap();
    assert_eq!(status.state, TaskState::Shutdown);
    assert_eq!(status.container.unwrap().exit_code, Some(143));
    assert_eq!(early(&replaced, TaskState::Failed), None);
    assert_eq!(early(&task(DesiredState::Remove), TaskState::Running), None);
    // Another host could mount the volume before this one has released it.
    let volume = MountSource::Volume {
        name: Some("data".to_owned()),
        labels: Labels::new(),
        driver: None,
        options: BTreeMap::new(),
        no_copy: false,
        subpath: None,
    };
    let container = &mut Arc::make_mut(&mut replaced.spec).container;
    container.mounts.push(Mount {
        source: volume,
        target: "/data".to_owned(),
        read_only: false,
    });
    assert_eq!(early(&replaced, TaskState::Running), None);
}

#[test]
fn unhealthy_task_loses_its_clients_at_once_and_fails_only_after_its_exit() {
    let task = task(DesiredState::Running);
    for state in [TaskState::Starting, TaskState::Running] {
        let Step::Report(status) = next(Some(&task), &at(state), Some(&running(Health::Unhealthy)))
        else {
            panic!("nothing is reported");
        };
        assert_eq!(status.state, state);
        assert!(status.container.as_ref().unwrap().is_away);
        for health in [Health::Unhealthy, Health::Ending, Health::Healthy] {
            assert_eq!(
                next(Some(&task), &status, Some(&running(health))),
                Step::Act(Action::Stop)
            );
        }
        let last = next(Some(&task), &status, Some(&ended(0)));
        assert_eq!(reported(&last), Some(TaskState::Failed));
    }
}

#[test]
fn routed_task_runs_only_when_it_is_healthy_and_its_port_is_open() {
    for (mode, health) in [("report", Health::Healthy), ("replace", Health::Unchecked)] {
        let mut task = task(DesiredState::Running);
        let labels = &mut std::sync::Arc::make_mut(&mut task.spec).container.labels;
        labels.insert("orch.health".to_owned(), mode.to_owned());
        let (open, mut closed) = (running(health), running(health));
        closed.awaiting_port(80, Answer::Refused);
        task.status = at(TaskState::Starting);
        for (container, port) in [(closed, Some(80)), (open, None)] {
            let Step::Report(status) = next(Some(&task), &task.status, Some(&container)) else {
                panic!("{mode}: nothing is reported for {container:?}");
            };
            task.status = status;
            assert_eq!(
                next(Some(&task), &task.status, Some(&container)),
                Step::Wait
            );
            assert_eq!(
                (task.closed_port(), task.is_serving()),
                (port, port.is_none())
            );
            assert!(task.is_active());
        }
    }
}
