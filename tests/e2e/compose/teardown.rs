//! `down --all` and `stack prune` remove all that a branch has made, and nothing else.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::project;
use crate::support::harness::in_swarm;

const METRICS: &str = "127.0.0.1:9325";

/// A cluster with a token for branches.
pub struct Branches<'a> {
    stage: &'a Stage,
    project: Project,
    /// All that it had before the first branch.
    first: BTreeSet<String>,
}

#[test]
fn removed_branch_leaves_nothing_but_what_others_use() -> Result<()> {
    in_swarm(2, |stage| {
        let branches = Branches::set_up(stage)?;
        for case in ["lists_and_asks", "spares_what_others_use", "prunes_by_name"] {
            stage.holds(case, branches.run(case))?;
        }
        // These stay for some minutes, for the clients of the plans.
        branches.await_first_state(SOON, &["\"stacks\"", "\"stack_plans\""])
    })
}

impl<'a> Branches<'a> {
    pub fn set_up(stage: &'a Stage) -> Result<Self> {
        let manager = stage.host(1)?;
        manager.end(Daemon::Orchd, "TERM")?;
        lab::start_with(manager, &[format!("--metrics-addr={METRICS}")])?;
        wait::until("a leader", SOON, || stage.orchctl(manager, "node ls"))?;
        let mut branches = Self {
            stage,
            project: project(manager, "teardown")?,
            first: BTreeSet::new(),
        };
        branches.run("set_up")?;
        branches.first = branches.inventory()?;
        Ok(branches)
    }

    /// Runs a script with the functions of the project's `cases.sh`.
    pub fn run(&self, script: &str) -> Result<()> {
        let output = self
            .project
            .shell(&format!(". ./cases.sh; {script}"))?
            .output()?;
        ensure!(output.success(), "{script} failed: {}", output.shown());
        Ok(())
    }

    /// Waits until the cluster has what it had at first, apart from some kinds of stored objects.
    pub fn await_first_state(&self, timeout: Duration, except: &[&str]) -> Result<()> {
        let same = wait::until("the first state", timeout, || {
            let mut differences = &self.inventory()? ^ &self.first;
            differences.retain(|line| !except.iter().any(|kind| line.contains(kind)));
            ensure!(differences.is_empty(), "{differences:#?}");
            Ok(())
        });
        self.stage
            .holds("the store and the nodes have what they had at first", same)
    }

    /// The counts of the stored objects, and a line for each thing on a node.
    fn inventory(&self) -> Result<BTreeSet<String>> {
        let curl = self.stage.host(1)?.cmd("curl")?.words("--silent --fail");
        let metrics = curl.arg(format!("http://{METRICS}/metrics")).ok()?;
        let counts = metrics
            .lines()
            .filter(|line| line.starts_with("orchd_raft_objects"));
        let mut lines = BTreeSet::from_iter(counts.map(str::to_owned));
        ensure!(!lines.is_empty(), "the metrics count no objects");
        for host in self.stage.cluster.hosts() {
            let list = "export DOCKER_HOST=$ENGINE_HOST
                docker ps -a --format 'container {{.Names}}' &&
                docker volume ls --format 'volume {{.Name}}' &&
                docker network ls --format 'network {{.Name}}' &&
                docker image ls --format 'image {{.Repository}}:{{.Tag}} {{.ID}}'";
            let listed = lab::shell(*host, list).ok()?;
            lines.extend(
                listed
                    .lines()
                    .map(|line| format!("{}: {line}", host.name())),
            );
            let agent = host.state().join("orchd/agent");
            ensure!(agent.exists(), "{} is missing", agent.display());
            for directory in ["blobs", "failed-logs"] {
                for file in fs::read_dir(agent.join(directory)).into_iter().flatten() {
                    lines.insert(file?.path().display().to_string());
                }
            }
        }
        // Each node makes this image once, for all stacks.
        lines.retain(|line| !line.contains("image orchd.invalid/volume-holder"));
        Ok(lines)
    }
}
