//! The counts of open connections, and their correction by the daemon.

use orch_dataplane::Targets;
use orch_ebpf_common::{Endpoint, EndpointKey, Flow, Frontend};

use super::service::{DATA, RESET, Segment, Service, address, flags};
use crate::frames::{fin, syn};
use crate::world::{NODE, VIP, VNI};

/// Seconds after which every connection is long-lived, and so subject to correction.
const LATER: u32 = 4;

#[test]
fn connection_is_taken_off_once_at_a_reset_or_at_the_fin_of_its_task() {
    const CLIENT: bool = true;
    const TASK: bool = false;
    // Each step has a sender, a segment, and whether the connection still counts afterwards.
    let endings: [&[(bool, Segment, u32)]; 6] = [
        &[(CLIENT, fin, 1), (TASK, DATA, 1)],
        &[(CLIENT, fin, 1), (TASK, fin, 0), (TASK, fin, 0)],
        &[(TASK, fin, 0), (CLIENT, DATA, 0), (TASK, RESET, 0)],
        &[(CLIENT, RESET, 0), (CLIENT, RESET, 0), (TASK, fin, 0)],
        &[(TASK, RESET, 0), (CLIENT, RESET, 0)],
        &[(CLIENT, fin, 1), (CLIENT, RESET, 0), (CLIENT, fin, 0)],
    ];
    for to in [VIP, NODE] {
        for (case, steps) in endings.iter().enumerate() {
            let mut service = Service::new(1);
            service.to.0 = to;
            let connection = service.hold(3)[0];
            for (sender, segment, open) in *steps {
                match *sender {
                    CLIENT => _ = service.send(connection, *segment),
                    TASK => assert!(service.reply(connection, *segment)),
                }
                assert_eq!(service.counts(), [2 + open], "case {case}");
            }
            let counted = service.counts();
            service.correct_after(LATER);
            assert_eq!(
                service.counts(),
                counted,
                "the daemon agrees in case {case}"
            );
        }
    }
}

#[test]
fn expired_and_evicted_flows_are_taken_off_by_the_correction() {
    let mut service = Service::new(1);
    let half_closed = service.hold(3)[0];
    service.send(half_closed, fin);
    service.correct_after(Flow::CLOSING_IDLE_SECONDS + 1);
    assert_eq!(service.counts(), [2]);
    service.world.forget_conversations();
    service.correct_after(LATER);
    assert_eq!(service.counts(), [0]);
}

#[test]
fn lost_count_does_not_become_negative_and_is_restored() {
    let mut service = Service::new(1);
    let connection = service.hold(3)[0];
    service.change_target(0, |target| target.load = 0);
    service.close(connection);
    assert_eq!(service.counts(), [0]);
    service.correct_after(LATER);
    assert_eq!(service.counts(), [2]);
}

#[test]
fn with_direct_server_return_the_clients_fin_ends_the_count_and_nothing_is_ejected() {
    let mut service = Service::with(1, flags(Frontend::DIRECT_RETURN));
    service.to.0 = NODE;
    let connections = [(); 5].map(|()| service.begin(syn));
    for connection in connections {
        service.retransmit(connection);
        service.send(connection, DATA);
    }
    service.send(connections[0], fin);
    service.send(connections[0], RESET);
    service.send(connections[1], fin);
    assert_eq!(service.counts(), [3]);
    service.correct_after(LATER);
    assert_eq!(service.counts(), [3]);
    assert_eq!(service.target(0).health.failures, 0);
}

#[test]
fn syn_flood_ejects_nothing_and_leaves_no_count_behind() {
    let mut service = Service::new(4);
    service.to.0 = NODE;
    let held = service.hold(4);
    // More than the table of unproven flows holds.
    for _ in 0..40_000 {
        service.begin(syn);
    }
    assert_eq!(service.counts().iter().sum::<u32>(), 40_004);
    for connection in held {
        assert_eq!(service.send(connection, DATA), connection.task);
    }
    service.correct_after(LATER);
    assert_eq!(service.counts(), [1; 4]);
    assert_eq!(service.targets().ejections().unwrap(), []);
}

#[test]
fn counts_stay_with_their_tasks_when_the_set_of_backends_changes() {
    let mut service = Service::new(1);
    let held = service.hold(3);
    service.set_tasks(1..3);
    service.close(held[0]);
    service.set_tasks((0..3).rev());
    service.hold(2);
    assert_eq!(service.counts(), [2, 1, 1]);
}

#[test]
fn task_inherits_neither_counts_nor_ejection_with_a_reused_address() {
    let mut service = Service::new(1);
    service.hold(3);
    service.eject(0);
    let (mut daemon, later) = (service.targets(), || Targets::now() + LATER);
    let (vni, address) = (VNI, address(0).into());
    service
        .world
        .delete::<_, Endpoint>("ENDPOINTS", EndpointKey { vni, address });
    daemon.correct(later).unwrap();
    service.set_tasks(0..1);
    daemon.correct(later).unwrap();
    assert_eq!(service.counts(), [0]);
    assert_eq!(daemon.ejections().unwrap(), []);
}
