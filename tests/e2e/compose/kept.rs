//! Data stays through other checkouts, edits and `down`.

use anyhow::{Result, ensure};
use orch_lab::lab::Options;

use super::project;
use crate::support::harness::in_lab;

#[test]
fn data_outlasts_other_checkouts_edits_and_down() -> Result<()> {
    in_lab(Options::swarm(3), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "kept")?;
        let failures = [
            "checkouts",
            "deployer",
            "apart",
            "anonymous",
            "habit",
            "proxy",
            "tool",
        ]
        .map(|case| {
            let script = format!(". ./cases.sh; mkdir {case}; cd {case}; {case} </dev/null");
            stage
                .typed(host, &project, &script)
                .err()
                .map(|error| error.to_string())
        });
        let failures = Vec::from_iter(failures.into_iter().flatten());
        ensure!(failures.is_empty(), failures.join("\n"));
        Ok(())
    })
}
