//! The leader carries a deployment out, whatever happens to its client or to the leader itself.

use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::{wait, workspace};

use super::{PROJECTS, project};
use crate::support::group::{await_managers, leader, three_managers};
use crate::support::harness::in_lab;
use crate::volumes::Operator;

struct Scene<'a> {
    stage: &'a Stage,
    /// The manager that the client talks to. It is not the first leader.
    manager: Host,
    project: Project,
}

#[test]
fn plan_outlasts_client_and_leader_but_yields_to_ctrl_c_and_to_its_fix() -> Result<()> {
    in_lab(three_managers(), |stage| {
        let hosts = stage.cluster.hosts();
        await_managers(stage, hosts[0], hosts)?;
        let first = leader(stage, hosts[0])?;
        let manager = *hosts
            .iter()
            .find(|host| **host != first)
            .context("no follower")?;
        // No task is to fail over with the leader.
        stage.orchctl(
            manager,
            &format!("node update --availability pause {}", first.name()),
        )?;
        let repository = manager.state().join("repository");
        Operator { stage, manager }.add_repository(&repository.to_string_lossy(), "")?;
        let scene = Scene {
            stage,
            manager,
            project: project(manager, "plans")?,
        };
        let prelude = workspace::root().join(PROJECTS).join("prelude.sh");
        fs::copy(prelude, manager.path("/run/prelude.sh")?)?;

        scene.run("killed_client")?;
        let old_version = scene.version()?;
        scene.run("ctrl_c")?;
        scene.run("fix_of_a_stuck_plan")?;
        scene.run("dry_run")?;
        scene.only_current_request_is_accepted(old_version)?;
        scene.run("stack_rm orchctl")?;
        scene.run("stack_rm docker")?;
        scene.up_outlasts(first)
    })
}

impl Scene<'_> {
    /// Runs a script with the functions of the project's `cases.sh`.
    fn run(&self, script: &str) -> Result<()> {
        let script =
            format!("COMPOSE='orchctl compose'; . /run/prelude.sh; . ./cases.sh; {script}");
        self.stage
            .typed(self.manager, &self.project, &script)
            .map(drop)
    }

    fn version(&self) -> Result<u64> {
        let stack = self
            .manager
            .api(Daemon::Orchd)
            .want("/orch/stacks/plans/record")?;
        stack["Version"]
            .as_u64()
            .context("the stack has no version")
    }

    fn only_current_request_is_accepted(&self, old_version: u64) -> Result<()> {
        let stop = |version: u64| {
            let request = r#"{"Operation": {"Stop": ["plans_other"]}}"#;
            let body = format!(r#"{{"Version": {version}, "Request": {request}}}"#);
            self.manager
                .api(Daemon::Orchd)
                .post("/orch/stacks/plans/plans", &body)
        };
        let version = self.version()?;
        let (status, body) = stop(old_version)?;
        ensure!(status == 409, "a stale request got {status}: {body}");
        // This also shows that the stale request has not changed the stack.
        let (status, body) = stop(version)?;
        ensure!(status < 300, "a current request got {status}: {body}");
        self.stage.running("plans_other", 0).map(drop)
    }

    fn up_outlasts(&self, first: Host) -> Result<()> {
        thread::scope(|scope| {
            let client = scope.spawn(|| self.run("VERSION=6 HELD=1 compose up -d"));
            self.run("runs db 6")?;
            ensure!(
                leader(self.stage, self.manager)? == first,
                "the leader has changed too early"
            );
            first.kill(Daemon::Orchd)?;
            wait::until("another leader", SOON, || {
                ensure!(leader(self.stage, self.manager)? != first, "there is none");
                Ok(())
            })?;
            self.run("runs app 4; runs db 6; release")?;
            client.join().ok().context("the client has panicked")?
        })?;
        self.run("runs app 6; plans_end")?;
        lab::start(first, Daemon::Orchd)
    }
}
