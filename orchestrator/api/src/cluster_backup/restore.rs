//! `swarm restore --from`: fetches a snapshot, and continues its cluster on this host.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Context as _, Result, bail};
use orch_content::{Digest, Store};
use orch_core::base::ids::NodeId;
use orch_core::cluster::cluster_backup::snapshots::{self, NoChoice, Snapshot, TAG};
use orch_core::cluster::cluster_backup::{self, separation};
use orch_core::control::Origin;
use orch_core::objects::Repository;
use orch_core::objects::backup_schedule::SavedCluster;
use orchd_daemon::backup::Backup;
use orchd_daemon::{LifecycleError, Membership, RestoreRequest, WantedAddresses};
use orchd_node::restic::{IfMissing, Restic};
use tokio::task::spawn_blocking;

use super::staging::Staging;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;

/// What the user gives.
pub struct Request {
    pub repository: Repository,
    /// The beginning of a snapshot's ID.
    pub snapshot: Option<String>,
    pub addresses: WantedAddresses,
    pub rehearsal: Option<orch_core::control::Egress>,
}

/// A snapshot on this host's disk.
struct Fetched {
    id: String,
    backup: Backup,
    /// Its files, and those of an earlier snapshot if it lacks blobs.
    stagings: Vec<Staging>,
}

/// Returns this node's ID, and what it has restored. After a failure, nothing is left of that.
pub async fn restore(api: &Api, request: Request) -> Result<(NodeId, SavedCluster), ApiError> {
    let permit = Arc::clone(&api.restores).try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::unavailable("a restore is already in progress"))?;
    if !matches!(api.daemon.membership(), Membership::Inactive) {
        return Err(LifecycleError::AlreadyMember.into());
    }
    let fetched = fetch(api, &request).await.map_err(|error| {
        let cause = separation::without_settings(&format!("{error:#}"), &request.repository);
        ApiError::bad_request(format!("cannot restore from this repository: {cause}"))
    })?;
    // A client that disconnects from here on must not leave it half done.
    let api = api.clone();
    let installing = tokio::spawn(async move {
        let _permit = permit;
        install(&api, fetched, request).await
    });
    installing.await.map_err(io::Error::other)?
}

async fn fetch(api: &Api, request: &Request) -> Result<Fetched> {
    let options = Arc::new(api.daemon.options().clone());
    // restic's usual cache would stay on a host that is in no cluster.
    let cache = Staging::create(&options)?;
    let mut variables = request.repository.variables().clone();
    variables.insert(
        "RESTIC_CACHE_DIR".to_owned(),
        cache.path().display().to_string(),
    );
    let repository = Repository::from_variables(variables).map_err(anyhow::Error::msg)?;
    let restic = Restic::open(&options, repository, IfMissing::Fail).await?;
    let all = Snapshot::all(&match request.snapshot {
        Some(_) => restic.readable_snapshots(&[TAG]).await?.snapshots,
        None => restic.snapshots(&[TAG]).await?,
    });
    let chosen = choose(&all, request.snapshot.as_deref())?;
    let staging = Staging::create(&options)?;
    let reading = async {
        restic.restore(&chosen.id, staging.tree()).await?;
        staging.read_state().await
    };
    let backup = reading.await.with_context(|| {
        let id = &chosen.id;
        format!("snapshot {id:.8} cannot be read (try again, or name another with --snapshot)")
    })?;
    let present = staging.blobs().blobs().into_iter().map(|blob| blob.digest);
    let is_complete = cluster_backup::missing(&backup.state, &present.collect()).is_empty();
    let mut stagings = vec![staging];
    if let Some(earlier) = snapshots::last_complete(&all, chosen).filter(|_| !is_complete) {
        let staging = Staging::create(&options)?;
        // The state is worth more than these blobs, and the user is told which are missing.
        if restic.restore(&earlier.id, staging.tree()).await.is_ok() {
            stagings.push(staging);
        }
    }
    Ok(Fetched {
        id: chosen.id.clone(),
        backup,
        stagings,
    })
}

