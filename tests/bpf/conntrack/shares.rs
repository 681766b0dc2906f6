//! Fair shares of the connection table: a task or client that opens too many connections leaves
//! room for others.

use std::net::Ipv4Addr;

use orch_dataplane::FlowShares;
use orch_ebpf_common::{Be16, DropReason, Flow, Frontend, FrontendKey};

use super::flows::key;
use crate::frames::{FROM_CLIENT, Link, fin, segment, syn, syn_ack, udp};
use crate::world::{CLIENT, LOCAL, NODE, OUTSIDE, REDIRECT, SHOT, VIP, VNI, World, published, vip};

/// Size of the connection table, in entries. Each connection has two.
const ENTRIES: u32 = 4096;
/// Another task of this host, with few connections.
const LIGHT: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 20);
const FROM_OUTSIDE: Link = Link([2; 6], [4; 6]);

/// A world with a small connection table, and a service with the task [`LOCAL`]. The client's
/// container may also send packets with the addresses of [`LOCAL`] and [`LIGHT`].
fn world() -> World {
    let mut world = World::small(ENTRIES);
    world.serve(vip(), 1, &[(LOCAL, None)]);
    world.also_has(VNI, LOCAL);
    world.also_has(VNI, LIGHT);
    world
}

/// Lets a task send a datagram to the service and get an answer, which establishes the flow.
/// Returns the verdict for the datagram.
fn converse(world: &mut World, client: Ipv4Addr, port: u16) -> i32 {
    let question = udp(FROM_CLIENT, (client, port), (VIP, 514), b"?");
    let (verdict, _) = world.run("task_ingress", &question);
    let answer = udp(FROM_CLIENT, (LOCAL, 514), (client, port), b"!");
    world.run("task_ingress", &answer);
    verdict
}

fn connect(world: &mut World, client: Ipv4Addr) {
    let (from, to) = ((client, 40_000), (VIP, 80));
    world.run("task_ingress", &syn(FROM_CLIENT, from, to));
    world.run("task_ingress", &syn_ack(FROM_CLIENT, (LOCAL, 80), from));
    world.run("task_ingress", &segment(FROM_CLIENT, from, to, b"GET /"));
}

/// Sends more data in a client's open connection. Returns whether the data still reaches the
/// service's task.
fn goes_on(world: &mut World, client: Ipv4Addr) -> bool {
    let more = segment(FROM_CLIENT, (client, 40_000), (VIP, 80), b"more");
    let (verdict, sent) = world.run("task_ingress", &more);
    verdict == REDIRECT && sent[30..34] == LOCAL.octets()
}

#[test]
fn idle_connection_survives_while_another_task_tries_to_fill_the_connection_table() {
    let mut world = world();
    let mut shares = FlowShares::open(world.pins(), 1).unwrap();
    connect(&mut world, LIGHT);
    let mut opened = 0;
    for port in 1024..1024 + 3 * u16::try_from(ENTRIES).unwrap() {
        if port % 64 == 0 {
            shares.keep().unwrap();
        }
        opened += u32::from(converse(&mut world, CLIENT, port) == REDIRECT);
    }
    shares.keep().unwrap();
    assert!((ENTRIES / 32..ENTRIES / 2).contains(&opened), "{opened}");
    let refused = world.dropped(DropReason::FlowTableFull);
    assert!(refused > u64::from(ENTRIES), "{refused}");
    assert!(goes_on(&mut world, LIGHT));
    for port in 1024..1064 {
        assert_eq!(converse(&mut world, LIGHT, port), REDIRECT, "port {port}");
    }
}

#[test]
fn client_that_floods_a_service_leaves_room_for_other_clients() {
    let mut world = world();
    let service = Frontend {
        service: 3,
        ..Frontend::default()
    };
    world.serve_with(published(8080), 1, &[(CLIENT, Some(80))], service);
    FlowShares::open(world.pins(), 1).unwrap().keep().unwrap();
    let mut ask = |client, port| {
        let opening = syn(FROM_OUTSIDE, (client, port), (NODE, 8080));
        world.run("uplink_ingress", &opening).0
    };
    let flood: Vec<i32> = (1024..9000).map(|port| ask(OUTSIDE, port)).collect();
    assert!(flood.contains(&REDIRECT) && flood.contains(&SHOT));
    assert_eq!(ask(Ipv4Addr::new(198, 51, 100, 6), 1024), REDIRECT);
}

