//! Outlier ejection. No daemon takes part in it.

use orch_dataplane::Targets;
use orch_ebpf_common::{Frontend, Health};

use super::service::{DATA, RESET, Service, address, flags};
use crate::frames::{syn, syn_ack, unreachable};
use crate::world::NODE;

#[test]
fn third_refusal_ejects_one_port_of_a_task_with_every_algorithm() {
    for algorithm in [0, Frontend::ROUND_ROBIN, Frontend::HASH | Frontend::MAGLEV] {
        let mut service = Service::with(3, flags(algorithm));
        assert_eq!(service.requests(60, &[1])[1], 3);
        let [ejection] = service.targets().ejections().unwrap()[..] else {
            panic!("expected one ejection");
        };
        assert_eq!(
            (ejection.address, ejection.port, ejection.times),
            (address(1).into(), 80, 1)
        );
        assert_eq!(service.targets().ejections_total().unwrap(), 1);
        assert_eq!(service.counts(), [0; 3]);
        service.to.1 = 81;
        assert_ne!(service.requests(30, &[])[1], 0);
    }
}

#[test]
fn only_refusals_of_a_syn_in_a_row_count() {
    let mut service = Service::new(1);
    service.to.0 = NODE;
    for _ in 0..3 {
        service.requests(2, &[0]);
        let stray = service.begin(DATA);
        service.reply(stray, RESET);
        let cancelled = service.begin(syn);
        service.send(cancelled, RESET);
        let accepted = service.hold(1)[0];
        service.reply(accepted, RESET);
    }
    assert_eq!(service.targets().ejections_total().unwrap(), 0);
}

#[test]
fn expired_ejection_allows_one_trial_which_prolongs_or_ends_it() {
    let mut service = Service::with(2, flags(Frontend::ROUND_ROBIN));
    service.requests(6, &[0]);
    service.change_target(0, |target| target.health.until = 1);
    assert_eq!(service.requests(10, &[0]), [1, 9]);
    assert_eq!(service.target(0).health.ejections, 2);
    service.change_target(0, |target| target.health.until = 1);
    let begun = (0..10).map(|_| service.begin(syn));
    let trials: Vec<_> = begun.filter(|begun| begun.task == 0).collect();
    assert_eq!(trials.len(), 1);
    service.accept(trials[0]);
    assert_eq!(service.target(0).health, Health::default());
    assert_eq!(service.requests(10, &[]), [5, 5]);
}

#[test]
fn closed_port_is_always_refused_at_once_and_forgotten_later() {
    let mut service = Service::new(3);
    service.requests(60, &[0, 1, 2]);
    assert_eq!(service.targets().ejections().unwrap().len(), 3);
    service.correct_after(600);
    assert_eq!(service.targets().ejections().unwrap(), []);
}

#[test]
fn tasks_that_are_all_ejected_are_used_and_return_within_a_second() {
    let mut service = Service::new(3);
    (0..3).for_each(|task| service.eject(task));
    let task = service.begin(syn).task;
    assert!(service.target(task).health.until <= Targets::now() + 1);
}

#[test]
fn healthy_task_is_found_beyond_the_window() {
    let mut service = Service::new(60);
    (1..60).for_each(|task| service.eject(task));
    assert_eq!(service.requests(10, &[])[0], 10);
}

#[test]
fn retransmitted_syn_goes_to_another_task_and_the_third_ejects_the_silent_one() {
    let mut service = Service::with(2, flags(Frontend::ROUND_ROBIN));
    let begun = [(); 6].map(|()| service.begin(syn));
    for mut connection in begun.into_iter().filter(|begun| begun.task == 0) {
        assert_eq!(service.target(0).health.ejections, 0);
        assert_eq!(service.retransmit(connection), 1);
        assert!(!service.reply(connection, syn_ack), "too late");
        connection.task = 1;
        service.accept(connection);
    }
    assert_eq!(service.target(0).health.ejections, 1);
    assert_eq!(service.counts(), [0, 6]);
}

#[test]
fn retransmitted_syn_stays_with_a_task_that_has_responded_or_is_the_only_one() {
    let mut service = Service::new(1);
    let connection = service.begin(syn);
    assert_eq!(service.retransmit(connection), 0);
    assert!(service.reply(connection, syn_ack));
    service.set_tasks(0..2);
    assert_eq!(service.retransmit(connection), 0);
    assert_eq!(service.counts(), [1, 0]);
}

#[test]
fn icmp_error_for_a_syn_counts_as_a_refusal() {
    let mut service = Service::new(1);
    for _ in 0..3 {
        let connection = service.begin(syn);
        assert!(service.reply(connection, |link, task, client| unreachable(
            link,
            &syn(link, client, task),
            3
        )));
    }
    assert_eq!(service.target(0).health.ejections, 1);
    assert_eq!(service.counts(), [0]);
}
