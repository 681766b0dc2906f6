//! `/orch/volume-snapshots`: the backups of volumes, as their repositories list them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures_util::{StreamExt as _, stream};
use orch_api_types::orch;
use orch_core::base::ids::NodeId;
use orch_core::objects::{Node, Repository};
use orch_core::store::State as Store;
use orch_core::volumes::snapshots::{Catalog, Listed};
use orch_core::volumes::volume_lifecycle::defaults::Contents;
use orch_core::volumes::volume_lifecycle::{named_repositories, read_repository};
use orchd_cluster::rpc::control::Control;
use orchd_node::restic::{Failure, Restic};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::context::Api;
use crate::convert::snapshots as convert;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::Params;

/// `POST` with the repository's variables. Only managers can call it.
pub(super) const NODE_PATH: &str = "/orch/node-snapshots";
/// Time for one repository, on all nodes that are asked.
const TIMEOUT: Duration = Duration::from_secs(150);
/// The same for one other node, which may be down without the manager knowing it yet.
const NODE_TIMEOUT: Duration = Duration::from_secs(60);
/// Each node that is asked learns the repository's password.
const MAX_OTHER_NODES: usize = 5;
const PARALLEL_REPOSITORIES: usize = 4;

/// What a node has found.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reading {
    Snapshots(Vec<Listed>),
    /// It lacks restic or the repository's directory, which another node may have.
    Unable(String),
    Failed(String),
    /// Some snapshots could not be read.
    Partial {
        snapshots: Vec<Listed>,
        unreadable: Vec<String>,
    },
}

/// What could be read of several repositories.
#[derive(Default)]
pub(super) struct Readings {
    pub repositories: Vec<Contents>,
    /// The node that has read each one, by secret, unless that is this node.
    pub readers: BTreeMap<String, NodeId>,
    /// Why a repository could not be read completely, by secret.
    pub errors: BTreeMap<String, String>,
}

/// `GET /orch/volume-snapshots?name=VOLUME&repository=SECRET`. Both are optional.
pub(super) async fn list(
    State(api): State<Api>,
    params: Params,
) -> Result<Json<orch::VolumeSnapshots>, ApiError> {
    let given = |key| Some(params.text(key)).filter(|text| !text.is_empty());
    Ok(Json(find(&api, given("name"), given("repository")).await?))
}

/// The snapshots of one volume or of all, in the repository of one secret or in all that the
/// cluster names. A repository that cannot be read is among the result's errors.
pub async fn find(
    api: &Api,
    name: Option<&str>,
    secret: Option<&str>,
) -> Result<orch::VolumeSnapshots, ApiError> {
    let manager = api.manager()?;
    let readings = read_all(api, &manager, name, secret).await;
    let (unread_repositories, errors) = readings.errors.into_iter().unzip();
    Ok(orch::VolumeSnapshots {
        unread_repositories,
        errors,
        ..convert::describe(&manager.state(), &readings.repositories, name)
    })
}

/// Reads the repository of one secret, or all that the cluster names for one volume or for any.
pub(super) async fn read_all(
    api: &Api,
    manager: &Control,
    name: Option<&str>,
    secret: Option<&str>,
) -> Readings {
    let mut named = named_repositories(&manager.state(), name);
    if let Some(secret) = secret {
        named = BTreeMap::from([(secret.to_owned(), named.remove(secret).unwrap_or_default())]);
    }
    read_named(api, manager, named).await
}

/// Reads repositories, given as their secrets with the nodes that use them.
pub(super) async fn read_named(
    api: &Api,
    manager: &Control,
    named: BTreeMap<String, BTreeSet<NodeId>>,
) -> Readings {
    let results = stream::iter(named).map(|(secret, owners)| {
        let (api, manager) = (api.clone(), manager.clone());
        async move { (secret.clone(), read(&api, &manager, secret, &owners).await) }
    });
    let results: Vec<_> = results.buffered(PARALLEL_REPOSITORIES).collect().await;
    let mut readings = Readings::default();
    for (secret, result) in results {
        let error = match result {
            Ok((contents, reader)) => {
                let gap = contents.catalog.gap();
                readings.repositories.push(contents);
                readings
                    .readers
                    .extend(reader.map(|node| (secret.clone(), node)));
                gap.map(|gap| format!("in the repository of secret {secret}, {gap}"))
            }
            Err(error) => Some(error),
        };
        readings.errors.extend(error.map(|error| (secret, error)));
    }
    readings
}

