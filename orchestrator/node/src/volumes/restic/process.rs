//! One run of restic.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use orch_core::objects::Repository;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::time::sleep;

use super::Tree;
use super::output::{self, Errors, Exit};
use crate::options::Options;
use crate::volumes::sandbox::{Sandbox, View};

/// restic is stopped if it reads less than [`STALL_BYTES`] in this time. It retries requests for up
/// to 15 minutes by itself.
const STALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const STALL_BYTES: u64 = 1 << 20;
/// Time that restic has to remove its lock, between SIGINT and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// A command line, and the files that it works on.
pub(super) struct Run<'a> {
    arguments: &'a [&'a str],
    tree: Option<Tree>,
    view: Option<View>,
}

impl<'a> Run<'a> {
    pub(super) fn new(arguments: &'a [&'a str]) -> Self {
        Self {
            arguments,
            tree: None,
            view: None,
        }
    }

    /// Makes a tree the working directory. A volume's copy is shown as `view` says.
    pub(super) fn within(self, tree: Tree, view: fn(std::path::PathBuf) -> View) -> Self {
        let view = match &tree {
            Tree::Directory(_) => None,
            Tree::Volume(copy) => Some(view(copy.clone())),
        };
        Self {
            tree: Some(tree),
            view,
            ..self
        }
    }

    /// `on_progress` is called with the bytes that a backup has read.
    pub(super) async fn run(
        &self,
        options: &Options,
        repository: &Repository,
        on_progress: impl Fn(u64),
    ) -> Result<Exit> {
        let sandbox = Sandbox::open(options, self.view.clone()).with_grace_period(GRACE_PERIOD);
        let mut command = sandbox.command("restic");
        let cache = std::path::absolute(options.state_dir.join("agent/restic"))?;
        command
            .args(self.arguments)
            .stdout(Stdio::piped())
            // ssh finds its keys there.
            .env("HOME", "/root")
            // `--time` has no zone.
            .env("TZ", "UTC")
            .env("RESTIC_PROGRESS_FPS", "1")
            .env("RESTIC_CACHE_DIR", cache)
            .envs(repository.variables());
        if let Some(Tree::Directory(directory)) = &self.tree {
            command.current_dir(directory);
        }
        let spawned = sandbox.spawn(command, Vec::new()).await;
        let mut program = spawned.context("cannot run restic")?;
        let child = &mut program.child;
        let (mut text, mut errors) = (String::new(), Errors::default());
        let reading = for_each_line(child.stdout.take(), |line| match output::progress(line) {
            Some(bytes) => on_progress(bytes),
            None => text.extend([line, "\n"]),
        });
        let collecting = for_each_line(child.stderr.take(), |line| errors.add(line));
        let stalled = stall(child.id());
        let (status, (), ()) = tokio::select! {
            ended = async { tokio::join!(child.wait(), reading, collecting) } => ended,
            () = stalled => bail!("restic has made no progress: check the repository's server"),
        };
        if let Some(Tree::Volume(copy)) = self.tree.clone() {
            let checking = tokio::task::spawn_blocking(move || errors.check_against(&copy));
            errors = checking.await?;
        }
        Ok(Exit {
            code: status?.code(),
            output: text,
            errors,
        })
    }
}

/// An error ends the lines, and the exit code tells the rest.
async fn for_each_line(stream: Option<impl AsyncRead + Unpin>, mut handle: impl FnMut(&str)) {
    let Some(stream) = stream else {
        return;
    };
    let mut lines = BufReader::new(stream).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        handle(&String::from_utf8_lossy(&line));
    }
}

/// Returns when the child of a process has all but stopped reading from files and sockets.
async fn stall(supervisor: Option<u32>) {
    let mut last = 0;
    loop {
        sleep(STALL_TIMEOUT).await;
        if let Some(read) = bytes_read(supervisor.unwrap_or(0)).await {
            if read < last + STALL_BYTES {
                return;
            }
            last = read;
        }
    }
}

async fn bytes_read(supervisor: u32) -> Option<u64> {
    let read = async |path: String| tokio::fs::read_to_string(path).await.ok();
    let child = read(format!("/proc/{supervisor}/task/{supervisor}/children")).await?;
    let counters = read(format!("/proc/{}/io", child.trim())).await?;
    let mut lines = counters.lines();
    lines.find_map(|line| line.strip_prefix("rchar: ")?.parse().ok())
}
