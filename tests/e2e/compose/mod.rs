//! `orchctl compose`: projects give the same answers as under Docker Compose, and their images,
//! files and data behave well when nodes come and go.

mod addresses;
mod backups;
mod branches;
mod copies;
mod data;
mod data_from;
mod deployments;
mod drain;
mod first_write;
mod generated;
mod images;
mod imports;
mod kept;
mod keys;
mod laptop;
mod local_files;
mod plans;
mod policy;
mod protection;
mod redeclared;
mod refusals;
mod resuming;
mod scripts;
mod sidecars;
pub mod teardown;
mod ways_back;

use std::fs;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::lab::projects::{NGINX, POSTGRES, Project};
use orch_lab::lab::{Daemon, Host, Options};
use xtask_base::workspace;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PROJECTS: &str = "tests/e2e/compose/projects";
/// A function of the stories' prelude.
const USE_COMPOSE_5: &str = "use_compose_5";

/// `name` is that of a directory in [`PROJECTS`], or an absolute path.
fn project(host: Host, name: &str) -> Result<Project> {
    Project::copy(host, &Path::new(PROJECTS).join(name).to_string_lossy())
}

#[test]
fn web_projects_answer_as_under_docker_compose() -> Result<()> {
    compare(&["shop", "uploads", "source", "networks"])
}

#[test]
fn jobs_data_and_commands_behave_as_under_docker_compose() -> Result<()> {
    compare(&["migration", "datadir", "overrides", "commands"])
}

#[test]
fn health_checks_and_daily_commands_behave_as_under_docker_compose() -> Result<()> {
    compare(&["health", "daily"])
}

#[test]
fn containers_last_and_stop_as_under_docker_compose() -> Result<()> {
    compare(&["lasting"])
}

#[test]
fn names_secrets_and_stopped_jobs_behave_as_under_docker_compose() -> Result<()> {
    compare(&["details"])
}

#[test]
fn directory_inside_another_one_is_the_same_data() -> Result<()> {
    compare(&["nested"])
}

#[test]
fn data_directories_move_in_with_their_times_and_hard_links() -> Result<()> {
    compare(&["import"])
}

/// [`compare_after`] with Debian's Compose 2.
fn compare(names: &[&str]) -> Result<()> {
    compare_after("", names)
}

/// Plays each project's story with Compose on n4, and with orchd on n1 to n3, after a shell
/// command. Only n1 has the larger images, so the other nodes must get them from there.
fn compare_after(set_up: &str, names: &[&str]) -> Result<()> {
    let options = Options {
        bystanders: 1,
        ..Options::swarm(4)
    };
    let faults = &[
        Fault::MissingTasks,
        Fault::Drops(DropReason::InternalNetwork),
    ];
    in_lab_with(options, faults, |stage| {
        let (manager, single) = (stage.host(1)?, stage.host(4)?);
        for host in [manager, single]
            .into_iter()
            .filter(|_| names.contains(&"shop"))
        {
            NGINX.import_into(host)?;
            POSTGRES.import_into(host)?;
        }
        let compose = format!(
            "docker -H unix://{} compose",
            single.socket(Daemon::Engine).display()
        );
        let mut differences = Vec::new();
        for name in names {
            let (expected, answer) = thread::scope(|scope| {
                let expected = scope.spawn(|| play_with(single, name, &compose, set_up));
                let answer = play_with(manager, name, "orchctl compose", set_up);
                (expected.join(), answer)
            });
            let expected = expected
                .ok()
                .context("the story panicked")?
                .context("with Docker Compose")?;
            let answer = answer.context("with orchd")?;
            if !answer.is_empty() && answer == expected {
                stage.holds(&format!("{name} answers the same:\n{answer}"), Ok(()))?;
            } else {
                differences.push(format!(
                    "{name}: Docker Compose answers\n{expected}\nbut orchd\n{answer}"
                ));
            }
        }
        ensure!(differences.is_empty(), differences.join("\n"));
        Ok(())
    })
}

fn play(host: Host, name: &str, command: &str) -> Result<String> {
    play_with(host, name, command, "")
}

/// Like [`play`], with shell `functions` that the command may use.
fn play_with(host: Host, name: &str, command: &str, functions: &str) -> Result<String> {
    let prelude = fs::read_to_string(workspace::root().join(PROJECTS).join("prelude.sh"))?;
    let script = format!("COMPOSE='{command}'\n{prelude}\n{functions}\n. ./story.sh");
    let output = project(host, name)?.shell(&script)?.output()?;
    ensure!(output.success(), "{name} failed: {}", output.shown());
    Ok(output.stdout)
}
