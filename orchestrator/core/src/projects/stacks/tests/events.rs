//! What happens in the random [sequences](super::sequences).

use proptest::prelude::*;

/// Some begin like others, and their alphabetical order is not that of their dependencies.
pub(super) const KEYS: [&str; 5] = ["db", "migrate", "db_old", "app", "worker"];
pub(super) const JOB: usize = 1;

/// A service in the files. It can depend on those before it.
#[derive(Debug, Clone)]
pub(super) struct Definition {
    /// One bit for each of the services.
    pub depends_on: u8,
    pub replicas: u64,
    /// 0 is the broken image.
    pub image: u8,
    pub has_profile: bool,
    pub is_in_second_file: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Files {
    Main,
    MainWithProfile,
    Second,
    NameOnly,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Subcommand {
    Up,
    Start,
    Stop,
    Restart,
    Down,
    DownWithVolumes,
}

#[derive(Debug, Clone)]
pub(super) struct CommandLine {
    pub subcommand: Subcommand,
    pub files: Files,
    pub named: Option<usize>,
    pub removes_orphans: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Event {
    Command(CommandLine),
    Edit(usize, Definition),
    Rename(usize),
    /// Nodes report on these tasks, one at a time.
    Progress(Vec<usize>),
    Election,
    Cancel,
}

pub(super) fn definition() -> impl Strategy<Value = Definition> {
    let rare = || prop::bool::weighted(0.15);
    (any::<u8>(), 1..3_u64, 0..12_u8, rare(), rare()).prop_map(
        |(depends_on, replicas, image, has_profile, is_in_second_file)| Definition {
            depends_on,
            replicas,
            image,
            has_profile,
            is_in_second_file,
        },
    )
}

pub(super) fn event() -> impl Strategy<Value = Event> {
    use Subcommand::{Down, DownWithVolumes, Restart, Start, Stop, Up};
    let subcommand = prop::sample::select(vec![
        Up,
        Up,
        Up,
        Start,
        Stop,
        Restart,
        Down,
        DownWithVolumes,
    ]);
    let files = prop::sample::select(vec![
        Files::Main,
        Files::MainWithProfile,
        Files::Second,
        Files::NameOnly,
    ]);
    let line = (
        subcommand,
        files,
        prop::option::weighted(0.25, 0..KEYS.len()),
        prop::bool::weighted(0.2),
    );
    prop_oneof![
        8 => line.prop_map(|(subcommand, files, named, removes_orphans)| {
            Event::Command(CommandLine { subcommand, files, named, removes_orphans })
        }),
        8 => prop::collection::vec(0..8_usize, 1..16).prop_map(Event::Progress),
        2 => (0..KEYS.len(), definition()).prop_map(|(index, new)| Event::Edit(index, new)),
        1 => (0..KEYS.len()).prop_map(Event::Rename),
        2 => Just(Event::Election),
        1 => Just(Event::Cancel),
    ]
}
