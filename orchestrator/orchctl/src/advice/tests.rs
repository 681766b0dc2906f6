//! Tests of hints, and that no source file spells one by hand.

use std::fs;
use std::path::{Path, PathBuf};

use super::*;

fn words(line: &str) -> Vec<String> {
    line.split(',').map(str::to_owned).collect()
}

fn branch() -> Invocation {
    Invocation {
        connection: words("--context,prod"),
        project: Some(ProjectWords {
            files: words("-f,my app.yml"),
            name: Some("live-br".to_owned()),
        }),
    }
}

const UP: &str = "orchctl --context prod compose -f 'my app.yml' -p live-br up -d";

#[test]
fn hint_repeats_the_context_the_files_and_the_project() {
    assert_eq!(branch().compose(Some("live-br"), "up -d"), UP);
    assert_eq!(compose("up -d"), "orchctl compose up -d");
}

#[test]
fn hint_of_the_leader_is_completed_once() {
    let message = format!("run \"{}\"", hint::compose("live-br", "up -d"));
    let completed = branch().complete(&message, Some("live-br"));
    assert_eq!(completed, format!("run \"{UP}\""));
    assert_eq!(branch().complete(&completed, Some("live-br")), completed);
}

#[test]
fn hint_about_another_project_gets_no_files() {
    let message = format!("run \"{}\"", hint::compose("live", "start"));
    assert_eq!(
        branch().complete(&message, Some("live-br")),
        "run \"orchctl --context prod compose -p live start\""
    );
}

#[test]
fn other_hints_of_compose_get_the_context() {
    let message = "orchctl has failed:\n  orchctl volume rm a\nsee `orchctl context ls`";
    assert_eq!(
        branch().complete(message, None),
        message.replace("orchctl volume", "orchctl --context prod volume")
    );
    let other = Invocation {
        project: None,
        ..branch()
    };
    assert_eq!(other.complete(message, None), message);
}

fn collect_sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_string_lossy();
        if stem.ends_with("tests") || stem == "target" {
            continue;
        }
        if path.is_dir() {
            collect_sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Whether the code outside of comments and tests has `orchctl compose` and further words.
fn spells_hint(source: &str) -> bool {
    let code = source.split("\nmod tests {").next().unwrap();
    let lines = code.lines().map(str::trim);
    let joined: String = lines
        .filter(|line| !line.starts_with("//"))
        .map(|line| line.trim_end_matches('\\'))
        .collect();
    joined.contains("orchctl compose ")
}

#[test]
fn no_source_file_spells_a_compose_command() {
    assert!(spells_hint("\"run \\\"orchctl \\\n    compose up\\\"\""));
    let mut sources = Vec::new();
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    collect_sources(crates, &mut sources);
    sources.retain(|path| spells_hint(&fs::read_to_string(path).unwrap()));
    assert_eq!(
        sources,
        [crates.join("project/src/hint.rs")],
        "use advice::compose in orchctl, and orch_project::hint::compose elsewhere"
    );
}
