//! Fetches blobs through the managers. An interrupted download continues at its offset, with any
//! manager and from any source.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::Request;
use orch_content::{Blob, pipe};
use orch_core::base::ids::TaskId;
use orch_core::objects::Cause;
use orchd_loops::Backoff;
use tokio::time::{Instant, timeout};

use super::{Artifacts, Progress};
use crate::bulk::{self, MAX_JSON_BYTES};

/// `GET PATH/DIGEST?offset=N&verify=BOOL`: the bytes of a blob.
pub const BLOBS_PATH: &str = "/orch/blobs";
/// `GET PATH/TASK`: the blobs of a task's image, which another node exports from its engine.
pub const TASK_IMAGES_PATH: &str = "/orch/task-images";

/// How long a transfer may be silent.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A manager may try several sources before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long a download is retried without progress. It outlasts an election or a restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

impl Artifacts {
    /// Fetches the blobs that the store lacks, and returns these.
    pub(super) async fn download(
        &self,
        what: &str,
        blobs: &[Blob],
        progress: Progress<'_>,
    ) -> io::Result<Vec<Blob>> {
        let missing = self.missing(blobs).await?;
        let total: u64 = missing.iter().map(|blob| blob.size).sum();
        let (mut done, reported) = (0, AtomicU64::new(0));
        for blob in &missing {
            let report = |offset: u64| {
                let percent = (done + offset).saturating_mul(10) / total.max(1) * 10;
                if reported.fetch_max(percent, Ordering::Relaxed) < percent {
                    progress(Cause::Fetching.with(&format!("fetching {what}: {percent} %")));
                }
            };
            self.download_blob(*blob, &report).await?;
            done += blob.size;
        }
        if !missing.is_empty() {
            tracing::info!(
                what,
                blobs = missing.len(),
                bytes = total,
                "fetched from the cluster"
            );
        }
        Ok(missing)
    }

    /// Those of `blobs` that the store lacks.
    pub(super) async fn missing(&self, blobs: &[Blob]) -> io::Result<Vec<Blob>> {
        let blobs = blobs.to_vec();
        self.on_disk(|store| Ok(blobs.into_iter().filter(|blob| !store.has(blob)).collect()))
            .await
    }

    async fn download_blob(&self, blob: Blob, report: &(dyn Fn(u64) + Sync)) -> io::Result<()> {
        let (mut deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, RETRIES);
        let (furthest, mut last_error) =
            (AtomicU64::new(0), io::Error::other("no manager is known"));
        let mut verify = false;
        loop {
            for manager in self.managers() {
                let before = furthest.load(Ordering::Relaxed);
                let report = |offset| {
                    furthest.fetch_max(offset, Ordering::Relaxed);
                    report(offset);
                };
                verify |= last_error.kind() == io::ErrorKind::InvalidData;
                last_error = match self.attempt(manager, (blob, verify), &report).await {
                    Err(error) if error.kind() != io::ErrorKind::StorageFull => error,
                    result => return result,
                };
                tracing::debug!(%manager, digest = %blob.digest, error = %last_error, "download failed");
                if furthest.load(Ordering::Relaxed) > before
                    || last_error.kind() == io::ErrorKind::ResourceBusy
                {
                    deadline = Instant::now() + RETRY_TIMEOUT;
                }
            }
            if Instant::now() >= deadline || last_error.kind() == io::ErrorKind::NotFound {
                return Err(last_error);
            }
            backoff.wait().await;
        }
    }

    async fn attempt(
        &self,
        manager: SocketAddr,
        (blob, verify): (Blob, bool),
        report: &(dyn Fn(u64) + Sync),
    ) -> io::Result<()> {
        let permit = self.downloads.acquire(blob.digest).await?;
        let resume = self.on_disk(move |store| {
            (!store.has(&blob))
                .then(|| store.resume_offset(&blob))
                .transpose()
        });
        let Some(mut offset) = resume.await? else {
            return Ok(());
        };
        let path = format!(
            "{BLOBS_PATH}/{}?offset={offset}&verify={verify}",
            blob.digest
        );
        let body = timeout(RESPONSE_TIMEOUT, self.get(manager, &path)).await??;
        let chunks = unless_stalled(body).inspect_ok(|chunk| {
            offset += chunk.len() as u64;
            report(offset);
        });
        let store = self.store.clone();
        pipe::consume(chunks, move |rest| {
            let _permit = permit;
            store.resume(&blob, rest)
        })
        .await
    }

    /// Asks the managers for another node that has a task's image, and returns its blobs.
    pub(super) async fn find_task_image(&self, task: &TaskId) -> io::Result<Vec<Blob>> {
        let mut result = Err(io::Error::other("no manager is known"));
        for manager in self.managers() {
            let asking = async {
                let body = self
                    .get(manager, &format!("{TASK_IMAGES_PATH}/{task}"))
                    .await?;
                let json = to_bytes(body, MAX_JSON_BYTES)
                    .await
                    .map_err(io::Error::other)?;
                Ok(serde_json::from_slice(&json)?)
            };
            result = timeout(EXPORT_TIMEOUT, asking).await?;
            if !result
                .as_ref()
                .is_err_and(|error: &io::Error| error.kind() != io::ErrorKind::NotFound)
            {
                break;
            }
        }
        result
    }

    fn managers(&self) -> Vec<SocketAddr> {
        bulk::managers(&self.assignment())
    }

    async fn get(&self, manager: SocketAddr, path: &str) -> io::Result<Body> {
        let response = bulk::send(&self.client, manager, Request::get(path)).await?;
        Ok(Body::new(response.into_body()))
    }
}

fn unless_stalled(body: Body) -> impl Stream<Item = io::Result<Bytes>> {
    stream::try_unfold(body.into_data_stream(), |mut chunks| async move {
        let chunk = timeout(STALL_TIMEOUT, chunks.next()).await?.transpose();
        Ok(chunk
            .map_err(io::Error::other)?
            .map(|chunk| (chunk, chunks)))
    })
}
