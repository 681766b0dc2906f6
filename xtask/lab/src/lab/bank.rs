//! The Compose project `bank`: PostgreSQL with pgbench's tables, on a file system of its own.

use anyhow::{Context, Result};
use xtask_base::wait::secs;

use super::host::{Daemon, Host};
use super::projects::{POSTGRES, Project};

/// The deployed project.
#[derive(Debug)]
pub struct Bank {
    project: Project,
    worker: Host,
    /// The directory of the worker's volumes.
    volumes: String,
}

impl Bank {
    /// Gives the only worker's volumes a disk of 8 GB, and deploys the project there. Each unit of
    /// `scale` is about 15 MB.
    pub fn deploy(manager: Host, worker: Host, file_system: &str, scale: u32) -> Result<Self> {
        let info = worker.api(Daemon::Engine).want("/info")?;
        let root = info["DockerRootDir"]
            .as_str()
            .context("the engine has no directory")?;
        let bank = Self {
            project: Project::copy(manager, "tests/e2e/heavy/bank")?,
            worker,
            volumes: format!("{root}/volumes"),
        };
        bank.beside_volumes(&format!(
            "truncate -s 8G ../disk; mkfs.{file_system} -q ../disk; mount -o loop ../disk $PWD"
        ))?;
        [manager, worker]
            .into_iter()
            .try_for_each(|host| POSTGRES.import_into(host))?;
        // Without a name in the cluster, each new project would ask a registry, and export it.
        bank.run("orchctl image push postgres; orchctl compose up --wait")?;
        bank.pgbench(&format!("-i -s {scale}"))?;
        Ok(bank)
    }

    /// Runs a script in the project's directory, and returns its output.
    pub fn run(&self, script: &str) -> Result<String> {
        self.project.shell(script)?.ok()
    }

    /// Runs pgbench against the project.
    pub fn pgbench(&self, options: &str) -> Result<String> {
        self.run(&format!(
            "pgbench -h {} -U postgres {options} postgres",
            self.worker.address()
        ))
    }

    /// Runs a script in the directory of the worker's volumes.
    pub fn beside_volumes(&self, script: &str) -> Result<String> {
        let script = format!("cd {}; {script}", self.volumes);
        self.worker
            .cmd("sh")?
            .args(["-ec", &script])
            .limit(secs(300))
            .ok()
    }
}
