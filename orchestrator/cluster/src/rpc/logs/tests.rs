//! When a followed log ends.

use orch_core::store::Change;
use orch_core::task_state::{DesiredState, TaskState};

use super::*;
use crate::fixtures::{replica, service};

#[test]
fn followed_log_of_a_task_ends_when_fully_read_and_that_of_a_service_never_ends() {
    let (web, task) = (service(1, "web"), TaskId::from_random(10));
    let (of_task, of_service) = (
        ReadLogsRequest {
            task_id: task.to_string(),
            ..ReadLogsRequest::default()
        },
        ReadLogsRequest {
            service_id: web.id.to_string(),
            ..ReadLogsRequest::default()
        },
    );
    let with = |status| {
        let mut replica = replica(10, &web, DesiredState::Running);
        replica.status.state = status;
        let mut state = State::default();
        state.apply(1, vec![Change::Put(replica.into())]).unwrap();
        state
    };
    let (running, ended) = (with(TaskState::Running), with(TaskState::Complete));
    let known = |progress| BTreeMap::from([(task.clone(), progress)]);
    let nothing = BTreeMap::new();
    assert!(is_complete(&of_task, &running, &known(Progress::Read)));
    assert!(is_complete(&of_task, &ended, &nothing));
    assert!(is_complete(&of_task, &State::default(), &nothing));
    assert!(!is_complete(&of_task, &running, &nothing));
    let lost = Progress::Interrupted(Delivered::default());
    assert!(!is_complete(&of_task, &ended, &known(lost)));
    assert!(!is_complete(&of_service, &ended, &known(Progress::Read)));
}

#[test]
fn log_is_requested_when_its_task_starts_and_again_if_it_ends_before_its_task() {
    let web = service(1, "web");
    let wanted = ReadLogsRequest {
        service_id: web.id.to_string(),
        ..ReadLogsRequest::default()
    };
    let requested = |status, progress: Option<Progress>| {
        let mut task = replica(10, &web, DesiredState::Running);
        task.status.state = status;
        task.status.container.get_or_insert_default();
        task.node.get_or_insert(NodeId::from_random(1));
        let known = BTreeMap::from_iter(progress.map(|progress| (task.id.clone(), progress)));
        let mut state = State::default();
        state.apply(1, vec![Change::Put(task.into())]).unwrap();
        let logs = to_read(&wanted, &State::default(), &state, &known);
        Vec::from_iter(logs.iter().map(|log| log.has_ended))
    };
    let idle = || Some(Progress::Idle(Delivered::default()));
    assert!(requested(TaskState::Ready, None).is_empty());
    assert_eq!(requested(TaskState::Starting, None), [false]);
    assert_eq!(requested(TaskState::Running, idle()), [false]);
    assert_eq!(requested(TaskState::Complete, idle()), [true]);
    assert!(requested(TaskState::Complete, Some(Progress::Read)).is_empty());
}
