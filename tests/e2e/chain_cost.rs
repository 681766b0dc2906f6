//! Measures what a chain of dependencies costs the leader.

use anyhow::{Context, Result};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Daemon, Options};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

#[test]
fn chain_is_measured() -> Result<()> {
    in_lab_with(Options::swarm(1), &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        let project = Project::copy(manager, "tests/e2e/compose/projects/lasting")?;
        let pid = manager.pid(Daemon::Orchd).context("no daemon")?;
        let ticks = || -> Result<u64> {
            let stat = std::fs::read_to_string(manager.path(&format!("/proc/{pid}/stat"))?)?;
            let fields = Vec::from_iter(stat.split(' '));
            Ok(fields[13].parse::<u64>()? + fields[14].parse::<u64>()?)
        };
        let run = |script: &str| project.shell(script)?.ok();
        let mut results = String::new();
        for count in [100, 300] {
            let keys = "image: 'busybox:1.35', init: true, command: sleep 1d, network_mode: none";
            run(&format!(
                "{{ echo services:; echo \"  s0: {{{keys}, scale: 0}}\"; for i in $(seq 1 {last}); do
                 echo \"  s$i: {{{keys}, scale: $((i / {last})), depends_on: [s$((i - 1))]}}\"
                 done; }} >compose.yaml
                 orchctl compose -p c{count} up -d --sleep-after 1h
                 orchctl compose -p c{count} stop",
                last = count - 1
            ))?;
            for command in [
                "compose -p NAME start",
                "stack sleep NAME",
                "stack wake NAME",
                "compose -p NAME down",
            ] {
                let before = ticks()?;
                run(&format!("orchctl {command}").replace("NAME", &format!("c{count}")))?;
                results += &format!("{count} {command}: {}0 ms\n", ticks()? - before);
            }
        }
        std::fs::write(
            xtask_base::workspace::root().join("target/chain.txt"),
            &results,
        )?;
        stage.holds(&results, Ok(()))
    })
}
