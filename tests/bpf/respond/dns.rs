//! DNS queries that the BPF programs answer in the kernel.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use orch_ebpf_common::{Attachment, NameKey, Vni, WireName};

use crate::frames::{FROM_CLIENT, TO_CLIENT, udp, udp_without_checksum};
use crate::world::{
    CLIENT, CLIENT_V6, GATEWAY, GATEWAY_V6, LOCAL, LOOPBACK, OUTSIDE, REDIRECT, REMOTE, REMOTE_V6,
    VIP, VIP_V6, VNI, World,
};

const CLIENT_SIDE: (Ipv4Addr, u16) = (CLIENT, 33333);
const SERVER: (Ipv4Addr, u16) = (GATEWAY, 53);
const A: u16 = 1;
const PTR: u16 = 12;
const MX: u16 = 15;
const AAAA: u16 = 28;

/// A domain name as DNS messages encode it.
fn wire(name: &str) -> Vec<u8> {
    let mut wire = Vec::new();
    for label in name.split('.') {
        wire.push(u8::try_from(label.len()).unwrap());
        wire.extend(label.bytes());
    }
    wire.push(0);
    wire
}

/// A DNS query for records of the type `kind`. Its identifier is 0xbeef, and it asks for recursion.
fn query(name: &str, kind: u16) -> Vec<u8> {
    let mut message = vec![0xbe, 0xef, 0x01, 0x00, 0, 1, 0, 0, 0, 0, 0, 0];
    message.extend(wire(name));
    message.extend(kind.to_be_bytes());
    message.extend([0, 1]);
    message
}

/// The DNS message that answers [`query`], with one record for each of `addresses`, in their order.
fn answer(name: &str, kind: u16, addresses: &[IpAddr]) -> Vec<u8> {
    let count = u8::try_from(addresses.len()).unwrap();
    let mut message = vec![0xbe, 0xef, 0x85, 0x80, 0, 1, 0, count, 0, 0, 0, 0];
    message.extend(&query(name, kind)[12..]);
    for address in addresses {
        match address {
            IpAddr::V4(address) => {
                message.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4]);
                message.extend(address.octets());
            }
            IpAddr::V6(address) => {
                message.extend([0xc0, 12, 0, 28, 0, 1, 0, 0, 0, 5, 0, 16]);
                message.extend(address.octets());
            }
        }
    }
    message
}

fn ask(world: &mut World, message: &[u8]) -> (i32, Vec<u8>) {
    world.run(
        "task_ingress",
        &udp(FROM_CLIENT, CLIENT_SIDE, SERVER, message),
    )
}

fn answered(message: &[u8]) -> (i32, Vec<u8>) {
    (
        REDIRECT,
        udp_without_checksum(TO_CLIENT, SERVER, CLIENT_SIDE, message),
    )
}

#[test]
fn service_name_resolves_to_its_virtual_address_regardless_of_letter_case() {
    let mut world = World::new();
    world.name(VNI, "redis2", &[VIP]);
    let asked = ask(&mut world, &query("redis2", A));
    assert_eq!(asked, answered(&answer("redis2", A, &[VIP.into()])));
    let capitals = ask(&mut world, &query("ReDis2", A));
    assert_eq!(
        capitals,
        answered(&answer("ReDis2", A, &[VIP.into()])),
        "the answer keeps the case of the query"
    );
}

