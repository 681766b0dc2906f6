//! The end of a copy that receives: brings a partial copy of a volume up to date, pass by pass.
//!
//! rsync compares the whole tree by size and time. The files that the source suspects of other
//! changes are handled before that: small ones are backdated, and large ones are updated in place.
//! Whatever a later pass has written is then compared with the source by content.

mod local;
mod verify;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use http::Request as HttpRequest;
use http::header::{CONNECTION, UPGRADE};
use hyper_util::rt::TokioIo;
use orch_core::base::ids::CopyId;
use orch_core::objects::disk::StagingSource;
use orch_core::tasks::agent::volume::Marker;
use serde::de::DeserializeOwned;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::time::{Instant, timeout};
use tokio_util::io::InspectReader;

use super::protocol::{
    self, Action, BUFFER, Mode, OPERATIONS_PATH, RECEIVER, Request, Stream, Survey,
    UPGRADE_PROTOCOL,
};
use super::source::socket_pair;
use super::unverified::Unverified;
use super::{digest, suspects};
use crate::bulk;
use crate::volumes::admit::HAS_OPTIONS;
use crate::volumes::backups::captures::Inherited;
use crate::volumes::layout::DATA;
use crate::volumes::programs::RSYNC;
use crate::volumes::remap::RootIds;
use crate::volumes::sandbox::{self, Sandbox, VOLUME, View};
use crate::volumes::scan::Usage;
use crate::volumes::worker::guard_disk;
use crate::volumes::{Layout, Volumes, on_disk};

/// Beyond these, a final pass that compares everything is worse than an abort.
const SMALL_VOLUME_BYTES: u64 = 256 << 20;
const SMALL_VOLUME_FILES: u64 = 20_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a pass is retried without progress. It outlasts an election or a restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The same while the tasks are stopped.
const FINAL_RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// Also lets the processes of a killed rsync end before the next one writes.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// An attempt that receives this many bytes has made progress.
const PROGRESS_BYTES: u64 = 32 << 20;

/// Why a pass has failed.
enum Fault {
    /// Another attempt may succeed.
    Transient(anyhow::Error),
    Fatal(anyhow::Error),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::Transient(error.into())
    }
}

impl From<anyhow::Error> for Fault {
    fn from(error: anyhow::Error) -> Self {
        Self::Fatal(error)
    }
}

/// Copies one volume for one operation.
pub(crate) struct Copier {
    volumes: Volumes,
    operation: CopyId,
    name: String,
    /// Whether this node is the source too.
    is_local: bool,
    /// Set if the copy began as the capture of an earlier backup.
    inherited: Option<Inherited>,
    layout: Layout,
    pub usage: Usage,
    /// The scan before the last complete pass.
    since: Option<u64>,
    /// The scan for the first pass.
    first: Option<Survey>,
    unverified: Unverified,
    /// Counts the bytes of all passes.
    received: Arc<AtomicU64>,
}

/// Opens the streams of a copy.
struct Line<'a>(&'a Volumes, &'a CopyId, bool);

impl Line<'_> {
    async fn request<T: DeserializeOwned>(
        &self,
        volume: &str,
        action: Action,
    ) -> Result<(T, Box<dyn Stream>), Fault> {
        let (mut stream, volume) = (self.connect().await?, volume.to_owned());
        let request = Request {
            volume,
            action,
            verifies: true,
        };
        protocol::write(&mut stream, &request).await?;
        let response: Result<T, String> = protocol::read(&mut stream).await?;
        Ok((response.map_err(|error| anyhow!(error))?, stream))
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let &Self(volumes, id, is_local) = self;
        if is_local {
            let (own, other) = tokio::io::duplex(BUFFER);
            let (source, id) = (volumes.clone(), id.clone());
            tokio::spawn(async move { source.serve(&id, other).await });
            return Ok(Box::new(own));
        }
        let mut error = io::Error::other("no manager is known");
        for manager in bulk::managers(&volumes.assignment()) {
            let request = HttpRequest::post(format!("{OPERATIONS_PATH}/{id}"));
            let request = request
                .header(CONNECTION, "upgrade")
                .header(UPGRADE, UPGRADE_PROTOCOL);
            let upgrading = async {
                let response = bulk::send(&volumes.client, manager, request).await?;
                hyper::upgrade::on(response).await.map_err(io::Error::other)
            };
            match timeout(CONNECT_TIMEOUT, upgrading)
                .await
                .map_err(io::Error::from)
                .flatten()
            {
                Ok(stream) => return Ok(Box::new(TokioIo::new(stream))),
                Err(cause) => error = cause,
            }
        }
        Err(error)
    }
}

