//! The end of a copy that has the data. It serves only the operations of its own assignment.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_core::base::ids::CopyId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::operation::Phase;
use orch_core::objects::volume::OperationKind;
use orch_core::objects::{Content, Operation};
use orch_core::tasks::agent::volume::Marker;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::net::UnixStream;

use super::digest::{self, Digest};
use super::protocol::{self, Action, BUFFER, Fingerprint, Mode, Request, Stream, Survey};
use crate::engine::EngineVolume;
use crate::volumes::admit::HAS_OPTIONS;
use crate::volumes::remap::RootIds;
use crate::volumes::sandbox::{self, Program, Sandbox, VOLUME, View};
use crate::volumes::scan::{Baseline, Scan, has_reliable_change_times, stamp};
use crate::volumes::{Layout, Volumes, on_disk};

/// How long this node's assignment may lag behind the other one's.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// The baselines of each operation and volume, by their tokens.
pub(crate) type Baselines = Arc<Mutex<BTreeMap<(CopyId, String), BTreeMap<u64, Baseline>>>>;

/// A volume that an operation may read.
pub(crate) struct Readable {
    pub found: EngineVolume,
    pub layout: Layout,
    copy: CopyId,
    aborts: u64,
}

/// A connected pair of sockets: one for this process, and one for a program.
pub(crate) fn socket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (own, other) = std::os::unix::net::UnixStream::pair()?;
    own.set_nonblocking(true)?;
    Ok((UnixStream::from_std(own)?, other.into()))
}

impl Volumes {
    /// Responds to the request on a stream from the worker of an operation.
    pub async fn serve(&self, id: &CopyId, mut stream: impl AsyncRead + AsyncWrite + Unpin + Send) {
        let serving = async {
            let request: Request = protocol::read(&mut stream).await?;
            self.respond(id, request, &mut stream).await
        };
        // The worker retries or reports it.
        if let Err(error) = serving.await {
            tracing::debug!(operation = %id, %error, "a stream of a copy has ended");
        }
    }

    async fn respond(
        &self,
        id: &CopyId,
        request: Request,
        stream: &mut impl Stream,
    ) -> io::Result<()> {
        let is_final = matches!(request.action, Action::Scan { is_final: true, .. });
        let operation = self.served_operation(id, is_final).await?;
        let name = &request.volume;
        let opened = async {
            ensure!(
                operation.volumes.contains(name),
                "it is not part of the operation"
            );
            self.readable(name).await
        };
        let volume = match opened.await {
            Ok(volume) => volume,
            Err(error) => return reply(stream, Err::<(), _>(error)).await,
        };
        match request.action {
            Action::Scan { since, is_final } => {
                let survey = self.survey(&operation, volume, since, is_final).await;
                reply(stream, survey).await
            }
            Action::Verify(expected) => {
                reply(stream, self.verify(&operation, volume, expected).await).await
            }
            Action::Digest { paths, since } => {
                reply(stream, self.digests(id, volume, paths, since).await).await
            }
            Action::Send(mode) => match self.start_sender(&volume.layout, mode).await {
                Err(error) => reply(stream, Err::<(), _>(error)).await,
                Ok((mut program, mut socket)) => {
                    reply(stream, Ok(())).await?;
                    let copying =
                        copy_bidirectional_with_sizes(stream, &mut socket, BUFFER, BUFFER);
                    let messages = sandbox::messages(program.child.stderr.take());
                    let sending = async { tokio::try_join!(copying, async { Ok(messages.await) }) };
                    let ended = self.until(|next| !next.operations.contains_key(id));
                    tokio::select! {
                        () = ended => {}
                        sent = sending => tracing::debug!(messages = sent?.1, "rsync has ended"),
                    }
                    Ok(())
                }
            },
        }
    }

