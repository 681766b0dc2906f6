//! Tracked volumes with the real rsync and restic. The kill matrix and S3 are in `heavy`.

mod automatic;
mod backups;
mod captures;
mod failed_nodes;
mod guards;
mod hooks;
pub mod moves;
mod pauses;
mod records;
mod rehearsal;
mod verification;
mod writers;

use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage, contains};
use serde_json::Value;
use xtask_base::wait::{self, secs};

/// Lists what must survive a move or a restore, in a volume's directory.
const LISTING: &str = "export LC_ALL=C
    find . -printf '%p %y %m %U:%G %n %l\\n' | sort | cat -v
    find . -type f -printf '%p %s %T@\\n' -exec md5sum {} + | sort | cat -v
    find . -print0 | sort -z | xargs -0 getfattr -h -d -m - -e hex | cat -v";

/// Fills a volume with what a careless copy loses.
const ODD_FILES: &str =
    "mkdir -p a/b; echo one >a/b/file; ln a/b/file link; ln -s /etc/passwd outside
    echo x >\"$(printf 'caf\\351 -\\nx')\"; mkfifo pipe; truncate -s 100M sparse; echo end >>sparse
    head -c 3M /dev/urandom >large; ln large twin; chown -R 70:71 .; chmod 4750 link; chmod 700 .
    setfattr -n user.note -v kept a; setfacl -m u:72:r large
    setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 sparse";

/// Types commands for a manager.
pub struct Operator<'a> {
    pub stage: &'a Stage,
    pub manager: Host,
}

impl Operator<'_> {
    /// Runs a shell script that must succeed, and returns both of its outputs.
    pub fn run(&self, script: &str) -> Result<String> {
        self.run_within(script, secs(50))
    }

    /// Like [`Self::run`], for a script that waits for something slow.
    pub fn run_within(&self, script: &str, limit: Duration) -> Result<String> {
        let shell = lab::shell(self.manager, &format!("set -e; {script}"));
        let output = shell.limit(limit).output()?;
        println!("$ {script}\n{}", output.shown());
        ensure!(output.success(), "`{script}` failed: {}", output.shown());
        Ok(output.shown())
    }

    pub fn says(&self, script: &str, wanted: &[&str]) -> Result<()> {
        contains(&self.run(script)?, wanted)
    }

    /// Waits until a script, which only reads, prints all of `wanted`.
    pub fn will_say(&self, script: &str, wanted: &[&str]) -> Result<()> {
        let said = || contains(&lab::shell(self.manager, script).output()?.shown(), wanted);
        self.stage.holds(
            &format!("`{script}` says {wanted:?}"),
            wait::until("it", SOON, said),
        )
    }

    pub fn volume(&self, name: &str) -> Result<Value> {
        self.manager
            .api(Daemon::Orchd)
            .want(&format!("/orch/volumes/{name}"))
    }

    /// The host with the current copy of a volume, once that is usable and idle.
    pub fn owner(&self, name: &str) -> Result<Host> {
        wait::until("the volume to be idle", secs(120), || {
            let volume = self.volume(name)?;
            ensure!(
                volume["Operation"].is_null() && volume["Problem"] == "",
                "{volume}"
            );
            let is_measured = !volume["Copies"][0]["Size"].is_null();
            ensure!(is_measured && volume["Installing"] == false, "{volume}");
            lab::host::find(volume["Copies"][0]["Node"].as_str().unwrap_or_default())
        })
    }

    /// Deletes tracked volumes behind orchd's back, once no task has them. orchd is stopped
    /// meanwhile, because it would replace the container that holds them.
    pub fn destroy(&self, host: Host, volumes: &str) -> Result<()> {
        let docker = format!("docker -H unix://{}", host.socket(Daemon::Engine).display());
        let tasks = format!(
            "for name in {volumes}; do
                {docker} ps -q -f volume=$name -f label=com.docker.swarm.task.id
            done"
        );
        self.will_say(&format!("echo \"left: [$({tasks})]\""), &["left: []"])?;
        host.signal(Daemon::Orchd, "STOP")?;
        let removed = volumes.split(' ').try_for_each(|name| {
            let script = format!(
                "{docker} ps -aq -f volume={name} | xargs -r {docker} rm -f
                {docker} volume rm {name}"
            );
            // It fails while the engine is still removing a task's container for orchd.
            wait::until("the volume's removal", SOON, || self.run(&script)).map(drop)
        });
        host.signal(Daemon::Orchd, "CONT")?;
        removed
    }

    /// Creates the secret `offsite`, as an editor on Windows saves it.
    pub fn add_repository(&self, repository: &str, more: &str) -> Result<()> {
        let lines =
            format!("RESTIC_REPOSITORY={repository}\\r\\nRESTIC_PASSWORD=secret\\r\\n{more}");
        let script = format!("printf '\\357\\273\\277{lines}' | orchctl secret create offsite -");
        self.run(&script).map(drop)
    }
}
