//! Limits the helper calls and map lookups of an established packet on each main path. Unlike
//! times, these numbers are the same on every machine.

mod meter;
mod paths;

use std::fmt::Write as _;

use orch_ebpf_common::{Attachment, Config};

use crate::world::{LOOPBACK, World};
use meter::{Call, Calls};
use paths::{Cost, Traffic};

/// A line for each packet of [`Traffic::measure`]. Lower a number when a change saves a call.
const LIMITS: &str = include_str!("limits.txt");

/// The helper calls, the lookups in tables, and those in arrays.
fn totals(calls: &Calls) -> [u64; 3] {
    let mut totals = [0; 3];
    for (call, count) in calls {
        match call {
            Call::Helper(_) => totals[0] += count,
            Call::Table(_) => totals[1] += count,
            Call::Array(_) => totals[2] += count,
        }
    }
    totals
}

fn limits(packet: &str) -> Option<Vec<u64>> {
    let mut lines = LIMITS.lines().filter_map(|line| line.split_once('|'));
    let (_, numbers) = lines.find(|(name, _)| name.trim_end() == packet)?;
    let numbers = numbers.split([' ', '|']).filter(|word| !word.is_empty());
    Some(numbers.map(|number| number.parse().unwrap()).collect())
}

/// A report on each packet that exceeds a limit, or has none.
fn excesses(costs: &[Cost]) -> Vec<String> {
    let mut reports = Vec::new();
    for cost in costs {
        let found = [totals(&cost.first), totals(&cost.later)];
        let is_within = limits(&cost.packet).is_some_and(|limits| {
            let found = found.as_flattened();
            limits.len() == found.len() && found.iter().zip(&limits).all(|(n, most)| n <= most)
        });
        if !is_within {
            let mut report = format!("{:50}", cost.packet);
            for [helpers, tables, arrays] in found {
                write!(report, "| {helpers:7} {tables:6} {arrays:6} ").unwrap();
            }
            let Cost { first, later, .. } = cost;
            reports.push(format!("{report}\n  first: {first:?}\n  later: {later:?}"));
        }
    }
    reports
}

fn give_lease(world: &mut World) {
    let mut attachment: Attachment = world.get("ATTACHMENTS", LOOPBACK).unwrap();
    attachment.lease_end = u64::MAX;
    world.set("ATTACHMENTS", LOOPBACK, attachment);
}

/// One test, because loading the copies takes longer than everything else.
#[test]
fn established_packets_stay_within_their_limits_and_pay_for_features_once_a_tick() {
    const BOOT_TIME: Call = Call::Helper(125);
    let mut traffic = Traffic::establish();
    let plain = traffic.measure();
    let found = excesses(&plain);
    assert!(found.is_empty(), "above limits.txt:\n{}", found.join("\n"));

    // The control: a single additional call exceeds the limits.
    give_lease(&mut traffic.world);
    let leased = traffic.measure();
    let mut of_tasks = 0;
    for (plain, leased) in plain.iter().zip(&leased) {
        let mut first = leased.first.clone();
        of_tasks += usize::from(first.remove(&BOOT_TIME) == Some(1));
        assert_eq!(first, plain.first, "{}", plain.packet);
    }
    assert!(of_tasks > 0);
    assert_eq!(excesses(&leased).len(), of_tasks);

    let features = Config::POLICY | Config::BEHIND_NAT;
    let world = &mut traffic.world;
    world.change_config(|config| config.flags |= features);
    for (plain, with_features) in plain.iter().zip(traffic.measure()) {
        assert_eq!(with_features.later, plain.later, "{}", plain.packet);
    }
}