    /// Waits until this node knows the operation, and for a final pass, that tasks have stopped.
    async fn served_operation(&self, id: &CopyId, is_final: bool) -> io::Result<Arc<Operation>> {
        let find = |assignment: &Assignment| {
            let operation = assignment.operations.get(id).cloned();
            operation.filter(|of| {
                let is_due = of.phase == Phase::Finishing || of.kind().is_capture();
                of.source.as_ref() == Some(&self.node) && (is_due || !is_final)
            })
        };
        tokio::time::timeout(ASSIGNMENT_TIMEOUT, self.until(|of| find(of).is_some())).await?;
        find(&self.assignment()).ok_or_else(|| io::Error::other("the operation has ended"))
    }

    /// A volume whose current copy is in the engine's volume on this node.
    pub(crate) async fn readable(&self, name: &str) -> Result<Readable> {
        let volume = self.assignment().volumes.get(name).cloned();
        let volume = volume.filter(|volume| volume.owner() == Some(&self.node));
        let volume = volume.context("its current copy is on another node")?;
        let found = self
            .engine
            .volume(name)
            .await?
            .context("its data is missing")?;
        let layout = Layout::of(&found).filter(|_| !found.has_options);
        let layout = layout.context(HAS_OPTIONS)?;
        let read = layout.clone();
        match on_disk(move || read.marker()).await? {
            Some(Marker::Active(copy) | Marker::Released { id: copy, .. })
                if volume.current.iter().any(|current| current.id == copy) =>
            {
                let aborts = volume.aborts;
                Ok(Readable {
                    found,
                    layout,
                    copy,
                    aborts,
                })
            }
            Some(_) | None => bail!("the engine's volume is not its current copy"),
        }
    }

    /// `since` names the scan before the last complete pass.
    async fn survey(
        &self,
        operation: &Operation,
        volume: Readable,
        since: Option<u64>,
        is_final: bool,
    ) -> Result<Survey> {
        sandbox::require("rsync")?;
        if operation.kind() == OperationKind::Move {
            self.refuse_other_users(&volume.found.name, is_final)
                .await?;
            if is_final {
                self.release(&volume, &operation.id).await?;
            }
        }
        let key = (operation.id.clone(), volume.found.name.clone());
        let mut earlier = since.and_then(|token| self.take_baselines(&key).remove_entry(&token));
        let (layout, all, token) = (volume.layout, Arc::clone(&self.baselines), rand::random());
        let view = View::Read(layout.root().to_owned());
        let scanning = Sandbox::open(&self.options, Some(view)).run(move |data| {
            let mut scan = Scan::of(data, earlier.as_mut().map(|(_, of)| of), !is_final)?;
            let next = if is_final {
                None
            } else {
                scan.take_baseline(data)?
            };
            let kept = earlier.into_iter().chain(next.map(|next| (token, next)));
            (all.lock().unwrap_or_else(PoisonError::into_inner)).insert(key, kept.collect());
            Ok(Survey {
                token,
                fingerprint: scan.fingerprint.to_le_bytes(),
                usage: scan.usage,
                suspects: scan
                    .suspects
                    .map(|paths| paths.into_iter().map(Content).collect()),
                is_incremental: has_reliable_change_times(data),
                labels: volume.found.labels,
                root_ids: RootIds::of_volume(layout.root())?,
                root_group: 0,
                has_digests: true,
            })
        });
        scanning.await.context("cannot scan its files")
    }

    async fn digests(
        &self,
        id: &CopyId,
        volume: Readable,
        paths: Vec<Content>,
        since: Option<u64>,
    ) -> Result<Vec<Digest>> {
        let (all, key) = (Arc::clone(&self.baselines), (id.clone(), volume.found.name));
        let is_at_rest = move |path: &[u8], metadata: &Metadata| {
            let Some(token) = since else {
                return true;
            };
            let all = all.lock().unwrap_or_else(PoisonError::into_inner);
            let baseline = all.get(&key).and_then(|baselines| baselines.get(&token));
            baseline.is_some_and(|baseline| baseline.contains(&stamp(path, metadata)))
        };
        let copy = volume.layout.root().to_owned();
        tokio::select! {
            read = digest::read(&self.options, copy, paths, is_at_rest) => {
                read.context("cannot read its files")
            }
            () = self.until(|next| !next.operations.contains_key(id)) => {
                bail!("the operation has ended")
            }
        }
    }

