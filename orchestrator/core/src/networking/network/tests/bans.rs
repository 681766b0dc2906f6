//! Tests of the owners of bans, and of the addresses that bans spare.

use std::time::Duration;

use ipnet::IpNet;

use super::*;
use crate::cluster::consensus::Group;
use crate::control::{BanCommand, Command, ControlError};
use crate::networking::network::{CommonNetwork, Until, common};
use crate::objects::ban::MANUAL;
use crate::objects::node::NodeState;
use crate::store::State;

fn range() -> IpNet {
    "203.0.113.0/24".parse().unwrap()
}

fn run(bench: &mut Bench, command: BanCommand) -> Result<(), ControlError> {
    bench
        .write(|tx| control::run(tx, Command::Ban(command), &Group::default()))
        .map(drop)
}

fn add(bench: &mut Bench, owner: Option<&str>, seconds: u64) -> Result<(), ControlError> {
    let command = BanCommand::Add {
        ranges: vec![range()],
        duration: Some(Duration::from_secs(seconds)),
        reason: String::new(),
        owner: owner.map(str::to_owned),
    };
    run(bench, command)
}

/// Returns the end of the ban that remains.
fn lift(bench: &mut Bench, owner: &str) -> Option<Until> {
    let (ranges, owner) = (vec![range()], owner.to_owned());
    run(bench, BanCommand::Lift { ranges, owner }).unwrap();
    common(&bench.state).bans.get(&range()).copied()
}

#[test]
fn owner_lifts_only_its_own_ban_and_the_longest_other_one_remains() {
    let mut bench = Bench::with_nodes(1);
    let start = bench.now;
    let after = |seconds| Some(Until::Time(start + Duration::from_secs(seconds)));
    add(&mut bench, None, 100).unwrap();
    for (owner, seconds) in [("long", 50), ("long", 900), ("long", 1), ("short", 40)] {
        add(&mut bench, Some(owner), seconds).unwrap();
    }
    assert_eq!(lift(&mut bench, "unknown"), after(900));
    assert_eq!(lift(&mut bench, "long"), after(100));
    assert_eq!(lift(&mut bench, MANUAL), after(40));
    assert_eq!(lift(&mut bench, "short"), None);
}

#[test]
fn only_unexpired_owners_count_and_a_removal_ends_all_bans() {
    let mut bench = Bench::with_nodes(1);
    for jail in 0..64 {
        add(&mut bench, Some(&jail.to_string()), 10).unwrap();
    }
    assert!(add(&mut bench, Some("late"), 10).is_err());
    add(&mut bench, None, 100).unwrap();
    bench.advance(Duration::from_secs(10));
    add(&mut bench, Some("late"), 10).unwrap();
    assert_eq!(bench.state.ban(&range()).unwrap().owners.len(), 2);
    run(&mut bench, BanCommand::Remove(vec![range()])).unwrap();
    assert_eq!(bench.state.ban_count(), 0);
}

#[test]
fn addresses_of_a_node_follow_its_reports_until_it_is_down() {
    let mut bench = Bench::with_nodes(2);
    let (mut before, mut network) = (State::default(), CommonNetwork::default());
    let mut exempt = |state: &State| {
        network.follow(&before, state);
        before = state.clone();
        Vec::from_iter(
            network
                .desired()
                .node_addresses
                .keys()
                .map(ToString::to_string),
        )
    };
    assert!(exempt(&bench.state).is_empty());
    let node = bench.state.node(&bench.node(1)).unwrap().clone();
    for address in ["198.51.100.1", "2001:db8::1"] {
        let mut report = node.description.clone().unwrap();
        report.addresses = vec![node.underlay().unwrap(), address.parse().unwrap()];
        bench
            .write(|tx| control::report_host(tx, &node.id, report))
            .unwrap();
        assert_eq!(exempt(&bench.state), [address]);
    }
    bench.set_node(1, NodeState::Down);
    assert!(exempt(&bench.state).is_empty());
}
