//! What a node decides about held packets and open connections.

use std::net::IpAddr;

use super::*;
use crate::base::ids::NetworkId;
use crate::networking::network::{Backend, OverlayNetwork, Subnet};
use crate::objects::encryption::Encryption;
use crate::projects::sleep::{Visit, outside_activity};

const VNI: Vni = Vni(4096);
/// Tasks: two of the group, one of another stack, and one that is gone.
const DB: u8 = 3;
const WEB: u8 = 4;
const NEIGHBOR: u8 = 5;
const GONE: u8 = 6;

fn address(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

fn attempt(client: u8, port: u16) -> Attempt {
    Attempt {
        frontend: Frontend::Vip {
            vni: VNI,
            address: address(2),
        },
        vni: Some(VNI),
        client: SocketAddr::new(address(client), port),
        server: SocketAddr::new(address(2), 5432),
        syn: Some(vec![client]),
    }
}

fn network(phase: SleepPhase, epoch: u64, backends: &[u8]) -> DesiredNetwork {
    let mut network = DesiredNetwork::default();
    let backend = |last: &u8| Backend {
        vni: VNI,
        address: address(*last),
        port: None,
    };
    let pool = Pool {
        service: "shop_db".into(),
        backends: backends.iter().map(backend).collect(),
        holds: phase.holds(),
        ..Pool::default()
    };
    let gate = SleepGate {
        phase,
        epoch,
        services: [pool.service.clone()].into(),
        members: [DB, WEB].map(|task| (VNI, address(task))).into(),
        ..SleepGate::default()
    };
    let overlay = OverlayNetwork {
        id: NetworkId::from_random(1),
        name: "shop".into(),
        subnets: vec![Subnet {
            range: "10.0.0.0/24".parse().unwrap(),
            gateway: address(1),
        }],
        internal: false,
        gateway_is_host: false,
        encryption: Encryption::Plain,
    };
    network.networks.insert(VNI, overlay);
    network.frontends.insert(attempt(WEB, 1).frontend, pool);
    network.sleep.insert("shop".into(), gate);
    for task in [DB, WEB, NEIGHBOR] {
        network
            .endpoints
            .insert((VNI, address(task)), IpAddr::from([192, 0, 2, 1]));
    }
    network
}

#[test]
fn outside_client_waits_until_the_port_of_this_waking_listens() {
    let (mut backlog, now) = (Backlog::default(), Timestamp::default());
    let port = SocketAddr::new(address(DB), 5432);
    for client in [WEB, NEIGHBOR, NEIGHBOR] {
        backlog.add(attempt(client, 1), now);
    }
    let closing = backlog.review(&network(SleepPhase::Closing, 1, &[DB]), now);
    assert_eq!(closing.replay, [[WEB]]);
    assert_eq!(
        closing.report["shop"].client,
        Some(Client::Address(address(NEIGHBOR)))
    );
    let starting = backlog.review(&network(SleepPhase::Waking, 2, &[]), now);
    assert!(starting.replay.is_empty() && starting.report["shop"].is_holding);

    let running = network(SleepPhase::Waking, 2, &[DB]);
    backlog.set_listening((1, port), now);
    assert_eq!(backlog.review(&running, now).probes, [(2, port)].into());
    backlog.set_listening((2, port), now);
    let listening = backlog.review(&running, now);
    assert_eq!(listening.replay, [[NEIGHBOR]]);
    assert!(listening.report.is_empty());
}

#[test]
fn backlog_is_bounded_forgets_silent_clients_and_empties_at_a_refusal() {
    let (mut backlog, now) = (Backlog::default(), Timestamp::default());
    for port in 0..2000 {
        backlog.add(attempt(NEIGHBOR, port), now);
    }
    let refused = backlog.review(&network(SleepPhase::Refused, 1, &[]), now);
    assert_eq!(refused.replay.len(), CAPACITY);
    backlog.add(attempt(NEIGHBOR, 1), now);
    let asleep = network(SleepPhase::Asleep, 2, &[]);
    assert_eq!(backlog.review(&asleep, now + ABANDONED), Steps::default());
}

#[test]
fn only_living_outside_clients_count_as_activity() {
    let visit = |client, is_open, idle| Visit {
        vni: Some(VNI),
        client: address(client),
        backend: (VNI, address(DB)),
        is_open,
        idle: Duration::from_secs(idle),
    };
    let closing = network(SleepPhase::Closing, 7, &[DB]);
    let seen = |visits| outside_activity(&closing, visits, Duration::from_secs(4))["shop"];
    let harmless = vec![
        visit(WEB, true, 0),
        visit(GONE, true, 0),
        visit(NEIGHBOR, false, 9),
    ];
    assert_eq!(seen(harmless), Activity::idle(7));
    let recent = seen(vec![visit(NEIGHBOR, false, 1)]);
    assert!(recent.client.is_some() && !recent.is_open);
    assert!(seen(vec![visit(NEIGHBOR, true, 3600), visit(NEIGHBOR, false, 0)]).is_open);
}

#[test]
fn call_to_a_service_that_waits_for_the_caller_is_not_held() {
    let (mut backlog, now) = (Backlog::default(), Timestamp::default());
    let mut waking = network(SleepPhase::Waking, 1, &[]);
    waking.sleep["shop"].awaited = [("shop_db".into(), [(VNI, address(WEB))].into())].into();
    for client in [DB, WEB, NEIGHBOR] {
        backlog.add(attempt(client, 1), now);
    }
    assert_eq!(backlog.review(&waking, now).replay, [[WEB]]);
}

#[test]
fn own_task_waits_for_a_slow_port_after_waking_without_keeping_the_group_awake() {
    let (mut backlog, now) = (Backlog::default(), Timestamp::default());
    let mut awake = network(SleepPhase::Waking, 1, &[DB]);
    awake.sleep["shop"].phase = SleepPhase::Awake;
    let probe = (1, SocketAddr::new(address(DB), 5432));
    backlog.add(attempt(WEB, 1), now);
    let only_probes = Steps {
        probes: [probe].into(),
        ..Steps::default()
    };
    assert_eq!(backlog.review(&awake, now), only_probes);
    backlog.set_listening(probe, now);
    assert_eq!(backlog.review(&awake, now).replay, [[WEB]]);
}

#[test]
fn own_task_waits_only_briefly_for_the_health_of_a_listening_service() {
    let (mut backlog, now) = (Backlog::default(), Timestamp::default());
    let mut waking = network(SleepPhase::Waking, 1, &[DB]);
    waking.sleep["shop"].unhealthy = ["shop_db".into()].into();
    for client in [WEB, NEIGHBOR] {
        backlog.add(attempt(client, 1), now);
    }
    backlog.set_listening((1, SocketAddr::new(address(DB), 5432)), now);
    assert!(backlog.review(&waking, now).replay.is_empty());
    let later = now + HEALTH_WAIT;
    assert_eq!(backlog.review(&waking, later).replay, [[WEB]]);
    waking.sleep["shop"].unhealthy.clear();
    assert_eq!(backlog.review(&waking, later).replay, [[NEIGHBOR]]);
}
