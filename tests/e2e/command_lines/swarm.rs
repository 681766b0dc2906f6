//! Runs the same command lines of the stock `docker` client on Docker's own Swarm and on orchd.
//! Both must print the same lines, in any order, except for recorded differences.
//!
//! The differences are recorded in transcripts. A transcript has command lines for a shell. Below
//! each command line are the output lines that only one side prints: `-` for Docker's Swarm, `+`
//! for orchd. Most command lines have none. A line with `=` has the exit status of a command that
//! fails on both sides with the same status. All command lines run one after the other in the same
//! two swarms, so the effects of each one last.

use std::fmt::Write as _;
use std::fs;
use std::sync::LazyLock;
use std::thread;

use anyhow::{Context, Result, anyhow, bail};
use orch_lab::lab::{Daemon, Host, Options};
use regex::Regex;
use xtask_base::cmd::{Cmd, Output};
use xtask_base::engines::Engine;
use xtask_base::workspace;

use crate::support::harness::in_lab;

/// Names and texts of the transcripts, in the order in which they are run.
const TRANSCRIPTS: &[(&str, &str)] = &[
    ("swarm.txt", include_str!("swarm.txt")),
    ("networks.txt", include_str!("networks.txt")),
    ("files.txt", include_str!("files.txt")),
    ("services.txt", include_str!("services.txt")),
    ("refused.txt", include_str!("refused.txt")),
    ("updates.txt", include_str!("updates.txt")),
    ("logs.txt", include_str!("logs.txt")),
    ("stacks.txt", include_str!("stacks.txt")),
    ("containers.txt", include_str!("containers.txt")),
    ("compose.txt", include_str!("compose.txt")),
    ("flags.txt", include_str!("flags.txt")),
    ("nodes.txt", include_str!("nodes.txt")),
];

/// One of the two swarms whose output is compared: Docker's own Swarm, or that of orchd.
#[derive(Clone, Copy)]
struct Side {
    daemon: Daemon,
    /// The host on which the command lines are typed.
    host: Host,
    /// Another host, which joins the swarm and leaves it. Transcripts call it `OTHER`.
    other: Host,
}

#[test]
fn docker_cli_prints_the_same_about_orchd_and_swarm_except_as_recorded() -> Result<()> {
    let options = Options {
        bystanders: 1,
        // All four hosts run the oldest release of Docker Engine that the lab has, because the
        // compared command lines also try options that this release does not support.
        engines: Engine::oldest(),
        ..Options::daemons(4)
    };
    in_lab(options, |stage| {
        let orchds = Side {
            daemon: Daemon::Orchd,
            host: stage.host(1)?,
            other: stage.host(3)?,
        };
        let swarms = Side {
            daemon: Daemon::Engine,
            host: stage.host(2)?,
            other: stage.host(4)?,
        };
        let mut changed = Vec::new();
        for (name, written) in TRANSCRIPTS {
            let played = play(written, orchds, swarms).with_context(|| (*name).to_owned())?;
            if played == *written {
                stage.holds(&format!("the output is as in {name}"), Ok(()))?;
                continue;
            }
            let folder = workspace::target().join("lab/command_lines");
            fs::create_dir_all(&folder)?;
            fs::write(folder.join(name), &played)?;
            changed.push(format!(
                "the output differs from {name}; the current one is in {}:\n{}",
                folder.join(name).display(),
                differences(written, &played)
            ));
        }
        match changed.is_empty() {
            true => Ok(()),
            false => Err(anyhow!(changed.join("\n"))),
        }
    })
}

/// Runs a transcript's command lines on both swarms. Returns the transcript with the current
/// differences.
fn play(written: &str, orchds: Side, swarms: Side) -> Result<String> {
    let mut played = String::new();
    for line in written.lines() {
        if let Some(command) = line.strip_prefix("$ ") {
            writeln!(played, "{line}")?;
            let (orchds, swarms) = thread::scope(|scope| {
                let swarms = scope.spawn(|| output_lines(command, swarms));
                (output_lines(command, orchds), swarms.join())
            });
            let Ok(swarms) = swarms else {
                bail!("`{command}` panicked");
            };
            played += &compared(&swarms?, &orchds?)?;
        } else if !line.starts_with(['-', '+', '=']) {
            writeln!(played, "{line}")?;
        }
    }
    Ok(played)
}

