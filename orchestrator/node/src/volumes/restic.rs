//! Runs restic, version 0.14 or newer.
//!
//! A snapshot has the tag `volume=NAME`, and the cluster as its host, so neither depends on a node.
//! It contains the directory `_data` and the files that describe it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use orch_core::ids::ClusterId;
use orch_core::objects::{Labels, Repository};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::time::{Instant, sleep};

use super::layout::{Description, MARKER};
use super::sandbox::{self, Sandbox, View};
use crate::options::Options;

/// restic is killed if it reads less than [`STALL_BYTES`] in this time. It retries requests for up
/// to 15 minutes by itself.
const STALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const STALL_BYTES: u64 = 1 << 20;
/// Time for the first contact with a repository.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long another node's lock is awaited. A lock of a dead process is stale after 30 minutes.
const LOCK_TIMEOUT: Duration = Duration::from_secs(35 * 60);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The exit code of a backup that could not read every file.
const INCOMPLETE: i32 = 3;

pub(super) struct Restic {
    options: Arc<Options>,
    repository: Repository,
    /// The bytes that the current backup has read.
    pub bytes_done: AtomicU64,
}

/// How restic has ended.
struct Exit {
    code: Option<i32>,
    /// Without the lines that report progress.
    output: String,
    messages: String,
}

/// A line of `backup --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Message {
    message_type: String,
    bytes_done: u64,
    snapshot_id: String,
}

/// An element of `snapshots --json`.
#[derive(Debug, Deserialize)]
pub(super) struct Snapshot {
    pub id: String,
    time: String,
}

impl Snapshot {
    pub(super) fn time(&self) -> jiff::Timestamp {
        self.time.parse().unwrap_or_default()
    }
}

impl Exit {
    fn success(self) -> Result<String> {
        let mut lines = self.messages.lines();
        let fatal = lines
            .find(|line| line.contains("Fatal:"))
            .unwrap_or(&self.messages);
        match self.code {
            Some(0) => Ok(self.output),
            _ => Err(anyhow!("restic has failed: {}", sandbox::summary(fatal))),
        }
    }

    /// Versions before 0.17 have no exit code for this.
    fn is_locked(&self) -> bool {
        self.code != Some(0) && self.messages.contains("repository is already locked")
    }
}

fn tag(volume: &str) -> String {
    format!("volume={volume}")
}

fn host(cluster: &ClusterId) -> String {
    format!("orchd-{cluster}")
}

impl Restic {
    /// Checks that the repository can be used, and creates it if it `may_create` that.
    pub(super) async fn open(
        options: &Arc<Options>,
        secret: &[u8],
        may_create: bool,
    ) -> Result<Self> {
        sandbox::require("restic")?;
        let restic = Self {
            options: Arc::clone(options),
            repository: Repository::parse(secret).map_err(|error| anyhow!(error))?,
            bytes_done: AtomicU64::new(0),
        };
        let opening = async {
            let exit = restic
                .attempt(&["cat", "config", "--no-lock"], None)
                .await?;
            let is_missing = exit.messages.contains("Is there a repository at");
            // restic refuses to initialize a repository that exists.
            match is_missing && may_create {
                true => restic.run(&["init"], None).await?.success(),
                false => exit.success(),
            }
        };
        let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await;
        opened.context("the repository does not respond")??;
        Ok(restic)
    }

    /// Saves a copy, and returns the snapshot's ID. Times prove nothing, so all files are read.
    pub(super) async fn back_up(
        &self,
        copy: &Path,
        cluster: &ClusterId,
        volume: &str,
    ) -> Result<String> {
        let (host, tag) = (host(cluster), tag(volume));
        let arguments = [
            "backup", "--json", "--force", "--host", &host, "--tag", &tag, ".",
        ];
        let exit = self
            .run(&arguments, Some(View::Read(copy.to_owned())))
            .await?;
        let messages = exit
            .output
            .lines()
            .filter_map(|of| serde_json::from_str(of).ok());
        let id = messages
            .map(|of: Message| of.snapshot_id)
            .find(|id| !id.is_empty());
        if let Some(id) = id.as_ref().filter(|_| exit.code == Some(INCOMPLETE)) {
            // A restore in another cluster could not tell it from a complete one.
            let left = match self.run(&["forget", id], None).await?.success() {
                Ok(_) => String::new(),
                Err(_) => format!(", and the incomplete snapshot {id} remains"),
            };
            bail!(
                "restic could not read every file{left}: {}",
                sandbox::summary(&exit.messages)
            );
        }
        exit.success()?;
        id.context("restic has named no snapshot")
    }

