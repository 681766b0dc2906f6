//! Tests ARP requests of tasks. The BPF programs answer with the gateway's link-layer address if a
//! task asks for an address in a subnet of its network. A request for the task's own address gets
//! no answer, because the task may be checking whether that address is already in use.

use std::net::Ipv4Addr;

use orch_ebpf_common::DropReason;

use crate::frames::{FROM_CLIENT, Link, TO_CLIENT, arp};
use crate::world::{CLIENT, CLIENT_MAC, GATEWAY_MAC, REDIRECT, REMOTE, World};

const TO_ALL: Link = Link([0xff; 6], CLIENT_MAC);

#[test]
fn gateway_answers_a_tasks_arp_requests_for_other_addresses_of_the_subnet() {
    let mut world = World::new();
    for address in [
        REMOTE,
        Ipv4Addr::new(10, 0, 10, 1),
        Ipv4Addr::new(10, 0, 10, 254),
    ] {
        let question = arp(TO_ALL, 1, (CLIENT_MAC, CLIENT), ([0; 6], address));
        let answer = arp(TO_CLIENT, 2, (GATEWAY_MAC, address), (CLIENT_MAC, CLIENT));
        assert_eq!(world.run("task_ingress", &question), (REDIRECT, answer));
    }
}

#[test]
fn arp_for_the_senders_own_or_another_subnets_address_gets_no_answer() {
    let mut world = World::new();
    let foreign = Ipv4Addr::new(10, 0, 11, 1);
    for (sender, address) in [
        (Ipv4Addr::UNSPECIFIED, CLIENT),
        (CLIENT, foreign),
        (foreign, foreign),
    ] {
        let question = arp(TO_ALL, 1, (CLIENT_MAC, sender), ([0; 6], address));
        world.assert_drop("task_ingress", &question, DropReason::ArpUnanswered);
    }
    let answer = arp(FROM_CLIENT, 2, (CLIENT_MAC, CLIENT), (GATEWAY_MAC, REMOTE));
    world.assert_drop("task_ingress", &answer, DropReason::ArpUnanswered);
}

#[test]
fn arp_announcement_of_the_senders_own_address_is_not_counted_as_a_drop() {
    let mut world = World::new();
    // Docker Engine announces a container by ARP. By mistake, it announces the address 0.0.0.0
    // instead of the container's.
    for address in [CLIENT, Ipv4Addr::UNSPECIFIED] {
        let announcement = arp(TO_ALL, 1, (CLIENT_MAC, address), ([0; 6], address));
        world.assert_ignored("task_ingress", &announcement);
    }
}