fn choose<'a>(all: &'a [Snapshot], wanted: Option<&str>) -> Result<&'a Snapshot> {
    let rivals = match (snapshots::choose(all, wanted), wanted) {
        (Ok(chosen), _) => return Ok(chosen),
        (Err(NoChoice::Missing), Some(id)) => bail!("it has no snapshot {id} of a swarm"),
        (Err(NoChoice::Missing), None) => bail!("it has no snapshot of a swarm"),
        (Err(NoChoice::Ambiguous(rivals)), _) => rivals,
    };
    let lines = rivals.iter().map(|rival| {
        let (id, time) = (&rival.id, rfc3339(rival.taken_at));
        let writer = match (&rival.writer, &rival.predecessor) {
            (Some(writer), Some(from)) => {
                format!(
                    "writer {:.12}, restored from {:.12}",
                    writer.as_str(),
                    from.as_str()
                )
            }
            (Some(writer), None) => format!("writer {:.12}, the original", writer.as_str()),
            (None, _) => format!("scheduled or restored at {:.19}Z", rfc3339(rival.series)),
        };
        format!(
            "\n  {id:.8}  {time:.19}Z  {}, by {} ({writer})",
            rival.cluster, rival.manager
        )
    });
    bail!(
        "several swarms or snapshots can be meant. Choose one with --snapshot:{}",
        String::from_iter(lines)
    )
}

async fn install(
    api: &Api,
    fetched: Fetched,
    request: Request,
) -> Result<(NodeId, SavedCluster), ApiError> {
    let store = api.store();
    let moving = spawn_blocking(move || {
        let mut added = AddedBlobs {
            store,
            digests: Vec::new(),
        };
        let blobs = added.take_from(&fetched)?;
        io::Result::Ok((added, blobs, fetched.id, fetched.backup))
    });
    let (mut added, blobs, snapshot, backup) = moving.await.map_err(io::Error::other)??;
    let saved = SavedCluster {
        snapshot,
        taken_at: backup.taken_at,
        missing: cluster_backup::missing(&backup.state, &blobs),
        retention_error: None,
    };
    let request = RestoreRequest {
        addresses: request.addresses,
        rehearsal: request.rehearsal,
        backup,
        origin: Some(Origin {
            saved: saved.clone(),
            blobs,
        }),
    };
    let node = api.daemon.restore(request).await?;
    added.digests.clear();
    Ok((node, saved))
}

/// Blobs that a restore has put into this node's store. They are removed when this is dropped.
struct AddedBlobs {
    store: Store,
    digests: Vec<Digest>,
}

impl AddedBlobs {
    /// Moves in what the state needs. Returns the blobs that have arrived intact. Blocks.
    fn take_from(&mut self, fetched: &Fetched) -> io::Result<BTreeSet<Digest>> {
        let artifacts = fetched.backup.state.artifacts();
        let wanted = Vec::from_iter(artifacts.flat_map(|artifact| &artifact.blobs));
        let mut present = BTreeSet::new();
        for staged in fetched.stagings.iter().map(Staging::blobs) {
            for blob in &wanted {
                if present.contains(&blob.digest) || !staged.has(blob) {
                    continue;
                }
                let was_there = self.store.has(blob);
                let added = self.store.add(&mut staged.open(&blob.digest)?)?;
                self.digests.extend((!was_there).then_some(added.digest));
                present.insert(added.digest);
                fs::remove_file(staged.path(&blob.digest))?;
            }
        }
        Ok(present)
    }
}

impl Drop for AddedBlobs {
    fn drop(&mut self) {
        for digest in &self.digests {
            // If this fails, the blob goes when the host has joined a cluster.
            drop(fs::remove_file(self.store.path(digest)));
        }
    }
}
