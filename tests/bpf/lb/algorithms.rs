//! Least connections, round robin, hashing, and weighted groups.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use orch_dataplane::Targets;
use orch_ebpf_common::{Be16, EndpointKey, Frontend, Group, Load, Maglev, Vni};

use super::service::{Connection, DATA, Service, flags};
use crate::frames::{syn, udp};
use crate::world::{NODE, VIP};

const FLOATING: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 11);

fn hashed(Connection { from, .. }: Connection, tasks: u32) -> u32 {
    Maglev::entry(&from.0.into(), Be16::new(from.1), 6) as u32 % tasks
}

#[test]
fn requests_in_a_row_reach_every_task_once() {
    for tasks in [1, 6, 16, 17, 1000] {
        let mut service = Service::new(tasks);
        for address in [VIP, NODE] {
            service.to.0 = address;
            assert_eq!(service.requests(tasks, &[]), vec![1; tasks as usize]);
        }
    }
}

#[test]
fn client_that_alternates_between_two_ports_reaches_every_task_on_each() {
    let mut service = Service::new(2);
    let reached = [80, 81, 80, 81].map(|port| {
        service.to.1 = port;
        (port, service.requests(1, &[]))
    });
    assert_eq!(BTreeSet::from(reached).len(), 4);
}

#[test]
fn task_with_the_fewest_connections_among_sixteen_gets_the_next() {
    let mut service = Service::new(16);
    for least in [3, 2, 15, 0, 0, 9] {
        for task in 0..16 {
            let mut load = Load::at(0, Targets::now());
            for _ in 0..2 - u32::from(task == least) {
                load.count(Targets::now(), true);
            }
            service.change_target(task, |target| target.load = load.packed());
        }
        assert_eq!(service.begin(syn).task, least);
    }
}

#[test]
fn busy_task_is_skipped_unless_the_algorithm_is_round_robin() {
    for (algorithm, tasks, expected) in [(0, 3, 0), (0, 20, 0), (Frontend::ROUND_ROBIN, 3, 1)] {
        let mut service = Service::with(tasks, flags(algorithm));
        let busy = service.hold(1)[0].task as usize;
        assert_eq!(service.requests(tasks, &[])[busy], expected);
    }
}

#[test]
fn new_task_gets_its_whole_quota_while_others_hold_long_lived_ones() {
    let mut service = Service::new(5);
    for task in 0..5 {
        let mut load = Load::at(0, Targets::now());
        load.long_lived = 1000;
        service.change_target(task, |target| target.load = load.packed());
    }
    service.set_tasks(0..6);
    let got = service.requests(120, &[]);
    assert!((29..=34).contains(&got[5]), "{got:?}");
    assert!(got[..5].iter().all(|old| *old >= 15), "{got:?}");
}

/// Makes requests that only `fast` ever finishes, and returns how many each task got.
fn with_fast_task(service: &mut Service, fast: u32, requests: u32) -> Vec<u32> {
    let mut got = vec![0; service.counts().len()];
    for _ in 0..requests {
        let connection = service.hold(1)[0];
        got[connection.task as usize] += 1;
        if connection.task == fast {
            service.close(connection);
        }
    }
    got
}

#[test]
fn task_that_fails_fast_gets_at_most_one_and_a_half_fair_shares_of_the_healthy_tasks() {
    for (tasks, ejected) in [(2, 0), (3, 0), (6, 0), (6, 3), (16, 0), (24, 0)] {
        let mut service = Service::new(tasks);
        for task in 1..=ejected {
            service.change_target(task, |target| {
                (target.health.until, target.health.ejections) = (u32::MAX, 1);
            });
        }
        let got = with_fast_task(&mut service, 0, 200 * (tasks - ejected));
        assert!((270..=300).contains(&got[0]), "{got:?}");
        assert_eq!(got[1..=ejected as usize].iter().sum::<u32>(), 0);
    }
}

#[test]
fn quota_applies_within_a_group_and_keeps_the_weights() {
    let got = with_fast_task(&mut grouped(9000), 1, 500);
    assert!(got[0].abs_diff(50) <= 3 && got[3] + got[4] == 0, "{got:?}");
    assert!((310..=337).contains(&got[1]), "{got:?}");
}

#[test]
fn udp_flows_are_taken_in_turn_whatever_happens_to_tcp() {
    let mut service = Service::new(6);
    service.eject(0);
    let tasks = (0..6).map(|_| {
        service
            .begin(|link, from, to| udp(link, from, to, b"?"))
            .task
    });
    assert_eq!(tasks.collect::<BTreeSet<_>>().len(), 6);
    assert_eq!(service.counts(), [0; 6]);
}

#[test]
fn only_addresses_that_can_move_are_hashed_unless_the_service_names_an_algorithm() {
    for (algorithm, expected) in [
        (0, [false, false, true]),
        (Frontend::LEAST_CONNECTIONS, [false; 3]),
        (Frontend::ROUND_ROBIN, [false; 3]),
        (Frontend::HASH | Frontend::MAGLEV, [true; 3]),
    ] {
        let mut service = Service::with(6, flags(algorithm));
        let (vni, address) = (Vni::HOST, FLOATING.into());
        service
            .world
            .set("LOCAL_ADDRESSES", EndpointKey { vni, address }, 1_u32);
        let is_hashed = [VIP, NODE, FLOATING].map(|address| {
            service.to.0 = address;
            service
                .hold(30)
                .iter()
                .all(|held| held.task == hashed(*held, 6))
        });
        assert_eq!(is_hashed, expected, "flags {algorithm}");
    }
}

#[test]
fn mid_stream_segment_without_a_flow_goes_to_the_hashed_task_even_if_that_is_ejected() {
    let mut service = Service::new(3);
    service.to.0 = NODE;
    let held = service.hold(30);
    service.world.forget_conversations();
    service.eject(0);
    for connection in held {
        assert_eq!(service.send(connection, DATA), hashed(connection, 3));
    }
}

#[test]
fn affinity_wins_over_counts_and_ejection() {
    let mut service = Service::with(
        3,
        Frontend {
            affinity: 600,
            ..flags(Frontend::LEAST_CONNECTIONS)
        },
    );
    let task = service.hold(1)[0].task;
    service.eject(task);
    assert_eq!(service.requests(40, &[])[task as usize], 40);
}

/// Task 0 is the canary with 10%, tasks 1 and 2 are near, and 3 and 4 are not.
fn grouped(weight: u32) -> Service {
    let (canary, near) = (
        Group {
            count: 1,
            weight: 1000,
        },
        Group { count: 2, weight },
    );
    Service::with(
        5,
        Frontend {
            canary,
            near,
            ..Frontend::default()
        },
    )
}

#[test]
fn groups_get_their_weights_and_are_balanced_within() {
    let got = grouped(6000).requests(200, &[]);
    let mut pairs = got.iter().zip([20, 60, 60, 30, 30]);
    assert!(
        pairs.all(|(got, share)| got.abs_diff(share) <= 3),
        "{got:?}"
    );
}

#[test]
fn ejected_group_passes_its_share_to_near_tasks_then_to_others_and_last_to_the_canary() {
    let mut service = grouped(9000);
    service.eject(0);
    assert_eq!(service.requests(40, &[]), [0, 20, 20, 0, 0]);
    let mut service = grouped(9000);
    (1..3).for_each(|task| service.eject(task));
    let got = service.requests(100, &[]);
    assert!(got[0] <= 13 && got[1] + got[2] == 0, "{got:?}");
    (3..5).for_each(|task| service.eject(task));
    assert_eq!(service.requests(10, &[]), [10, 0, 0, 0, 0]);
}
