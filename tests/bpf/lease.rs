//! A task with a lease sends only until its deadline.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use orch_ebpf_common::{Attachment, DropReason};

use crate::frames::{FROM_CLIENT, ping, segment, syn};
use crate::world::{CLIENT, LOCAL, LOOPBACK, REDIRECT, REMOTE, VIP, World, vip};

fn uptime() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).unwrap().into()
}

fn lease_until(world: &mut World, end: Duration) {
    let mut attachment: Attachment = world.get("ATTACHMENTS", LOOPBACK).unwrap();
    attachment.lease_end = end.as_nanos().try_into().unwrap();
    world.set("ATTACHMENTS", LOOPBACK, attachment);
}

#[test]
fn task_sends_nothing_between_the_end_of_its_lease_and_a_renewal() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(REMOTE, None)]);
    for frame in [
        syn(FROM_CLIENT, (CLIENT, 40_000), (LOCAL, 80)),
        syn(FROM_CLIENT, (CLIENT, 40_001), (VIP, 80)),
        ping(FROM_CLIENT, CLIENT, REMOTE, 7),
    ] {
        lease_until(&mut world, uptime());
        world.assert_drop("task_ingress", &frame, DropReason::LeaseExpired);
        lease_until(&mut world, uptime() + Duration::from_hours(1));
        assert_eq!(world.run("task_ingress", &frame).0, REDIRECT);
    }
}

#[test]
fn busy_connection_does_not_outlast_the_lease_in_the_cache_of_decisions() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(REMOTE, None)]);
    for server in [(LOCAL, 80), (VIP, 80)] {
        let client = (CLIENT, 40_000);
        let frame = segment(FROM_CLIENT, client, server, b"more");
        lease_until(&mut world, uptime() + Duration::from_hours(1));
        world.run("task_ingress", &syn(FROM_CLIENT, client, server));
        assert_eq!(world.run("task_ingress", &frame).0, REDIRECT);
        let end = uptime() + Duration::from_millis(20);
        lease_until(&mut world, end);
        while uptime() < end + Duration::from_millis(200) {
            world.run("task_ingress", &frame);
        }
        world.assert_drop("task_ingress", &frame, DropReason::LeaseExpired);
    }
}
