//! One run of restic.

use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use orch_core::objects::Repository;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{ChildStderr, ChildStdout};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Tree;
use super::contents::{self, Contents};
use super::output::{self, Errors, Exit, Stop};
use super::retries::Retries;
use crate::options::Options;
use crate::volumes::sandbox::{Program, Sandbox, View};

/// Time that restic has to remove its lock, between SIGINT and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// When orchd stops waiting for restic.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// How long one request may keep failing.
    pub retry: Duration,
    /// How long restic may take to read `stall_bytes` from files and sockets.
    pub stall: Duration,
    /// See `stall`.
    pub stall_bytes: u64,
    /// How long it may run.
    pub total: Duration,
}

impl Timeouts {
    /// For commands that are cheap to repeat, and for which a user may be waiting.
    pub const QUERY: Self = Self {
        retry: Duration::from_secs(10),
        stall: Duration::from_secs(45),
        stall_bytes: 1 << 10,
        total: Duration::from_secs(10 * 60),
    };
    /// For commands that would lose hours of work.
    pub(super) const TRANSFER: Self = Self {
        retry: Duration::from_secs(15 * 60),
        stall: Duration::from_secs(20 * 60),
        stall_bytes: 1 << 20,
        total: Duration::MAX,
    };
}

/// What restic is doing.
#[derive(Default)]
pub(super) struct Progress {
    pub bytes: AtomicU64,
    pub awaited_lock: watch::Sender<Option<String>>,
    pub failed_request: watch::Sender<Option<(Instant, String)>>,
}

/// What restic writes to its standard output. Only text is kept; the others are counted.
#[derive(Debug, Clone, Copy)]
pub(super) enum Format {
    Text,
    Nodes,
    Tar,
    Zip,
}

/// A command line, and the files that it works on.
pub(super) struct Run<'a> {
    arguments: &'a [&'a str],
    timeouts: Timeouts,
    format: Format,
    tree: Option<Tree>,
    view: Option<View>,
}

