//! Lists the snapshots in the schedule's repository, and removes those of other writers.

use std::sync::Arc;

use http::StatusCode;
use orch_api_types::orch::{ListedSwarmSnapshot, SwarmSnapshotOwner as Owner};
use orch_core::cluster::cluster_backup::snapshots::{self, Relation, Snapshot, TAG};
use orch_core::cluster::cluster_backup::{self, separation};
use orch_core::objects::Repository;
use orch_core::objects::writer::Writer;
use orchd_node::restic::{IfMissing, Restic, UnusedData};

use super::save::{RETENTION_LOCK_TIMEOUT, describe};
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;

/// The repository as this manager has just read it.
pub struct Catalog {
    repository: Repository,
    restic: Restic,
    writer: Writer,
    snapshots: Vec<Snapshot>,
    relations: Vec<Relation>,
}

impl Catalog {
    pub async fn read(api: &Api) -> Result<Self, ApiError> {
        let state = api.manager()?.state();
        let schedule = cluster_backup::record(&state).and_then(|record| {
            Some((
                record.settings.as_ref()?,
                record.series,
                state.cluster()?.writer(),
            ))
        });
        let (settings, series, writer) = schedule.ok_or_else(|| {
            ApiError::bad_request(
                "this swarm has no backup schedule: see \"orchctl swarm backup-schedule set\"",
            )
        })?;
        let repository =
            separation::parse(&settings.repository.0).map_err(ApiError::bad_request)?;
        let options = Arc::new(api.daemon.options().clone());
        let reading = async {
            let restic = Restic::open(&options, repository.clone(), IfMissing::Fail).await?;
            let listed = restic.snapshots(&[TAG]).await?;
            anyhow::Ok((restic, Snapshot::all(&listed)))
        };
        let (restic, mut all) = reading
            .await
            .map_err(|error| failure("list", &error, &repository))?;
        all.sort_by_key(|snapshot| (snapshot.series, snapshot.rank()));
        Ok(Self {
            relations: snapshots::relations(&all, &writer, series),
            snapshots: all,
            repository,
            restic,
            writer,
        })
    }

    pub fn render(&self) -> Vec<ListedSwarmSnapshot> {
        let render = |(snapshot, relation): (&Snapshot, &Relation)| {
            let (owner, untagged) = match relation {
                Relation::Own => (Owner::Own, Some(self.writer.id())),
                Relation::Inherited => (Owner::Inherited, Some(&self.writer.cluster)),
                Relation::OtherCopy => (Owner::OtherCopy, Some(&self.writer.cluster)),
                Relation::OtherCluster => (Owner::OtherSwarm, None),
            };
            let writer = snapshot.writer.as_ref().or(untagged);
            ListedSwarmSnapshot {
                id: snapshot.id.clone(),
                taken_at: rfc3339(snapshot.taken_at),
                writer: writer.map(ToString::to_string).unwrap_or_default(),
                manager: snapshot.manager.clone(),
                purpose: snapshot.purpose.as_str().to_owned(),
                complete: snapshot.is_complete,
                owner,
            }
        };
        self.snapshots
            .iter()
            .zip(&self.relations)
            .map(render)
            .collect()
    }

    pub async fn remove(&self, ids: &[String]) -> Result<(), ApiError> {
        snapshots::check_removal(&self.snapshots, &self.relations, ids)
            .map_err(|refusal| ApiError::new(StatusCode::CONFLICT, refusal))?;
        let removing = self
            .restic
            .forget(ids, UnusedData::Prune, RETENTION_LOCK_TIMEOUT);
        removing
            .await
            .map_err(|error| failure("remove", &error, &self.repository))
    }
}

fn failure(verb: &str, error: &anyhow::Error, repository: &Repository) -> ApiError {
    let message = format!(
        "cannot {verb} the swarm's snapshots: {}",
        describe(error, repository)
    );
    ApiError::new(StatusCode::BAD_GATEWAY, message)
}
