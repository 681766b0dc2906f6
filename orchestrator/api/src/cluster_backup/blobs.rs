//! Gathers the blobs of all artifacts on the leader.

use std::collections::BTreeSet;
use std::time::Duration;
use std::{fs, io};

use futures_util::{StreamExt as _, stream};
use http::Method;
use orch_content::{Blob, Digest, Store, pipe};
use orch_core::base::ids::NodeId;
use orch_core::objects::Artifact;
use orch_core::store::State;
use orchd_cluster::rpc::control::Control;
use orchd_node::artifacts::BLOBS_PATH;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::peers::call;

/// How long a holder may be silent.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Fills a snapshot's store with verified blobs.
pub(super) struct Collector<'a> {
    pub manager: &'a Control,
    /// This node's blobs.
    pub own: Store,
    pub staged: Store,
}

impl Collector<'_> {
    /// Returns the blobs that it has got. Fails only if this node has no room for them.
    pub(super) async fn collect(&self, state: &State) -> io::Result<BTreeSet<Digest>> {
        let (mut present, mut silent) = (BTreeSet::new(), BTreeSet::new());
        for artifact in Vec::from_iter(state.artifacts()) {
            for blob in &artifact.blobs {
                if present.contains(&blob.digest)
                    || self.link_own(*blob).await
                    || self.fetch(artifact, *blob, &mut silent).await?
                {
                    present.insert(blob.digest);
                }
            }
        }
        Ok(present)
    }

    async fn link_own(&self, blob: Blob) -> bool {
        let (own, staged) = (self.own.clone(), self.staged.clone());
        let linking = spawn_blocking(move || -> io::Result<bool> {
            let digest = &blob.digest;
            if own.remove_if_corrupt(digest)? {
                tracing::warn!(%digest, "removed a corrupt blob");
            } else if fs::hard_link(own.path(digest), staged.path(digest)).is_err() {
                // The blobs have a file system of their own.
                staged.add(&mut own.open(digest)?)?;
            }
            Ok(staged.has(&blob))
        });
        matches!(linking.await, Ok(Ok(true)))
    }

    /// Asks each holder but the `silent` ones, and adds to these.
    async fn fetch(
        &self,
        artifact: &Artifact,
        blob: Blob,
        silent: &mut BTreeSet<NodeId>,
    ) -> io::Result<bool> {
        let state = self.manager.state();
        let is_up = |id: &&NodeId| state.node(id).is_some_and(|node| node.may_serve());
        for node in Vec::from_iter(artifact.holders.keys().filter(is_up)) {
            if silent.contains(node) {
                continue;
            }
            match self.download(node, blob).await {
                Ok(()) => return Ok(true),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
                Err(error) => {
                    tracing::info!(%node, digest = %blob.digest, %error, "cannot fetch a blob");
                    silent.extend((error.kind() == io::ErrorKind::TimedOut).then(|| node.clone()));
                }
            }
        }
        Ok(false)
    }

    async fn download(&self, node: &NodeId, blob: Blob) -> io::Result<()> {
        let staged = self.staged.clone();
        let offset = spawn_blocking(move || staged.resume_offset(&blob)).await??;
        let path = format!("{BLOBS_PATH}/{}?offset={offset}", blob.digest);
        let asking = call::send(self.manager, node, Method::GET, &path);
        let body = timeout(STALL_TIMEOUT, asking)
            .await?
            .map_err(io::Error::other)?;
        let chunks = stream::try_unfold(body.into_data_stream(), |mut chunks| async move {
            let chunk = timeout(STALL_TIMEOUT, chunks.next()).await?.transpose();
            io::Result::Ok(
                chunk
                    .map_err(io::Error::other)?
                    .map(|chunk| (chunk, chunks)),
            )
        });
        let staged = self.staged.clone();
        pipe::consume(chunks, move |rest| staged.resume(&blob, rest)).await
    }
}