    /// Deletes this cluster's snapshots of a volume that no rule keeps.
    pub(super) async fn prune(
        &self,
        (cluster, volume): (&ClusterId, &str),
        keep: &BTreeMap<String, u32>,
    ) -> Result<()> {
        let (host, tag) = (host(cluster), tag(volume));
        let rules = keep
            .iter()
            .map(|(period, count)| format!("--keep-{period}={count}"));
        let rules = Vec::from_iter(rules);
        let fixed = [
            "forget",
            "--prune",
            "--group-by",
            "host",
            "--host",
            &host,
            "--tag",
            &tag,
        ];
        let arguments = Vec::from_iter(fixed.into_iter().chain(rules.iter().map(String::as_str)));
        // It does not wait for other backups: the next one prunes again.
        self.attempt(&["unlock"], None).await?;
        self.attempt(&arguments, None).await?.success().map(drop)
    }

    /// The snapshot of a volume whose ID begins with `id`, or else its newest one.
    pub(super) async fn find(&self, volume: &str, id: Option<&str>) -> Result<Snapshot> {
        let exit = self
            .run(&["snapshots", "--json", "--tag", &tag(volume)], None)
            .await?;
        let all: Option<Vec<Snapshot>> = serde_json::from_str(&exit.success()?)?;
        let matching = all.into_iter().flatten();
        let matching = matching.filter(|snapshot| snapshot.id.starts_with(id.unwrap_or_default()));
        let which = id.map(|id| format!(" {id}")).unwrap_or_default();
        let missing = || format!("the repository has no snapshot{which} of volume {volume}");
        matching.max_by_key(Snapshot::time).with_context(missing)
    }

    /// The labels that the volume of a snapshot had.
    pub(super) async fn labels(&self, snapshot: &Snapshot) -> Result<Labels> {
        let exit = self
            .run(&["dump", &snapshot.id, &format!("/{MARKER}")], None)
            .await?;
        Ok(serde_json::from_str::<Description>(&exit.success()?)?.labels)
    }

    pub(super) async fn restore(&self, snapshot: &Snapshot, copy: PathBuf) -> Result<()> {
        let help = self.attempt(&["restore", "--help"], None).await?.output;
        let mut arguments = vec!["restore", &snapshot.id, "--target", "."];
        arguments.extend(help.contains("--sparse").then_some("--sparse"));
        self.run(&arguments, Some(View::Write(copy)))
            .await?
            .success()
            .map(drop)
    }

    /// Runs restic once the repository is not locked.
    async fn run(&self, arguments: &[&str], view: Option<View>) -> Result<Exit> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        let mut delay = Duration::ZERO;
        loop {
            let exit = self.attempt(arguments, view.clone()).await?;
            if !exit.is_locked() || Instant::now() > deadline {
                return Ok(exit);
            }
            sleep(std::mem::replace(&mut delay, LOCK_RETRY_DELAY)).await;
            // It removes only stale locks.
            self.attempt(&["unlock"], None).await?;
        }
    }

    async fn attempt(&self, arguments: &[&str], view: Option<View>) -> Result<Exit> {
        let sandbox = Sandbox::open(&self.options, view);
        let mut command = sandbox.command("restic");
        command.args(arguments).stdout(Stdio::piped());
        // ssh finds its keys there.
        command.env("HOME", "/root").env("RESTIC_PROGRESS_FPS", "1");
        let cache = std::path::absolute(self.options.state_dir.join("agent/restic"))?;
        command
            .env("RESTIC_CACHE_DIR", cache)
            .envs(self.repository.variables());
        let mut program = sandbox
            .spawn(command, Vec::new())
            .await
            .context("cannot run restic")?;
        let (child, mut output) = (&mut program.child, String::new());
        let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        let reading = async {
            while let Ok(Some(line)) = lines.next_line().await {
                let message: Message = serde_json::from_str(&line).unwrap_or_default();
                match message.message_type.as_str() {
                    "status" => self.bytes_done.store(message.bytes_done, Ordering::Relaxed),
                    _ => output.extend([&line, "\n"]),
                }
            }
        };
        let (messages, stalled) = (sandbox::messages(child.stderr.take()), stall(child.id()));
        let (status, messages, ()) = tokio::select! {
            ended = async { tokio::join!(child.wait(), messages, reading) } => ended,
            () = stalled => bail!("restic has made no progress: check the repository's server"),
        };
        Ok(Exit {
            code: status?.code(),
            output,
            messages,
        })
    }
}

/// Returns when a process has all but stopped reading from files and sockets.
async fn stall(pid: Option<u32>) {
    let mut last = 0;
    loop {
        sleep(STALL_TIMEOUT).await;
        let counters = tokio::fs::read_to_string(format!("/proc/{}/io", pid.unwrap_or(0))).await;
        let counters = counters.unwrap_or_default();
        let read = counters
            .lines()
            .find_map(|of| of.strip_prefix("rchar: ")?.parse::<u64>().ok());
        if read.is_some_and(|read| read < std::mem::replace(&mut last, read) + STALL_BYTES) {
            return;
        }
    }
}