#[test]
fn dns_query_with_an_edns_record_is_answered() {
    let mut world = World::new();
    world.name(VNI, "redis2", &[VIP]);
    let mut message = query("redis2", A);
    message[11] = 1;
    message.extend([0, 0, 41, 0x10, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(
        ask(&mut world, &message),
        answered(&answer("redis2", A, &[VIP.into()]))
    );
}

#[test]
fn dns_query_for_a_known_name_without_addresses_of_the_type_gets_an_empty_answer() {
    let mut world = World::new();
    world.name(VNI, "redis2", &[VIP]);
    world.name(VNI, "stopped", &[]);
    let v6 = ask(&mut world, &query("redis2", AAAA));
    assert_eq!(v6, answered(&answer("redis2", AAAA, &[])));
    let none = ask(&mut world, &query("stopped", A));
    assert_eq!(none, answered(&answer("stopped", A, &[])));
}

#[test]
fn addresses_of_a_services_tasks_are_rotated_between_dns_answers() {
    let mut world = World::new();
    let tasks = [CLIENT, LOCAL, REMOTE];
    world.name(VNI, "tasks.redis2", &tasks);
    let rotations: Vec<_> = (0..3)
        .map(|start| {
            let mut rotated = tasks;
            rotated.rotate_left(start);
            let rotated = rotated.map(IpAddr::from);
            answered(&answer("tasks.redis2", A, &rotated))
        })
        .collect();
    let mut seen = BTreeSet::new();
    for _ in 0..100 {
        let got = ask(&mut world, &query("tasks.redis2", A));
        let at = rotations.iter().position(|expected| *expected == got);
        seen.insert(at.unwrap_or_else(|| panic!("no rotation of the addresses: {got:?}")));
    }
    assert_eq!(seen, BTreeSet::from([0, 1, 2]));
}

/// The answer to [`query`] if the name has more addresses than fit. It has only `addresses`, and
/// the flag "truncated".
fn truncated(name: &str, kind: u16, addresses: &[IpAddr]) -> Vec<u8> {
    let mut message = answer(name, kind, addresses);
    message[2] |= 0x02;
    message
}

#[test]
fn dns_answer_is_truncated_to_the_addresses_that_fit_into_512_bytes() {
    let mut world = World::new();
    let v4 = (10..42).map(|last| IpAddr::from([10, 0, 10, last]));
    let v6 = (10..42).map(|last| IpAddr::from([0xfd00, 10, 0, 0, 0, 0, 0, last]));
    let tasks: Vec<_> = v4.chain(v6).collect();
    let long = format!("{}.{}", "x".repeat(63), "y".repeat(61));
    for (name, fit_v4, fit_v6) in [("tasks.redis2", 30, 17), (&long, 23, 13)] {
        world.name_all(VNI, name, &tasks);
        for (kind, fit, of_family) in [(A, fit_v4, &tasks[..32]), (AAAA, fit_v6, &tasks[32..])] {
            let got = ask(&mut world, &query(name, kind));
            let rotated = |start| of_family.iter().cycle().skip(start).take(fit).copied();
            let expected = |start| {
                let addresses: Vec<_> = rotated(start).collect();
                answered(&truncated(name, kind, &addresses))
            };
            assert!(got.1.len() <= 42 + 512);
            assert!(
                (0..32).any(|start| got == expected(start)),
                "{name} {kind}: {got:?}"
            );
        }
    }
}

#[test]
fn name_with_addresses_of_both_families_returns_those_of_the_queried_type() {
    let mut world = World::new();
    world.name_all(VNI, "redis2", &[VIP.into(), VIP_V6.into()]);
    world.name_all(VNI, "six", &[VIP_V6.into()]);
    let v6 = answer("redis2", AAAA, &[VIP_V6.into()]);
    assert_eq!(
        ask(&mut world, &query("redis2", A)),
        answered(&answer("redis2", A, &[VIP.into()]))
    );
    assert_eq!(ask(&mut world, &query("redis2", AAAA)), answered(&v6));
    assert_eq!(
        ask(&mut world, &query("six", A)),
        answered(&answer("six", A, &[]))
    );
}

#[test]
fn cluster_name_has_no_mail_exchanger_and_its_other_record_types_are_forwarded() {
    let mut world = World::new();
    world.name(VNI, "shop.test", &[VIP]);
    world.set("SUFFIXES", VNI, WireName::new("front").unwrap());
    for name in ["shop.test", "shop.test.front"] {
        let empty = answered(&answer(name, MX, &[]));
        assert_eq!(ask(&mut world, &query(name, MX)), empty);
        // NS, CNAME, SOA, PTR, TXT, SRV, HTTPS, ANY, CAA
        for kind in [2, 5, 6, 12, 16, 33, 65, 255, 257] {
            let (verdict, frame) = ask(&mut world, &query(name, kind));
            assert_eq!((verdict, &frame[42..]), (REDIRECT, &query(name, kind)[..]));
        }
    }
}

#[test]
fn dns_query_to_another_server_is_intercepted_only_if_the_container_is_not_redirected() {
    let mut world = World::new();
    world.name(VNI, "redis2", &[VIP]);
    let message = query("redis2", A);
    let payload = |world: &mut World, server: (Ipv4Addr, u16)| {
        let frame = udp(FROM_CLIENT, CLIENT_SIDE, server, &message);
        world.run("task_ingress", &frame).1[42..].to_vec()
    };
    for server in [(REMOTE, 53), (LOCAL, 1053), (OUTSIDE, 53)] {
        assert_eq!(payload(&mut world, server), message, "{server:?}");
    }
    let starting = Attachment {
        vni: VNI,
        v4: CLIENT.into(),
        ..Attachment::default()
    };
    world.set("ATTACHMENTS", LOOPBACK, starting);
    assert_eq!(
        payload(&mut world, (OUTSIDE, 53)),
        answer("redis2", A, &[VIP.into()])
    );
}

#[test]
fn dns_answers_over_ipv6_have_a_udp_checksum() {
    let mut world = World::new();
    world.name_all(VNI, "redis2", &[VIP.into(), VIP_V6.into()]);
    world.name_all(VNI, "odd", &[VIP_V6.into(), REMOTE_V6.into()]);
    let (client, server) = ((CLIENT_V6, 33333), (GATEWAY_V6, 53));
    for (name, kind, addresses) in [
        ("redis2", A, vec![VIP.into()]),
        ("redis2", AAAA, vec![VIP_V6.into()]),
        ("odd", A, vec![]),
    ] {
        let question = udp(FROM_CLIENT, client, server, &query(name, kind));
        let expected = udp(TO_CLIENT, server, client, &answer(name, kind, &addresses));
        assert_eq!(world.run("task_ingress", &question), (REDIRECT, expected));
    }
}

/// The answer to a reverse query: `reverse` is an address written as a DNS name, and `name` is the
/// name that belongs to it.
fn named(reverse: &str, name: &str) -> Vec<u8> {
    let mut message = query(reverse, PTR);
    message[2..4].copy_from_slice(&[0x85, 0x80]);
    message[7] = 1;
    let name = wire(name);
    message.extend([0xc0, 12, 0, 12, 0, 1, 0, 0, 0, 5, 0]);
    message.push(u8::try_from(name.len()).unwrap());
    message.extend(name);
    message
}

#[test]
fn reverse_query_returns_the_name_of_an_address() {
    let mut world = World::new();
    let (reverse, other) = ("7.10.0.10.in-addr.arpa", "1.10.0.10.in-addr.arpa");
    let longest = format!("{}.{}", "x".repeat(63), "y".repeat(62));
    for name in ["web.1.abc.shop_default", &longest] {
        let wire = WireName::new(name).unwrap();
        world.set("REVERSE_NAMES", NameKey::new(VNI, reverse).unwrap(), wire);
        let asked = ask(&mut world, &query(reverse, PTR));
        assert_eq!(asked, answered(&named(reverse, name)));
    }
    let a = ask(&mut world, &query(reverse, A));
    assert_eq!(a.1[42..], query(reverse, A), "other types are forwarded");
    let key = NameKey::new(VNI, other).unwrap();
    world.set("REVERSE_NAMES", key, WireName::NONE);
    let nameless = ask(&mut world, &query(other, PTR));
    assert_eq!(nameless, answered(&answer(other, PTR, &[])));
}

#[test]
fn service_name_may_be_followed_by_the_name_of_a_network_of_the_container() {
    let mut world = World::new();
    let other = Vni::new(4099);
    world.name(VNI, "web", &[VIP]);
    world.name(VNI, "tasks.web", &[LOCAL]);
    world.name(other, "web", &[REMOTE]);
    for (vni, name) in [(VNI, "shop_default"), (other, "back.end")] {
        world.set("SUFFIXES", vni, WireName::new(name).unwrap());
    }
    world.also_has(other, Ipv4Addr::new(10, 0, 30, 7));
    for (name, address) in [
        ("Web.Shop_Default", VIP),
        ("tasks.web.shop_default", LOCAL),
        ("web.back.end", REMOTE),
    ] {
        let asked = ask(&mut world, &query(name, A));
        assert_eq!(asked, answered(&answer(name, A, &[address.into()])));
    }
    for name in ["shop_default", "web.end", "xweb.shop_default", "web.shop"] {
        let (_, frame) = ask(&mut world, &query(name, A));
        assert_eq!(
            frame[42..],
            query(name, A),
            "the query for {name} is forwarded"
        );
    }
}

#[test]
fn dns_query_to_port_1053_of_the_gateway_is_answered_from_that_port() {
    let mut world = World::new();
    world.name(VNI, "redis2", &[VIP]);
    let gateway = (GATEWAY, 1053);
    let question = udp(FROM_CLIENT, CLIENT_SIDE, gateway, &query("redis2", A));
    let answer = answer("redis2", A, &[VIP.into()]);
    let expected = udp_without_checksum(TO_CLIENT, gateway, CLIENT_SIDE, &answer);
    assert_eq!(world.run("task_ingress", &question), (REDIRECT, expected));
}

#[test]
fn container_resolves_service_names_of_all_its_networks() {
    let mut world = World::new();
    let other = Vni::new(4099);
    world.name(other, "db", &[OUTSIDE]);
    world.name(other, "redis2", &[OUTSIDE]);
    world.name(VNI, "redis2", &[VIP]);
    world.also_has(other, Ipv4Addr::new(10, 0, 30, 7));
    assert_eq!(
        ask(&mut world, &query("db", A)),
        answered(&answer("db", A, &[OUTSIDE.into()]))
    );
    let own_first = ask(&mut world, &query("redis2", A));
    assert_eq!(own_first, answered(&answer("redis2", A, &[VIP.into()])));
}

#[test]
fn dns_messages_that_the_bpf_programs_cannot_answer_continue_to_their_destination() {
    let mut world = World::new();
    world.name(VNI, "redis2", &[VIP]);
    world.name(Vni::new(4099), "foreign", &[VIP]);
    let mut two_questions = query("redis2", A);
    two_questions[5] = 2;
    let mut response = query("redis2", A);
    response[2] |= 0x80;
    let mut no_end = query("redis2", A);
    no_end.truncate(15);
    for message in [
        query("example.com", A),
        query("redis", A),
        query("foreign", A),
        two_questions,
        response,
        no_end,
    ] {
        let (verdict, frame) = ask(&mut world, &message);
        assert_eq!((verdict, &frame[42..]), (REDIRECT, &message[..]));
    }
}
