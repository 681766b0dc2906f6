//! Plays random commands, edits, writes, crashes and elections against the leader and against a
//! model of what a Compose user expects. After a success they agree, and after a refusal nothing
//! has changed.

mod client;
mod expected;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestError, TestRunner};

use crate::base::planted::{self, Fault};
use client::Cluster;
use expected::Expected;

/// `web` depends on `db`, and `agent` is global. The last two are in a profile, and `tests` has
/// `links: ["testdb:db"]`.
const KEYS: [&str; 5] = ["db", "web", "agent", "testdb", "tests"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Project {
    Production,
    /// The same files with `-p branch --ports auto`.
    Branch,
}

/// What the Compose files say.
#[derive(Debug, Clone, Default)]
struct Files {
    /// An environment variable of each service, by its place in [`KEYS`].
    versions: [u8; KEYS.len()],
    /// Whether the volume of `db` has `name: pgdata`.
    has_fixed_name: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subcommand {
    Up,
    /// `up` with files whose `x-orch.moved` names the volume of `db`.
    UpWithConsent,
    /// `up --renew-anon-volumes`
    UpRenewing,
    Stop,
    Start,
    Restart,
    Down,
    DownWithVolumes,
}

#[derive(Debug, Clone, Copy)]
struct CommandLine {
    project: Project,
    subcommand: Subcommand,
    /// A second file gives `db` the volume `test`.
    has_test_file: bool,
    has_profile: bool,
    timeout: Option<u32>,
    /// The number of tasks' reports after which another manager leads.
    election_after: usize,
}

#[derive(Debug, Clone)]
enum Event {
    Command(CommandLine),
    Edit(usize),
    /// The tasks of a service write to their containers and to all their mounts.
    Write(Project, usize),
    Crash(Project, usize),
    /// `service update --label-add orch.policy.to=none`
    Protect(Project, usize),
}

/// The numbers of the events that have written to a place.
type Writes = BTreeSet<usize>;

/// What a user finds in a running replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Replica {
    version: u8,
    own_files: Writes,
    /// By the path of each mount.
    mounts: BTreeMap<String, Writes>,
    is_protected: bool,
    /// The service that it reaches as `db`, if that is deployed.
    database: Option<String>,
}

/// The running replicas, by the names of their services.
type Running = BTreeMap<String, Vec<Replica>>;

impl Project {
    fn name(self) -> &'static str {
        match self {
            Self::Production => "shop",
            Self::Branch => "branch",
        }
    }

    fn service(self, key: &str) -> String {
        format!("{}_{key}", self.name())
    }
}

impl CommandLine {
    fn keys(&self) -> &'static [&'static str] {
        if self.has_profile { &KEYS } else { &KEYS[..3] }
    }

    fn volume(&self, files: &Files) -> String {
        if self.has_test_file {
            self.project.service("test")
        } else if files.has_fixed_name {
            "pgdata".to_owned()
        } else {
            self.project.service("data")
        }
    }
}

fn project() -> impl Strategy<Value = Project> {
    prop_oneof![3 => Just(Project::Production), 1 => Just(Project::Branch)]
}

fn subcommand() -> impl Strategy<Value = Subcommand> {
    use Subcommand::{Down, DownWithVolumes, Restart, Start, Stop, Up, UpRenewing, UpWithConsent};
    let others = vec![
        UpWithConsent,
        UpRenewing,
        Stop,
        Start,
        Restart,
        Down,
        DownWithVolumes,
    ];
    prop_oneof![1 => Just(Up), 2 => prop::sample::select(others)]
}

prop_compose! {
    fn command_line()(
        project in project(),
        subcommand in subcommand(),
        has_test_file in prop::bool::weighted(0.2),
        has_profile in prop::bool::weighted(0.3),
        timeout in prop::option::of(0..90_u32),
        election_after in 0..12_usize,
    ) -> CommandLine {
        CommandLine { project, subcommand, has_test_file, has_profile, timeout, election_after }
    }
}

fn event() -> impl Strategy<Value = Event> {
    let key = || prop_oneof![Just(0), 0..KEYS.len()];
    prop_oneof![
        10 => command_line().prop_map(Event::Command),
        2 => key().prop_map(Event::Edit),
        6 => (project(), key()).prop_map(|(project, key)| Event::Write(project, key)),
        1 => (project(), key()).prop_map(|(project, key)| Event::Crash(project, key)),
        1 => (project(), key()).prop_map(|(project, key)| Event::Protect(project, key)),
    ]
}

fn play(mut files: Files, events: &[Event]) {
    let (mut cluster, mut expected) = (Cluster::new(), Expected::default());
    for (number, event) in events.iter().enumerate() {
        match *event {
            Event::Command(line) if expected.is_undefined(&files, &line) => {}
            Event::Command(line) => {
                let before = cluster.version();
                let outcome = cluster.command(&files, &line);
                let is_accepted = expected.command(&files, &line);
                assert_eq!(outcome.is_ok(), is_accepted, "event {number}: {outcome:?}");
                assert!(is_accepted || cluster.version() == before, "event {number}");
                for timeout in outcome.unwrap_or_default() {
                    assert_eq!(timeout, line.timeout, "event {number}");
                }
            }
            Event::Edit(key) => files.versions[key] += 1,
            Event::Write(project, key) => {
                cluster.write(&project.service(KEYS[key]), number);
                expected.write(project, KEYS[key], number);
            }
            Event::Crash(project, key) => cluster.crash(&project.service(KEYS[key])),
            Event::Protect(project, key) => {
                cluster.protect(&project.service(KEYS[key]));
                expected.protect(project, KEYS[key]);
            }
        }
        assert_eq!(cluster.running(), expected.running(), "event {number}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        max_shrink_iters: 100,
        ..ProptestConfig::default()
    })]

    #[test]
    fn project_runs_and_keeps_what_a_compose_user_expects(
        has_fixed_name in prop::bool::weighted(0.3),
        events in prop::collection::vec(event(), 1..40),
    ) {
        play(Files { has_fixed_name, ..Files::default() }, &events);
    }
}

#[test]
fn model_finds_planted_faults() {
    for fault in [
        Fault::ShareLinks,
        Fault::IgnoreTimeout,
        Fault::KeepGlobalTasks,
    ] {
        let mut runner = TestRunner::new(ProptestConfig {
            cases: 24,
            max_shrink_iters: 0,
            failure_persistence: None,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        });
        planted::plant(Some(fault));
        let outcome = runner.run(&prop::collection::vec(event(), 1..40), |events| {
            play(Files::default(), &events);
            Ok(())
        });
        planted::plant(None);
        let Err(TestError::Fail(_, events)) = outcome else {
            panic!("the model has not found {fault:?}");
        };
        // The fault is the cause, and not these events.
        play(Files::default(), &events);
    }
}
