//! Docker's SDK for Python manages a cluster of orchd.

use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::Daemon;
use orch_lab::story::stage::Stage;
use xtask_base::cmd::Cmd;

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/sdk.py");

pub fn dockers_python_sdk_manages_the_cluster(stage: &Stage) -> Result<()> {
    let socket = stage.host(1)?.socket(Daemon::Orchd);
    let address = format!("unix://{}", socket.display());
    let python = Cmd::new("/usr/bin/python3").arg(PROGRAM).arg(address);
    let output = python.limit(Duration::from_secs(120)).output()?;
    ensure!(output.success(), "{}", output.shown());
    Ok(())
}