    /// Returns the token by which a scan names it.
    pub(crate) fn put_baseline(&self, key: (CopyId, String), baseline: Baseline) -> u64 {
        let (token, all) = (rand::random(), self.baselines.lock());
        (all.unwrap_or_else(PoisonError::into_inner)).insert(key, [(token, baseline)].into());
        token
    }

    pub(crate) fn take_baselines(&self, key: &(CopyId, String)) -> BTreeMap<u64, Baseline> {
        let mut all = self
            .baselines
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        all.remove(key).unwrap_or_default()
    }

    /// Fails if a container uses the volume that the move does not stop, or has not stopped.
    pub(crate) async fn refuse_other_users(&self, name: &str, is_final: bool) -> Result<()> {
        let assignment = self.assignment();
        let replicas = assignment.tasks.iter();
        let replicas = replicas.filter(|task| task.slot().is_some_and(|of| of.number().is_some()));
        let names =
            Vec::from_iter(replicas.filter_map(|of| orch_core::tasks::agent::container_name(of)));
        if let Some(reason) = self.engine.forgotten_writer(name).await? {
            bail!(reason);
        }
        let mut users = self.engine.volume_users(name).await?.into_iter();
        match users.find(|user| is_final || !names.contains(&user.name)) {
            Some(user) => bail!("container {} uses it: stop that container", user.name),
            None => Ok(()),
        }
    }

    /// From now on, no task starts on this copy unless the leader has aborted the move.
    async fn release(&self, volume: &Readable, operation: &CopyId) -> Result<()> {
        let permit = self.locks.acquire(volume.found.name.clone()).await?;
        let (layout, id, aborts) = (volume.layout.clone(), volume.copy.clone(), volume.aborts);
        let operation = operation.clone();
        let releasing = on_disk(move || {
            let _permit = permit;
            match layout.marker()? {
                Some(Marker::Superseded(_)) => Err(io::Error::other("it has moved")),
                Some(_) | None => {
                    layout.note_release(&id, &operation)?;
                    layout.mark(Marker::Released { id, aborts })
                }
            }
        });
        Ok(releasing.await?)
    }

    async fn verify(
        &self,
        operation: &Operation,
        volume: Readable,
        expected: Fingerprint,
    ) -> Result<()> {
        if operation.kind() == OperationKind::Move {
            self.refuse_other_users(&volume.found.name, true).await?;
        }
        let view = View::Read(volume.layout.root().to_owned());
        let scanning =
            Sandbox::open(&self.options, Some(view)).run(|data| Scan::of(data, None, false));
        ensure!(
            scanning.await?.fingerprint.to_le_bytes() == expected,
            "a process other than its tasks has changed it during the final pass"
        );
        Ok(())
    }

    async fn start_sender(&self, layout: &Layout, mode: Mode) -> Result<(Program, UnixStream)> {
        let sandbox = Sandbox::isolated(&self.options, View::Read(layout.root().to_owned()));
        let ((own, other), mut command) = (socket_pair()?, sandbox.command("rsync"));
        command
            .args(mode.sender_options().split(' '))
            .args([".", &format!("{VOLUME}/")]);
        command.stdin(other.try_clone()?).stdout(other);
        let program = sandbox.spawn(command, Vec::new()).await;
        Ok((program.context("cannot run rsync")?, own))
    }
}

async fn reply<T: serde::Serialize>(stream: &mut impl Stream, result: Result<T>) -> io::Result<()> {
    protocol::write(stream, &result.map_err(|error| format!("{error:#}"))).await
}