#[test]
fn two_tasks_cannot_take_all_source_ports_towards_an_outside_server() {
    const TRIES: u16 = 200;
    let mut world = World::small(1 << 18);
    world.also_has(VNI, LOCAL);
    world.also_has(VNI, LIGHT);
    let mut connect = |client, port| {
        let opening = syn(FROM_CLIENT, (client, port), (OUTSIDE, 443));
        world.run("task_ingress", &opening).0 == REDIRECT
    };
    for heavy in [CLIENT, LOCAL] {
        // Tries to open a connection from every port that Linux by default gives to connecting
        // sockets.
        let taken = (32_768..=60_999).filter(|port| connect(heavy, *port));
        assert!(taken.count() > 15_000);
    }
    // The programs only try some ports at random, so one connection in a few thousand may find no
    // free port. The test therefore accepts that a few of the third task's connections fail.
    let connected = (40_000..40_000 + TRIES).filter(|port| connect(LIGHT, *port));
    assert!(connected.count() > usize::from(TRIES) * 19 / 20);
}

/// Opens a connection of [`LIGHT`] to the service, and returns whether it has got room.
fn establish(world: &mut World, port: u16) -> bool {
    let (from, to) = ((LIGHT, port), (VIP, 80));
    world.run("task_ingress", &syn(FROM_CLIENT, from, to));
    world.run("task_ingress", &syn_ack(FROM_CLIENT, (LOCAL, 80), from));
    world.run("task_ingress", &segment(FROM_CLIENT, from, to, b"GET /"));
    is_established(world, port)
}

fn is_established(world: &World, port: u16) -> bool {
    world
        .proven(&key(VNI, 6, (LIGHT, port), (VIP, 80)))
        .is_some()
}

#[test]
fn burst_of_twelve_clients_at_three_services_costs_no_connection_and_leaves_room() {
    let mut world = world();
    for service in 1..=3 {
        let options = Frontend {
            service: service.into(),
            ..Frontend::default()
        };
        let frontend = FrontendKey::published(true, 17, Be16::new(7000 + service));
        world.serve_with(frontend, 1, &[(CLIENT, Some(7))], options);
    }
    let mut shares = FlowShares::open(world.pins(), 1).unwrap();
    shares.keep().unwrap();
    assert!((100..150).all(|port| establish(&mut world, port)));
    for port in 1024..1024 + 1800 {
        // As if the clients sent three tables' worth between two of the daemon's counts.
        if port % 512 == 0 {
            shares.keep().unwrap();
        }
        for client in 0..12 {
            let from = (Ipv4Addr::new(198, 51, 100, 10 + client), port);
            let to = (NODE, 7001 + u16::from(client % 3));
            if world
                .run("uplink_ingress", &udp(FROM_OUTSIDE, from, to, b"?"))
                .0
                == REDIRECT
            {
                world.run("task_ingress", &udp(FROM_CLIENT, (CLIENT, 7), from, b"!"));
            }
        }
    }
    assert!(world.dropped(DropReason::FlowTableFull) > 10_000);
    assert!((100..150).all(|port| is_established(&world, port)));
    assert!((150..160).all(|port| establish(&mut world, port)));
}

#[test]
fn without_a_daemon_ended_connections_make_room_and_idle_ones_stay() {
    let mut world = world();
    assert!((100..150).all(|port| establish(&mut world, port)));
    for port in 1024..1024 + 2 * u16::try_from(ENTRIES).unwrap() {
        if port % 1024 == 0 {
            world.age("FLOWS", Flow::OVER_IDLE_SECONDS + 1);
        }
        assert!(establish(&mut world, port), "port {port}");
        world.run(
            "task_ingress",
            &fin(FROM_CLIENT, (LOCAL, 80), (LIGHT, port)),
        );
        world.run("task_ingress", &fin(FROM_CLIENT, (LIGHT, port), (VIP, 80)));
    }
    assert!((100..150).all(|port| is_established(&world, port)));
}