impl<'a> Run<'a> {
    pub(super) fn new(arguments: &'a [&'a str], timeouts: Timeouts) -> Self {
        Self {
            arguments,
            timeouts,
            format: Format::Text,
            tree: None,
            view: None,
        }
    }

    pub(super) fn printing(self, format: Format) -> Self {
        Self { format, ..self }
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

    pub(super) async fn run(
        &self,
        options: &Options,
        repository: &Repository,
        progress: &Progress,
    ) -> Result<Exit> {
        let mut program = self.spawn(options, repository).await?;
        let child = &mut program.child;
        let pipes = child.stdout.take().zip(child.stderr.take());
        let (stdout, stderr) = pipes.context("cannot read restic's output")?;
        let (mut output, mut errors) = (String::new(), Errors::default());
        let stalled = self.stall(child.id().unwrap_or(0), progress);
        let running = async {
            tokio::try_join!(
                async { Ok(child.wait().await) },
                async { Ok(self.read_output(stdout, &mut output, progress).await) },
                self.read_errors(stderr, &mut errors, progress),
            )
        };
        let ended = tokio::select! {
            ended = running => ended,
            () = stalled => Err(Stop::Stalled(self.timeouts.stall)),
            () = sleep(self.timeouts.total) => Err(Stop::TimedOut(self.timeouts.total)),
        };
        let (code, contents, stop) = match ended {
            Ok((status, contents, ())) => (status?.code(), contents, None),
            Err(stop) => (None, Contents::default(), Some(stop)),
        };
        // The next command must not meet one that still writes.
        if stop.is_some() && (self.tree.is_some() || !self.arguments.contains(&"--no-lock")) {
            program.stop(GRACE_PERIOD * 2).await;
        }
        progress.failed_request.send_replace(None);
        if let Some(Tree::Volume(copy)) = self.tree.clone() {
            let checking = tokio::task::spawn_blocking(move || errors.check_against(&copy));
            errors = checking.await?;
        }
        Ok(Exit {
            code,
            stop,
            output,
            contents,
            errors,
        })
    }

    async fn spawn(&self, options: &Options, repository: &Repository) -> Result<Program> {
        // restic takes a lock for stale if it has this host name, and no process here has its ID.
        // It finds that out with SIGHUP.
        let sandbox = Sandbox::open(options, self.view.clone())
            .with_grace_period(GRACE_PERIOD)
            .with_host_name(crate::host::name_of_processes());
        let mut command = sandbox.command("restic");
        let cache = std::path::absolute(options.state_dir.join("agent/restic"))?;
        command
            .args(self.arguments)
            .stdout(Stdio::piped())
            .env("RESTIC_CACHE_DIR", cache)
            .envs(repository.variables())
            // Since 0.17, it hides the snapshots with other host names, which orchd's have.
            .env_remove("RESTIC_HOST")
            // ssh finds its keys there.
            .env("HOME", "/root")
            // `--time` has no zone.
            .env("TZ", "UTC")
            .env("RESTIC_PROGRESS_FPS", "1");
        if let Some(Tree::Directory(directory)) = &self.tree {
            command.current_dir(directory);
        }
        let spawned = sandbox.spawn(command, Vec::new()).await;
        spawned.context("cannot run restic")
    }

    async fn read_output(
        &self,
        stdout: ChildStdout,
        text: &mut String,
        progress: &Progress,
    ) -> Contents {
        let mut stream = BufReader::with_capacity(64 << 10, stdout);
        let counted = match self.format {
            Format::Nodes => contents::count_nodes(&mut stream).await,
            Format::Tar => contents::count_tar(&mut stream, &progress.bytes).await,
            Format::Zip => contents::count_zip(&mut stream, &progress.bytes).await,
            Format::Text => {
                read_text(&mut stream, text, progress).await;
                Ok(Contents::default())
            }
        };
        // restic would wait for a reader. Output that cannot be read counts as empty.
        drop(tokio::io::copy_buf(&mut stream, &mut tokio::io::sink()).await);
        counted.unwrap_or_default()
    }

    async fn read_errors(
        &self,
        stderr: ChildStderr,
        errors: &mut Errors,
        progress: &Progress,
    ) -> Result<(), Stop> {
        let (mut lines, mut retries) = (BufReader::new(stderr).split(b'\n'), Retries::default());
        while let Ok(Some(line)) = lines.next_segment().await {
            if let Some(failed) = errors.add(&String::from_utf8_lossy(&line)) {
                let now = Instant::now();
                let shown = Some((now, failed.to_string()));
                progress.failed_request.send_replace(shown);
                if retries.record(failed.request, now) >= self.timeouts.retry {
                    return Err(Stop::Retrying);
                }
            }
        }
        Ok(())
    }

    /// Returns when restic has all but stopped reading from files and sockets.
    async fn stall(&self, pid: u32, progress: &Progress) {
        let (mut last, mut since) = (0, Instant::now());
        loop {
            sleep(STALL_CHECK_INTERVAL).await;
            let Some(read) = bytes_read(pid).await else {
                continue;
            };
            // restic dumps the holes of a sparse file without reading anything.
            let done = read + progress.bytes.load(Ordering::Relaxed);
            if done.abs_diff(last) >= self.timeouts.stall_bytes {
                (last, since) = (done, Instant::now());
            } else if since.elapsed() >= self.timeouts.stall {
                return;
            }
        }
    }
}

async fn read_text(stream: &mut BufReader<ChildStdout>, text: &mut String, progress: &Progress) {
    let mut lines = stream.split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        if let Some(bytes) = output::progress(&line) {
            progress.bytes.store(bytes, Ordering::Relaxed);
            progress.awaited_lock.send_replace(None);
        } else {
            text.extend([&*line, "\n"]);
        }
    }
}

async fn bytes_read(pid: u32) -> Option<u64> {
    let counters = tokio::fs::read_to_string(format!("/proc/{pid}/io")).await;
    let counters = counters.ok()?;
    let mut lines = counters.lines();
    lines.find_map(|line| line.strip_prefix("rchar: ")?.parse().ok())
}