/// Repeats attempts for as long as they make progress, and for `limit` after that.
struct Retries<'a> {
    limit: Duration,
    received: &'a AtomicU64,
    mark: u64,
    deadline: Option<Instant>,
}

impl<'a> Retries<'a> {
    fn new(limit: Duration, received: &'a AtomicU64) -> Self {
        let (mark, deadline) = (received.load(Ordering::Relaxed), None);
        Self {
            limit,
            received,
            mark,
            deadline,
        }
    }

    /// Waits for the next attempt, or returns the error.
    async fn after(&mut self, fault: Fault) -> Result<()> {
        let error = match fault {
            Fault::Fatal(error) => return Err(error),
            Fault::Transient(error) => error,
        };
        let received = self.received.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.mark, received) + PROGRESS_BYTES < received {
            self.deadline = None;
        }
        if Instant::now() > *self.deadline.get_or_insert(Instant::now() + self.limit) {
            return Err(error);
        }
        tracing::info!(
            error = format!("{error:#}"),
            "a copy was interrupted, and is retried"
        );
        tokio::time::sleep(RETRY_DELAY).await;
        Ok(())
    }
}

impl Copier {
    /// Asks the source about a volume, and prepares this node for it.
    pub(crate) async fn open(
        volumes: &Volumes,
        (operation, name): (&CopyId, &str),
        is_local: bool,
        received: &Arc<AtomicU64>,
    ) -> Result<Self> {
        sandbox::require("rsync")?;
        let inherited = match is_local {
            true => volumes.inherit_capture(operation, name).await?,
            false => None,
        };
        let since = inherited.as_ref().map(|capture| capture.since);
        let mut retries = Retries::new(RETRY_TIMEOUT, received);
        let survey: Survey = loop {
            let scan = Action::Scan {
                since,
                is_final: false,
            };
            match Line(volumes, operation, is_local).request(name, scan).await {
                Ok((survey, _)) => break survey,
                Err(fault) => retries.after(fault).await?,
            }
        };
        let record = volumes.assignment().volumes.get(name).cloned();
        let source = record.map(|record| record.staging_source());
        let making = volumes.make_room(name, &survey.labels, operation, source.unwrap_or_default());
        let layout = making.await?;
        let directory = layout.root().to_owned();
        let own_ids = on_disk(move || RootIds::of_volume(&directory)).await?;
        ensure!(
            survey.root_ids == own_ids,
            "the two engines differ in their option userns-remap"
        );
        Ok(Self {
            volumes: volumes.clone(),
            operation: operation.clone(),
            name: name.to_owned(),
            is_local,
            layout,
            usage: survey.usage,
            since,
            inherited,
            first: Some(survey),
            unverified: Unverified::default(),
            received: Arc::clone(received),
        })
    }

