//! A project wakes in its containers, and its scripts do not run again.

use anyhow::{Result, ensure};
use orch_lab::lab::Options;
use orch_lab::lab::projects::Project;
use orch_lab::story::stage::{SOON, contains};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

#[test]
fn project_wakes_with_its_files_and_without_its_finished_script() -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        let project = Project::copy(manager, "tests/e2e/compose/projects/lasting")?;
        let typed = |script: &str| stage.typed(manager, &project, script);
        typed("orchctl compose -p b up -d --sleep-after 1h app script")?;
        typed("orchctl compose -p b wait script")?;
        for run in ["run 2", "run 3"] {
            typed("orchctl stack sleep b; orchctl stack wake b")?;
            wait::until(run, SOON, || {
                contains(&typed("orchctl compose -p b logs app")?, &[run])
            })?;
        }
        let secret = typed("orchctl compose -p b exec -T app cat /run/secrets/password")?;
        contains(&secret, &["secret"])?;
        let log = typed("orchctl compose -p b logs --no-log-prefix script")?;
        ensure!(log.matches("script 1").count() == 1 && !log.contains("script 2"));
        Ok(())
    })
}