#[test]
fn without_a_daemon_a_burst_of_datagrams_gives_way_to_new_connections_and_evicts_none() {
    let mut world = world();
    let burst = |world: &mut World, first: u16| {
        for port in first..first + 2 * u16::try_from(ENTRIES).unwrap() {
            assert_eq!(converse(world, CLIENT, port), REDIRECT);
        }
    };
    assert!((100..150).all(|port| establish(&mut world, port)));
    burst(&mut world, 1024);
    assert!((150..180).all(|port| establish(&mut world, port)));
    burst(&mut world, 30_000);
    assert!((100..180).all(|port| is_established(&world, port)));
}

#[test]
fn full_table_of_new_connections_never_evicts_the_newest() {
    let mut world = world();
    // These fill both tables, and then use each entry of `OPENING` again.
    let entries = u16::try_from(ENTRIES).unwrap();
    for port in (0..2 * entries).chain(3 * entries / 2 + 128..2 * entries) {
        converse(&mut world, CLIENT, 1024 + port);
    }
    for port in 1024..1024 + 2 * entries {
        // The kernel evicts in batches. An odd number of entries lets one end within a pair.
        if port % 500 == 0 {
            let single = key(VNI, 17, (LIGHT, port), (VIP, 9));
            world.set("OPENING", single, Flow::default());
        }
        let client = (CLIENT, port);
        world.run("task_ingress", &syn(FROM_CLIENT, client, (VIP, 80)));
        let (_, answer) = world.run("task_ingress", &syn_ack(FROM_CLIENT, (LOCAL, 80), client));
        assert_eq!(answer[26..30], VIP.octets(), "port {port}");
        world.run(
            "task_ingress",
            &segment(FROM_CLIENT, client, (VIP, 80), b"?"),
        );
    }
}

#[test]
fn repeated_syn_restores_the_evicted_flow_of_its_answer() {
    let (mut world, client) = (world(), (CLIENT, 40_000));
    let forward = key(VNI, 6, client, (VIP, 80));
    world.run("task_ingress", &syn(FROM_CLIENT, client, (VIP, 80)));
    let flow = world.flow(&forward).unwrap();
    world.forget_conversations();
    world.set("OPENING", forward, flow);
    world.run("task_ingress", &syn(FROM_CLIENT, client, (VIP, 80)));
    let (_, answer) = world.run("task_ingress", &syn_ack(FROM_CLIENT, (LOCAL, 80), client));
    assert_eq!(answer[26..30], VIP.octets());
}

#[test]
fn daemon_that_finds_the_table_full_of_datagrams_lets_others_connect_at_once() {
    let mut world = world();
    assert!((100..150).all(|port| establish(&mut world, port)));
    for port in 1024..1024 + u16::try_from(ENTRIES).unwrap() {
        converse(&mut world, CLIENT, port);
    }
    FlowShares::open(world.pins(), 1).unwrap().keep().unwrap();
    assert!((150..170).all(|port| establish(&mut world, port)));
    assert!((100..170).all(|port| is_established(&world, port)));
}

#[test]
fn handshake_that_finds_no_room_is_not_completed_until_a_connection_has_ended() {
    let mut world = world();
    let room = u16::try_from(ENTRIES / 2).unwrap();
    assert!((1024..1024 + room).all(|port| establish(&mut world, port)));
    connect(&mut world, CLIENT);
    assert!(!goes_on(&mut world, CLIENT));
    assert_eq!(world.dropped(DropReason::FlowTableFull), 2);

    let ended = (LIGHT, 1024);
    world.run("task_ingress", &fin(FROM_CLIENT, (LOCAL, 80), ended));
    world.run("task_ingress", &fin(FROM_CLIENT, ended, (VIP, 80)));
    assert!(goes_on(&mut world, CLIENT));
    assert!((1025..1024 + room).all(|port| is_established(&world, port)));
}
