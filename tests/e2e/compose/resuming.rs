//! Every test project is the same after `stop` and `start`, and after sleep, as after `up`.

use std::fs;
use std::ops::RangeInclusive;

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::lab::projects::{NGINX, POSTGRES};
use xtask_base::cmd::quote;
use xtask_base::workspace;

use super::{PROJECTS, project};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

#[test]
fn projects_from_a_to_g_resume_as_after_up() -> Result<()> {
    resume('a'..='g')
}

#[test]
fn projects_from_h_to_q_resume_as_after_up() -> Result<()> {
    resume('h'..='q')
}

#[test]
fn projects_from_r_to_z_resume_as_after_up() -> Result<()> {
    resume('r'..='z')
}

/// All projects together would exceed the time limit of one scenario.
fn resume(initials: RangeInclusive<char>) -> Result<()> {
    let root = workspace::root().join(PROJECTS);
    let mut names = Vec::new();
    for entry in fs::read_dir(&root)? {
        names.push(entry?.file_name().display().to_string());
    }
    names.retain(|name| root.join(name).join("compose.yaml").exists());
    names.retain(|name| name.starts_with(|initial| initials.contains(&initial)));
    names.sort();
    let script = format!(". {}", quote(&root.join("resuming.sh").to_string_lossy()));

    in_lab_with(Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        NGINX.import_into(manager)?;
        POSTGRES.import_into(manager)?;
        let repository = manager.state().join("repository");
        Operator { stage, manager }.add_repository(&repository.to_string_lossy(), "")?;
        for name in &names {
            stage.typed(manager, &project(manager, name)?, &script)?;
        }
        Ok(())
    })
}
