//! Plays random writes, backups, restores, branches, removals and losses against the leader and
//! against a model that says which files each task must see. A refused restore changes
//! nothing.

mod cluster;
mod expected;

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::Index;

use crate::base::planted::{self, Fault};
use crate::control::stack::data::Moment;
use crate::projects::stacks::tests::world::SHOP;
use cluster::Cluster;
use expected::{Expected, Status};

/// The services. Each has a named volume and an anonymous one.
const KEYS: [&str; 2] = ["db", "web"];
const NAMED: &str = "/data";
const ANONYMOUS: &str = "/cache";

/// The numbers of the events that have written to a volume.
type Files = BTreeSet<usize>;
/// By a service's key and the path in its container. An empty volume has no entry.
type Data = BTreeMap<(&'static str, &'static str), Files>;

/// What a user finds in the running tasks.
#[derive(Debug, PartialEq, Eq)]
struct Seen {
    /// The version of the code, by each running service's key.
    versions: BTreeMap<&'static str, usize>,
    data: Data,
}

/// The arguments of `compose restore`.
#[derive(Debug, Clone)]
enum Restore {
    Snapshots {
        moment: Moment,
        with_deployment: bool,
    },
    Undo,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    /// All tasks write to all their mounts.
    Write,
    /// `up`, with new code.
    Up,
    Down,
    /// `down --all`
    Remove,
    /// `backup --name`
    BackUp,
    /// The schedule's time comes.
    Schedule,
    RestoreLast,
    RestoreNamed {
        backup: Index,
        with_deployment: bool,
    },
    RestoreAt(Index),
    Undo,
    /// `up --data-from`, with a named checkpoint or with the live data.
    Branch(Option<Index>),
    /// The node of a service is lost, and `volume recover` follows.
    LoseNode(usize),
    /// All nodes are lost, and the cluster's backup is older than the project. `swarm restore`,
    /// `volume recover --all` and `up` follow.
    LoseCluster,
}

fn event() -> impl Strategy<Value = Event> {
    let named =
        (any::<Index>(), any::<bool>()).prop_map(|(backup, with_deployment)| Event::RestoreNamed {
            backup,
            with_deployment,
        });
    let restore = prop_oneof![
        2 => Just(Event::RestoreLast),
        2 => named,
        1 => any::<Index>().prop_map(Event::RestoreAt),
        3 => Just(Event::Undo),
    ];
    prop_oneof![
        8 => Just(Event::Write),
        7 => Just(Event::Up),
        2 => Just(Event::Down),
        1 => Just(Event::Remove),
        3 => Just(Event::BackUp),
        2 => Just(Event::Schedule),
        9 => restore, 2 => any::<Option<Index>>().prop_map(Event::Branch),
        1 => (0..KEYS.len()).prop_map(Event::LoseNode),
        1 => Just(Event::LoseCluster),
    ]
}

fn play(events: &[Event]) {
    let (mut cluster, mut expected) = (Cluster::new(), Expected::default());
    for (number, &event) in [Event::Up].iter().chain(events).enumerate() {
        cluster.pass_time(60);
        let is_up = expected.status == Status::Up;
        match event {
            Event::Up => {
                cluster.up(number);
                expected.up(number);
            }
            Event::Down if is_up => {
                cluster.down();
                expected.down();
            }
            Event::Remove if expected.status != Status::Absent => {
                cluster.remove(SHOP);
                expected.remove();
            }
            Event::Write if is_up => {
                cluster.write(number);
                expected.write(number);
            }
            Event::BackUp if is_up => {
                cluster.back_up(&format!("b{number}"));
                expected.back_up(format!("b{number}"), cluster.now());
            }
            Event::Schedule if is_up => {
                cluster.pass_time(cluster::INTERVAL);
                expected.save(cluster.now());
            }
            Event::Branch(backup) => {
                if let Some((source, data)) = expected.branch(backup) {
                    assert_eq!(cluster.branch(&source), data, "event {number}: {source}");
                }
            }
            Event::LoseNode(index) if is_up => {
                expected.lose_node(&cluster.lose_node_of(KEYS[index]));
            }
            Event::LoseCluster if is_up => {
                cluster.lose_all();
                cluster.up(number);
                expected.lose_cluster(number);
            }
            // The project is in no state for these.
            Event::Write | Event::Down | Event::Remove | Event::BackUp | Event::Schedule => {}
            Event::LoseNode(_) | Event::LoseCluster => {}
            // These follow below.
            Event::RestoreLast | Event::RestoreNamed { .. } | Event::RestoreAt(_) | Event::Undo => {
            }
        }
        if let Some(case) = expected.restore_case(event) {
            let outcome = cluster.restore(&case.arguments);
            let context = format!("event {number}: {event:?}: {outcome:?}");
            assert_eq!(outcome.is_ok(), case.result.is_some(), "{context}");
            expected.restore(case, cluster.now());
        }
        assert!(
            !cluster.has_asked() || expected.has_namesake,
            "event {number}: {event:?}"
        );
        assert_eq!(cluster.seen(), expected.seen(), "event {number}: {event:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 10,
        max_shrink_iters: 200,
        ..ProptestConfig::default()
    })]

    #[test]
    fn tasks_see_the_files_that_a_user_expects_after_each_command(
        events in prop::collection::vec(event(), 1..40),
    ) {
        play(&events);
    }
}

/// A random search would need minutes.
#[test]
fn model_finds_planted_faults() {
    use Event::{BackUp, Down, LoseCluster, Remove, RestoreLast, Undo, Up, Write};
    let stories: [(Fault, &[Event]); 4] = [
        (
            Fault::IgnoreRecoveredVolumes,
            &[Down, Up, Write, BackUp, LoseCluster],
        ),
        (
            Fault::InheritFromNamesake,
            &[Write, BackUp, Remove, Up, RestoreLast],
        ),
        (
            Fault::LeaveOutAnonymous,
            &[Write, BackUp, Write, RestoreLast],
        ),
        (
            Fault::KeepOneRestorePoint,
            &[BackUp, Write, RestoreLast, RestoreLast, Undo, Undo],
        ),
    ];
    for (fault, events) in stories {
        play(events);
        planted::plant(Some(fault));
        let outcome = std::panic::catch_unwind(|| play(events));
        planted::plant(None);
        assert!(outcome.is_err(), "the model has not found {fault:?}");
    }
}

#[test]
fn removed_data_stays_removed_in_a_restored_cluster() {
    use Event::{BackUp, LoseCluster, LoseNode, Remove, Up, Write};
    play(&[Write, BackUp, LoseCluster, Remove, Up, LoseNode(0)]);
}

#[test]
fn recovered_anonymous_volumes_are_mounted_once_in_any_generation() {
    use Event::{BackUp, Down, LoseCluster, Up, Write};
    play(&[Write, BackUp, LoseCluster, Down, Up]);
    play(&[
        Write,
        BackUp,
        Down,
        Up,
        Write,
        BackUp,
        LoseCluster,
        Down,
        Up,
    ]);
}

#[test]
fn undo_reaches_replaced_data_after_it_has_left_the_nodes_and_after_down() {
    use Event::{BackUp, Down, RestoreLast, Schedule, Undo, Up, Write};
    let restores = [Write, BackUp, Write, RestoreLast, Write, RestoreLast];
    play(&[&restores[..], &[Schedule, Undo, Undo]].concat());
    play(&[&restores[..], &[Down, Up, Undo, Undo]].concat());
}
