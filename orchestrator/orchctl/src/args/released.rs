//! The commands and flags of each release still exist and take what they took.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory};

use super::Cli;

/// Every name that a flag has, of a command and of those below it, and whether it takes a value.
fn flags(command: &Command, path: &str, found: &mut BTreeSet<String>) {
    found.insert(path.to_owned());
    for flag in command.get_arguments() {
        let takes = match flag.get_action().takes_values() {
            true => "VALUE",
            false => "",
        };
        let long = flag
            .get_long()
            .into_iter()
            .chain(flag.get_all_aliases().unwrap_or_default());
        let short = flag.get_short().map(|letter| format!("-{letter}"));
        let names = long.map(|name| format!("--{name}")).chain(short);
        found.extend(names.map(|name| format!("{path} {name} {takes}").trim_end().to_owned()));
    }
    for command in command.get_subcommands() {
        let names = [command.get_name()]
            .into_iter()
            .chain(command.get_all_aliases());
        for name in names {
            flags(command, &format!("{path} {name}"), found);
        }
    }
}

#[test]
fn flags_of_each_release_still_exist() {
    let mut now = BTreeSet::new();
    flags(&Cli::command(), "orchctl", &mut now);
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    for release in ["f15e996", "b183286", "da33f5c5", "62a85642", "a1800206"] {
        let then = fs::read_to_string(golden.join(release).join("flags.txt")).unwrap();
        let lost: Vec<&str> = then.lines().filter(|line| !now.contains(*line)).collect();
        assert!(lost.is_empty(), "{release}: {lost:#?}");
    }
}