    /// Fails unless the rest of all these volumes fits.
    pub(crate) async fn check_space(copiers: &[Self]) -> Result<()> {
        let Some(first) = copiers.first() else {
            return Ok(());
        };
        let usages = copiers
            .iter()
            .map(|of| (of.usage, of.layout.partial(&of.operation)));
        let usages = Vec::from_iter(usages);
        let measuring = on_disk(move || {
            let missing = usages.iter().map(|(usage, partial)| {
                usage
                    .bytes
                    .saturating_sub(crate::volumes::disk_usage(partial, None).unwrap_or(0))
            });
            Ok(missing.sum())
        });
        let bytes = measuring.await?;
        first.volumes.ensure_space(&first.layout, bytes).await
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// After a final pass, the copy equals the volume. Other passes run while tasks write.
    pub(crate) async fn pass(&mut self, is_final: bool) -> Result<()> {
        let limit = if is_final {
            FINAL_RETRY_TIMEOUT
        } else {
            RETRY_TIMEOUT
        };
        let received = Arc::clone(&self.received);
        let mut retries = Retries::new(limit, &received);
        loop {
            let root = self.layout.root().to_owned();
            let result = tokio::select! {
                result = self.attempt(is_final) => result,
                error = guard_disk(root) => Err(Fault::Fatal(error.into())),
            };
            match result {
                Ok(()) => return Ok(()),
                Err(fault) => retries.after(fault).await?,
            }
        }
    }

    async fn attempt(&mut self, is_final: bool) -> Result<(), Fault> {
        let survey = match self.first.take().filter(|_| !is_final) {
            Some(first) => first,
            None => {
                self.request(Action::Scan {
                    since: self.since,
                    is_final,
                })
                .await?
                .0
            }
        };
        self.usage = survey.usage;
        // A file that rsync skips in an empty copy is missing, so the next pass notices it.
        let data = self.layout.partial(&self.operation).join(DATA);
        let is_fresh = !tokio::fs::try_exists(&data).await?;
        let knows_changes = survey.suspects.is_some() || (is_fresh && survey.is_incremental);
        let is_complete = match self.is_local && knows_changes {
            true => self.transfer_locally(&survey, is_final).await?,
            false => self.transfer(&survey, is_final).await?,
        };
        // Without change times, the final pass writes all files again.
        let is_worth_verifying = is_final || (survey.is_incremental && !is_fresh);
        let mut damaged = None;
        if is_worth_verifying {
            if survey.suspects.is_none() {
                let files = on_disk(move || digest::all_files(&data)).await?;
                self.unverified.add(files);
            }
            damaged = self.verify((!is_final).then_some(survey.token)).await?;
        }
        if is_final {
            self.request::<()>(Action::Verify(survey.fingerprint))
                .await?;
            if let Some(path) = damaged {
                return Err(Fault::Fatal(anyhow!(
                    "the copy of file {} differs from the source even after it was sent again: \
                     check rsync and the disks on both nodes",
                    digest::shown(&path)
                )));
            }
        } else if is_complete || is_fresh {
            self.since = Some(survey.token);
        }
        Ok(())
    }

    /// Returns false if rsync has skipped files because tasks were changing them.
    async fn transfer(&mut self, survey: &Survey, is_final: bool) -> Result<bool, Fault> {
        let Some(paths) = survey.suspects.clone() else {
            let is_small =
                self.usage.bytes <= SMALL_VOLUME_BYTES && self.usage.files <= SMALL_VOLUME_FILES;
            if is_final && survey.is_incremental && !is_small {
                return Err(anyhow!("the final pass would have to compare all files").into());
            }
            return self.receive(Mode::Everything, Vec::new(), is_final).await;
        };
        self.unverified.add(paths.iter().map(|path| path.0.clone()));
        let copy = self.layout.partial(&self.operation);
        let list = on_disk(move || suspects::prepare(&copy, &paths)).await?;
        let listed = list.is_empty() || self.receive(Mode::Listed, list, is_final).await?;
        Ok(self.receive(Mode::Tree, Vec::new(), is_final).await? && listed)
    }

    async fn request<T: DeserializeOwned>(
        &self,
        action: Action,
    ) -> Result<(T, Box<dyn Stream>), Fault> {
        let line = Line(&self.volumes, &self.operation, self.is_local);
        line.request(&self.name, action).await
    }

    /// Runs rsync. Returns false if it has skipped files because tasks were changing them.
    async fn receive(&self, mode: Mode, list: Vec<u8>, is_final: bool) -> Result<bool, Fault> {
        let version = RSYNC.installed(&self.volumes.options).await.ok();
        let ((), stream) = self.request(Action::Send(mode)).await?;
        let view = View::Write(self.layout.partial(&self.operation));
        let sandbox = Sandbox::isolated(&self.volumes.options, view);
        let ((mut own, other), mut command) = (socket_pair()?, sandbox.command("sh"));
        command
            .args(["-c", RECEIVER, "rsync"])
            .args(mode.receiver_options(version).split(' '));
        if self.is_local && mode == Mode::Tree && !is_final {
            // It would write a whole file again that a task has changed since its update.
            command.arg("--ignore-existing");
        }
        command
            .args([format!("source:{VOLUME}/"), format!("{VOLUME}/")])
            .stdin(other);
        let mut program = sandbox
            .spawn(command, list)
            .await
            .context("cannot run rsync")?;
        let mut stream = InspectReader::new(stream, |bytes: &[u8]| {
            self.received
                .fetch_add(bytes.len() as u64, Ordering::Relaxed);
        });
        let relaying = async move {
            // rsync notices the end of its socket, and reports it.
            drop(copy_bidirectional_with_sizes(&mut stream, &mut own, BUFFER, BUFFER).await);
            drop(own);
            std::future::pending().await
        };
        let messages = sandbox::messages(program.child.stderr.take());
        let (status, messages) = tokio::select! {
            ended = async { tokio::join!(program.child.wait(), messages) } => ended,
            never = relaying => never,
        };
        judge(status?.code(), &messages, is_final)
    }
}

/// Interprets rsync's exit code; see EXIT VALUES in rsync(1).
fn judge(code: Option<i32>, messages: &str, is_final: bool) -> Result<bool, Fault> {
    const LASTING: [&str; 5] = [
        "No space left",
        "quota exceeded",
        "Input/output error",
        "not supported",
        "not permitted",
    ];
    let is_lasting = LASTING.iter().any(|cause| messages.contains(cause));
    let error = || anyhow!("rsync has failed: {}", sandbox::summary(messages));
    match code {
        Some(0) => Ok(true),
        Some(24) if !is_final => Ok(true),
        Some(23) if !is_final && !is_lasting => Ok(false),
        Some(10 | 12 | 20 | 30 | 255) | None if !is_lasting => Err(Fault::Transient(error())),
        Some(_) | None => Err(Fault::Fatal(error())),
    }
}

impl Volumes {
    /// Creates the directory for an operation's copy, and the engine's volume if there is none.
    /// Refuses a volume of that name whose data the cluster knows nothing about.
    pub(crate) async fn make_room(
        &self,
        name: &str,
        labels: &orch_core::objects::Labels,
        operation: &CopyId,
        source: StagingSource,
    ) -> Result<Layout> {
        let permit = self.locks.acquire(name.to_owned()).await?;
        let found = match self.engine.volume(name).await? {
            Some(found) => found,
            None => self.engine.create_volume(name, labels).await?,
        };
        self.holding.created.notify_one();
        let (host, id) = (crate::host::name(), operation.clone());
        let layout = Layout::of(&found).filter(|_| !found.has_options);
        let layout = layout.with_context(|| format!("on {host}, {HAS_OPTIONS}"))?;
        let volume = self.assignment().volumes.get(name).cloned();
        let is_own = volume.is_some_and(|volume| volume.owner() == Some(&self.node));
        if !is_own && let Some(reason) = self.obstacle_to_swap(Some(&found)).await? {
            anyhow::bail!("on {host}, {reason}");
        }
        let is_disposable = found.is_unchanged().await;
        let preparing = on_disk(move || {
            let _permit = permit;
            if layout.marker()?.is_none() && !is_own {
                if !is_disposable && !layout.is_empty()? {
                    return Err(io::Error::other(format!(
                        "{host} has other data under this name: remove it there with \"docker \
                         volume rm {}\"",
                        found.name
                    )));
                }
                layout.mark(Marker::Vacant)?;
            }
            layout.begin_staging(&id, source).map(|()| layout)
        });
        Ok(preparing.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn final_pass_accepts_only_success_and_a_lasting_cause_is_not_retried() {
        let full = "write failed: No space left on device (28)";
        for (code, messages, in_pre_copy, in_final_pass) in [
            (Some(0), "", "complete", "complete"),
            (Some(24), "file has vanished", "complete", "fatal"),
            (Some(23), "failed verification", "partial", "fatal"),
            (Some(23), full, "fatal", "fatal"),
            (Some(12), "connection unexpectedly closed", "retry", "retry"),
            (Some(12), full, "fatal", "fatal"),
            (None, "", "retry", "retry"),
            (Some(2), "protocol incompatibility", "fatal", "fatal"),
        ] {
            let found = [false, true].map(|is_final| match judge(code, messages, is_final) {
                Ok(true) => "complete",
                Ok(false) => "partial",
                Err(Fault::Transient(_)) => "retry",
                Err(Fault::Fatal(_)) => "fatal",
            });
            assert_eq!(found, [in_pre_copy, in_final_pass], "{code:?} {messages}");
        }
    }
}
