//! Refusals, which are ICMP errors and TCP resets: each sender gets only a limited number of them.

use std::net::IpAddr;
use std::time::Instant;

use orch_ebpf_common::DropReason;

use crate::datagram::{Addresses, Carries, Datagram};
use crate::frames::{FROM_CLIENT, syn};
use crate::world::{CLIENT, REDIRECT, VIP, World, vip};

#[test]
fn sender_gets_about_six_icmp_errors_at_once_and_then_at_most_one_per_second() {
    let mut world = World::new();
    let ask = |world: &mut World, at: &Addresses, host: &str| {
        let to = (host.parse::<IpAddr>().unwrap(), 53);
        let question = Datagram::new((at.client, 40_000), to, Carries::Udp, b"?");
        let answer = world.run("task_ingress", &question.whole(FROM_CLIENT));
        answer.0 == REDIRECT
    };
    let begun = Instant::now();
    let mut flood = || ask(&mut world, &Addresses::V4, "10.0.10.200");
    let errors = (0..1_000).filter(|_| flood()).count();
    let seconds = usize::try_from(begun.elapsed().as_secs()).unwrap();
    assert!((6..=7 + seconds).contains(&errors), "{errors}");
    let refused = world.dropped(DropReason::TooManyRefusals);
    assert_eq!(refused, 1_000 - errors as u64);
    assert!(ask(&mut world, &Addresses::V6, "fd00:a::200"));
}

#[test]
fn sender_gets_1000_resets_at_once_and_then_at_most_one_per_millisecond() {
    const SENT: usize = 5_000;
    let mut world = World::new();
    world.serve(vip(), 1, &[]);
    let mut ask = |port| {
        let frame = syn(FROM_CLIENT, (CLIENT, port), (VIP, 80));
        world.run("task_ingress", &frame).0 == REDIRECT
    };
    let begun = Instant::now();
    let resets = (10_000..).take(SENT).filter(|port| ask(*port)).count();
    let later = usize::try_from(begun.elapsed().as_millis()).unwrap();
    assert!(resets >= 1_000.min(SENT), "{resets}");
    // The programs' clock advances in ticks of some milliseconds. So it may have counted up to 20
    // milliseconds more than the test.
    assert!(resets <= 1_000 + later + 20, "{resets} after {later} ms");
}
