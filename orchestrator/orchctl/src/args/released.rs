//! The commands and flags of 0.6.0 still exist and take what they took.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory};

use super::Cli;

/// What 0.7.0 has removed, each with all that is below it.
const REMOVED: [&str; 2] = ["orchctl page", "orchctl token create --context"];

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
fn released_flags_still_exist_unless_they_are_listed_as_removed() {
    let mut now = BTreeSet::new();
    flags(&Cli::command(), "orchctl", &mut now);
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let then = fs::read_to_string(golden.join("9c00a3b6/flags.txt")).unwrap();
    let is_removed = |line: &str| {
        let mut rests = REMOVED.iter().filter_map(|name| line.strip_prefix(name));
        rests.any(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let is_wrong = |line: &&str| now.contains(*line) == is_removed(line);
    let wrong = Vec::from_iter(then.lines().filter(is_wrong));
    assert!(wrong.is_empty(), "{wrong:#?}");
}