async fn read(
    api: &Api,
    manager: &Control,
    secret: String,
    owners: &BTreeSet<NodeId>,
) -> Result<(Contents, Option<NodeId>), String> {
    let repository = read_repository(&manager.state(), &secret)?;
    let reading = timeout(TIMEOUT, read_anywhere(api, manager, &repository, owners)).await;
    let silence = Reading::Failed("it does not respond".to_owned());
    let (reading, reader) = reading.unwrap_or((silence, None));
    let catalog = match reading {
        Reading::Snapshots(snapshots) => Catalog::new(&snapshots, Vec::new()),
        Reading::Partial {
            snapshots,
            unreadable,
        } => Catalog::new(&snapshots, unreadable),
        Reading::Unable(error) | Reading::Failed(error) => {
            return Err(format!(
                "cannot read the repository of secret {secret}: {error}"
            ));
        }
    };
    let location = repository.location();
    Ok((
        Contents {
            secret,
            location,
            catalog,
        },
        reader,
    ))
}

/// Also returns the node that has read it, if that is another one.
async fn read_anywhere(
    api: &Api,
    manager: &Control,
    repository: &Repository,
    owners: &BTreeSet<NodeId>,
) -> (Reading, Option<NodeId>) {
    let own = read_here(api, repository.clone()).await;
    if matches!(own, Reading::Unable(_)) {
        for node in other_nodes(&manager.state(), owners) {
            let asking = call::post(manager, &node.id, NODE_PATH, repository.variables());
            match timeout(NODE_TIMEOUT, asking).await {
                Ok(Ok(Reading::Unable(_)) | Err(_)) | Err(_) => {}
                Ok(Ok(reading)) => return (reading, Some(node.id.clone())),
            }
        }
    }
    (own, None)
}

/// The volumes' own nodes first, and then managers: both may have the secret anyway.
fn other_nodes(state: &Store, owners: &BTreeSet<NodeId>) -> Vec<Arc<Node>> {
    let nodes = state.nodes().cloned();
    let nodes = nodes.filter(|node| node.may_serve() && node.description.is_some());
    let mut nodes = Vec::from_iter(nodes.filter(|node| node.name() != orchd_node::host::name()));
    nodes.sort_by_key(|node| (!owners.contains(&node.id), node.manager.is_none()));
    nodes.truncate(MAX_OTHER_NODES);
    nodes
}

/// Responds at [`NODE_PATH`].
pub(super) async fn list_here(
    State(api): State<Api>,
    Json(variables): Json<BTreeMap<String, String>>,
) -> Result<Json<Reading>, ApiError> {
    let repository = Repository::from_variables(variables).map_err(ApiError::bad_request)?;
    Ok(Json(read_here(&api, repository).await))
}

async fn read_here(api: &Api, repository: Repository) -> Reading {
    let is_directory = repository.is_directory();
    let options = Arc::new(api.daemon.options().clone());
    let listing = async {
        Restic::new(&options, repository)
            .await?
            .readable_snapshots(&[])
            .await
    };
    match listing.await {
        Ok(listing) if listing.unreadable.is_empty() => Reading::Snapshots(listing.snapshots),
        Ok(listing) => Reading::Partial {
            snapshots: listing.snapshots,
            unreadable: listing.unreadable,
        },
        Err(error) => match error.downcast_ref() {
            Some(Failure::NotInstalled(_)) => Reading::Unable(format!("{error:#}")),
            Some(Failure::NoRepository(_)) if is_directory => Reading::Unable(format!("{error:#}")),
            Some(Failure::NoRepository(_) | Failure::Locked(_)) | None => {
                Reading::Failed(format!("{error:#}"))
            }
        },
    }
}
