//! The retry of a connection whose client has the short timer.

use std::collections::BTreeSet;

use orch_dataplane::Targets;
use orch_ebpf_common::{Frontend, Health};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::service::{Connection, DATA, RESET, Service, flags};
use crate::frames::{syn, syn_ack};

const ALGORITHMS: [u32; 3] = [0, Frontend::ROUND_ROBIN, Frontend::HASH | Frontend::MAGLEV];

/// What a task does with a SYN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    Accepts,
    Refuses,
    Silent,
    /// It accepts, but only after the client has repeated its SYN.
    Late,
}

/// What a client has seen, and which tasks got its SYNs.
#[derive(Debug)]
struct Attempt {
    is_connected: bool,
    is_refused: bool,
    tried: Vec<u32>,
}

/// Connects as a kernel with the short timer would, with at most six SYNs.
fn connect(service: &mut Service, tasks: &[Task]) -> Attempt {
    let mut connection = service.begin_with_short_timer(syn);
    let mut attempt = Attempt {
        is_connected: false,
        is_refused: false,
        tried: Vec::new(),
    };
    while attempt.tried.len() < 6 {
        attempt.tried.push(connection.task);
        let (first, task) = (connection, tasks[connection.task as usize]);
        if task == Task::Accepts {
            service.accept(connection);
            service.close(connection);
            attempt.is_connected = true;
            break;
        }
        if task == Task::Refuses && service.reply(connection, RESET) {
            attempt.is_refused = true;
            break;
        }
        connection.task = service.send(connection, syn);
        if task == Task::Late && connection.task != first.task {
            assert!(!service.reply(first, syn_ack), "two tasks have answered");
        }
    }
    if !attempt.is_connected && !attempt.is_refused {
        service.send(connection, RESET);
    }
    attempt
}

#[test]
fn connection_passes_two_tasks_that_refuse_or_are_silent_with_every_algorithm() {
    for algorithm in ALGORITHMS {
        for failing in [Task::Refuses, Task::Silent, Task::Late] {
            let mut service = Service::with(3, flags(algorithm));
            let mut retried = 0;
            for _ in 0..30 {
                let attempt = connect(&mut service, &[failing, Task::Accepts, failing]);
                assert!(attempt.is_connected, "{attempt:?}");
                assert!(attempt.tried.len() <= 3, "{attempt:?}");
                retried += u64::from(attempt.tried.len() > 1);
            }
            assert_ne!(retried, 0);
            assert_eq!(service.targets().retried_total().unwrap(), retried);
            assert_eq!(service.counts(), [0; 3]);
        }
    }
}

#[test]
fn closed_port_is_refused_after_two_retries_and_at_once_when_all_tasks_are_ejected() {
    for (tasks, tries) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
        let mut service = Service::new(tasks);
        let attempt = connect(&mut service, &[Task::Refuses; 5]);
        assert!(attempt.is_refused);
        assert_eq!(BTreeSet::from_iter(&attempt.tried).len(), tries);
        assert_eq!(attempt.tried.len(), tries);
        (0..tasks).for_each(|task| service.eject(task));
        assert_eq!(connect(&mut service, &[Task::Refuses; 5]).tried.len(), 1);
    }
}

#[test]
fn client_with_affinity_stays_with_its_task_and_gets_its_refusal() {
    let options = Frontend {
        affinity: 60,
        ..Frontend::default()
    };
    let mut service = Service::with(3, options);
    let silent = connect(&mut service, &[Task::Silent; 3]);
    assert_eq!(BTreeSet::from_iter(&silent.tried).len(), 1);
    assert_eq!(connect(&mut service, &[Task::Refuses; 3]).tried.len(), 1);
}

#[test]
fn syn_with_data_never_goes_to_a_second_task() {
    let mut service = Service::new(3);
    let connection = service.begin_with_short_timer(|link, from, to| {
        const FLAGS: usize = 14 + 20 + 13;
        let mut frame = DATA(link, from, to);
        frame[FLAGS] = syn(link, from, to)[FLAGS];
        frame
    });
    assert_eq!(service.send(connection, syn), connection.task);
    assert_eq!(service.retransmit(connection), connection.task);
}

#[test]
fn syn_that_crosses_its_answer_stays_and_a_later_reset_reaches_the_client() {
    let mut service = Service::new(3);
    let connection = service.begin_with_short_timer(syn);
    assert!(service.reply(connection, syn_ack));
    assert_eq!(service.send(connection, syn), connection.task);
    assert!(service.reply(connection, RESET));
}

#[test]
fn missed_syn_returns_to_its_task_if_all_others_are_ejected() {
    let mut service = Service::new(3);
    service.eject(1);
    service.eject(2);
    for _ in 0..10 {
        let connection: Connection = service.begin_with_short_timer(syn);
        assert_eq!((connection.task, service.send(connection, syn)), (0, 0));
        service.accept(connection);
    }
}

#[test]
fn silent_task_is_ejected_only_if_it_has_accepted_nothing_for_more_than_a_second() {
    for (task, is_ejected) in [(Task::Silent, true), (Task::Late, false)] {
        let mut service = Service::with(2, flags(Frontend::ROUND_ROBIN));
        let busy_since = |second| Health {
            until: second,
            ..Health::default()
        };
        for _ in 0..10 {
            connect(&mut service, &[task, Task::Accepts]);
            assert_eq!(service.target(0).health.failures, 0);
            service.change_target(0, |target| target.health = busy_since(Targets::now()));
        }
        service.change_target(0, |target| target.health = busy_since(Targets::now() - 2));
        for _ in 0..8 {
            connect(&mut service, &[task, Task::Accepts]);
        }
        assert_eq!(service.target(0).health.ejections == 1, is_ejected);
    }
}

/// The model: no task gets a second SYN while a healthy one has got none. So a client connects if
/// at most two tasks fail, and it is refused only by the last task that it may try.
#[test]
fn random_tasks_agree_with_the_model() {
    const KINDS: [Task; 4] = [Task::Accepts, Task::Refuses, Task::Silent, Task::Late];
    let mut random = StdRng::seed_from_u64(116);
    for count in 2..=5 {
        for algorithm in ALGORITHMS {
            let mut service = Service::with(count, flags(algorithm));
            for _ in 0..40 {
                let tasks = Vec::from_iter((0..count).map(|_| KINDS[random.random_range(0..4)]));
                (0..count).for_each(|task| service.heal(task));
                let attempt = connect(&mut service, &tasks);
                let shown = format!("{tasks:?} {attempt:?}");
                let first = &attempt.tried[..attempt.tried.len().min(count.min(3) as usize)];
                assert_eq!(BTreeSet::from_iter(first).len(), first.len(), "{shown}");
                let failing = tasks.iter().filter(|task| **task != Task::Accepts).count();
                let must_connect = failing <= 2 && failing < tasks.len();
                assert!(attempt.is_connected || !must_connect, "{shown}");
                let tried = attempt.tried.iter().map(|task| tasks[*task as usize]);
                let refusals = tried.filter(|task| *task == Task::Refuses).count();
                assert_eq!(
                    attempt.is_refused,
                    refusals == tasks.len().min(3),
                    "{shown}"
                );
                assert_eq!(service.counts().iter().sum::<u32>(), 0, "{shown}");
            }
        }
    }
}