/// Runs a command line on one of the swarms. Returns its output lines, with placeholders for the
/// parts that differ each time, such as ids. If the command fails, the last line is
/// `exit <status>`.
fn output_lines(command: &str, side: Side) -> Result<Vec<String>> {
    let Side { host, other, .. } = side;
    let socket = |host: Host| format!("unix://{}", host.socket(side.daemon).display());
    let folder = host.state().join("command-lines");
    fs::create_dir_all(&folder)?;
    let output = Cmd::new("sh")
        .args(["-c", command])
        .dir(folder)
        .env("PATH", Engine::all()[0].path())
        .env("DOCKER_HOST", socket(host))
        .env("OTHER_DOCKER_HOST", socket(other))
        .env("HOST", host.name())
        .env("OTHER", other.name())
        .env("ADDRESS", host.address())
        .env_remove("DOCKER_CONTEXT")
        .output()?;
    Ok(lines(&output, side))
}

fn lines(output: &Output, side: Side) -> Vec<String> {
    let own = [
        (side.host.address(), "ADDRESS"),
        (side.host.name(), "HOST"),
        (side.other.name(), "OTHER"),
    ];
    let own = own.map(|(word, instead)| (pattern(&format!(r"\b{word}\b")), instead));
    let replaced = VARIABLE.iter().chain(&own);
    let text = replaced.fold(output.shown(), |text, (pattern, instead)| {
        pattern.replace_all(&text, *instead).into_owned()
    });
    // Leaves out empty lines, and lines of JSON that have only brackets and commas.
    let says_something = |line: &&str| line.contains(|c: char| !" {}[],".contains(c));
    let lines = text.lines().filter(says_something);
    let mut lines: Vec<String> = lines
        .map(|line| line.trim_matches([',', ' ']).to_owned())
        .collect();
    if !output.success() {
        lines.push(format!("exit {}", output.code.unwrap_or_default()));
    }
    lines
}

/// Patterns for output that depends on the time, on chance or on the machine, and their
/// replacements.
static VARIABLE: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let table = [
        // Ids of objects and containers, long and short. Other words of twelve lower-case letters
        // or digits are replaced, too, which does no harm because it happens on both sides.
        (r"\b([0-9a-f]{64}|[0-9a-z]{25}|[0-9a-z]{12})\b", "ID"),
        (r"(volume-holder)-[0-9a-f]{8}", "$1-ID"),
        // Replaces the reason of a refusal by `WHY`, because orchd may use other words than Docker.
        (r"(Error response from daemon): .*", "$1: WHY"),
        (r"(?i)\d{4}-\d\d-\d\d[t ][\d:.]+( \+0000 utc|z)", "TIME"),
        (
            r"(?i)(\d+|about an?|less than a) (second|minute)s?( ago)?",
            "AGO",
        ),
        // An engine lists its runtimes in another order each time.
        (r"(Runtimes): .*", "$1: ALL"),
        // The width of a column depends on its content, so wide gaps are shortened.
        (r"(\S)[ \t]{2,}", "$1  "),
        (r#""(Index|PID)": \d+"#, r#""$1": N"#),
        (r"\b10\.\d+\.\d+\.\d+(/\d+)?", "IP$1"),
    ];
    let compiled = table.map(|(text, instead)| (pattern(text), instead));
    compiled.into()
});

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a pattern of this file")
}

/// The output lines that only one of the two swarms prints, and the exit status if both commands
/// fail with the same one.
fn compared(swarms: &[String], orchds: &[String]) -> Result<String> {
    let mut text = String::new();
    for line in without(swarms, orchds) {
        writeln!(text, "- {line}")?;
    }
    for line in without(orchds, swarms) {
        writeln!(text, "+ {line}")?;
    }
    match (swarms.last(), orchds.last()) {
        (Some(a), Some(b)) if a == b && a.starts_with("exit ") => writeln!(text, "= {a}")?,
        _ => {}
    }
    Ok(text)
}

/// The lines of `some` that are not in `others`, in whatever order. Each repetition counts: a line
/// that is three times in `some` and once in `others` is returned twice.
fn without<'a>(some: &'a [String], others: &[String]) -> Vec<&'a String> {
    let mut others: Vec<&String> = others.iter().collect();
    let mut left = Vec::new();
    for line in some {
        match others.iter().position(|other| *other == line) {
            Some(place) => drop(others.remove(place)),
            None => left.push(line),
        }
    }
    left
}

/// The commands for which Swarm and orchd no longer differ as recorded, with their current
/// differences.
fn differences(written: &str, played: &str) -> String {
    let blocks = |text: &str| -> Vec<String> {
        text.split("\n$ ")
            .map(|block| block.trim_end().to_owned())
            .collect()
    };
    let written = blocks(written);
    let changed = blocks(played)
        .into_iter()
        .filter(|block| !written.contains(block));
    changed.map(|block| format!("$ {block}\n")).collect()
}
