//! Which reports make a node unfit.

use super::*;
use crate::control::open_session;
use crate::testing::fixture::{Bench, underlay};

fn report(bench: &mut Bench, index: usize, report: FitnessReport) -> Option<Unfit> {
    let id = bench.node(index);
    bench.write(|tx| report_fitness(tx, &id, report)).unwrap();
    bench.state.node(&id).unwrap().unfit.clone()
}

fn fault(cause: &str, seconds: u64) -> FitnessReport {
    let (cause, age) = (cause.to_owned(), Duration::from_secs(seconds));
    FitnessReport {
        fault: Some(HostFault { cause, age }),
        ..FitnessReport::default()
    }
}

fn isolated(seconds: u64) -> FitnessReport {
    FitnessReport {
        isolated_for: Some(Duration::from_secs(seconds)),
        ..FitnessReport::default()
    }
}

#[test]
fn node_is_unfit_since_its_first_fault_began_until_it_reports_none() {
    let mut bench = Bench::with_nodes(2);
    let first = report(&mut bench, 1, fault("engine: hangs", 10)).unwrap();
    assert_eq!(bench.now.since(first.since).as_secs(), 10);
    bench.advance(Duration::from_secs(5));
    let second = report(&mut bench, 1, fault("disk: stalled", 3)).unwrap();
    assert_eq!((second.label(), second.since), ("disk", first.since));
    assert_eq!(report(&mut bench, 1, FitnessReport::default()), None);
}

#[test]
fn isolated_node_is_unfit_only_while_two_others_are_known_to_have_working_tunnels() {
    let mut bench = Bench::with_nodes(3);
    assert_eq!(report(&mut bench, 0, isolated(9)), None);
    assert!(report(&mut bench, 0, isolated(10)).is_some());
    assert!(
        report(&mut bench, 0, isolated(3)).is_some(),
        "its orchd has restarted"
    );
    assert_eq!(report(&mut bench, 1, isolated(60)), None);
    assert_eq!(report(&mut bench, 0, isolated(60)), None);
}

#[test]
fn new_session_clears_no_fault() {
    let mut bench = Bench::with_nodes(2);
    report(&mut bench, 1, fault("engine: hangs", 10));
    let (id, description) = (bench.node(1), NodeDescription::default());
    bench
        .write(|tx| open_session(tx, &id, description, underlay(1)))
        .unwrap();
    let node = bench.state.node(&id).unwrap();
    assert_eq!(node.shown_state(), NodeState::Down);
}
