//! Chooses a volume's snapshot among all repositories that the cluster names.

use std::collections::BTreeSet;

use orch_project::data::SnapshotAddress;
use orch_project::hint;

use super::history;
use super::repositories::default_repository;
use crate::base::ids::ClusterId;
use crate::base::planted::{self, Fault};
use crate::objects::backups::DeploymentStamp;
use crate::objects::repository::Location;
use crate::store::State;
use crate::volumes::snapshots::{Catalog, Chosen, NoChoice, Viewpoint, VolumeSnapshot};

/// The snapshots in the repository of a secret.
#[derive(Debug, Clone)]
pub struct Contents {
    /// The secret's name.
    pub secret: String,
    /// Several secrets can describe one repository, as during a rotation.
    pub location: Location,
    /// The snapshots.
    pub catalog: Catalog,
}

impl Contents {
    /// Whether a snapshot is in this repository.
    pub fn has(&self, snapshot: &VolumeSnapshot) -> bool {
        self.catalog.of(&snapshot.volume).contains(snapshot)
    }

    /// How a request names one of its snapshots.
    pub fn address(&self, snapshot: &VolumeSnapshot) -> SnapshotAddress {
        SnapshotAddress {
            repository: self.secret.clone(),
            volume: snapshot.volume.clone(),
            id: snapshot.id.clone(),
        }
    }
}

/// A snapshot, and where it is.
#[derive(Debug, Clone)]
pub struct Pick<'a> {
    /// The repository.
    pub contents: &'a Contents,
    /// The snapshot.
    pub chosen: Chosen<'a>,
}

/// What the cluster knows of a volume, which may have no record.
pub fn viewpoint<'a>(state: &'a State, name: &'a str) -> Viewpoint<'a> {
    let record = state.volume_by_name(name);
    Viewpoint {
        volume: name,
        writer: state.cluster().map(|cluster| cluster.writer()),
        timeline: record.and_then(|record| record.timeline()),
        anchor: record.and_then(|record| record.backups.anchor.as_ref()),
        since: match planted::is(Fault::InheritFromNamesake) {
            true => None,
            false => record.and_then(|record| record.backups.since.as_ref()),
        },
    }
}

/// The names of the volumes that have snapshots.
pub fn volumes(repositories: &[Contents]) -> BTreeSet<&String> {
    repositories
        .iter()
        .flat_map(|contents| contents.catalog.volumes())
        .collect()
}

fn own_secret(state: &State, name: &str) -> Option<String> {
    default_repository(state, state.volume_by_name(name)?)
}

/// Each repository once, beginning with the volume's own.
pub fn distinct<'a>(state: &State, repositories: &'a [Contents], name: &str) -> Vec<&'a Contents> {
    let (own, mut distinct) = (own_secret(state, name), Vec::from_iter(repositories));
    distinct.sort_by_key(|contents| Some(&contents.secret) != own.as_ref());
    let mut locations = BTreeSet::new();
    distinct.retain(|contents| locations.insert(contents.location));
    distinct
}

/// The writer whose ID begins with `prefix`.
pub fn find_writer(repositories: &[Contents], prefix: &str) -> Result<ClusterId, String> {
    let catalogs = repositories.iter().map(|contents| &contents.catalog);
    let snapshots =
        catalogs.flat_map(|catalog| catalog.volumes().flat_map(|name| catalog.of(name)));
    let mut writers = BTreeSet::from_iter(snapshots.filter_map(|snapshot| snapshot.writer()));
    writers.retain(|id| id.as_str().starts_with(&prefix.to_ascii_lowercase()));
    match Vec::from_iter(writers)[..] {
        [only] => Ok(only.clone()),
        [] => Err(format!(
            "no snapshot is by writer {prefix}: see \"orchctl volume snapshots\""
        )),
        _ => Err(format!(
            "several writers begin with {prefix}: give more characters"
        )),
    }
}

/// The snapshot that a restore takes: the newest of `writer` if that has one, or else the default.
pub fn pick<'a>(
    state: &State,
    repositories: &'a [Contents],
    name: &str,
    writer: Option<&ClusterId>,
) -> Result<Pick<'a>, NoChoice> {
    let (viewpoint, own) = (viewpoint(state, name), own_secret(state, name));
    let mut refusal = NoChoice::Missing(format!("no repository has a snapshot of volume {name}"));
    let mut picks = Vec::new();
    for contents in distinct(state, repositories, name) {
        let (catalog, is_own) = (&contents.catalog, Some(&contents.secret) == own.as_ref());
        let mut wanted = Vec::from_iter(catalog.of(name));
        wanted.retain(|snapshot| {
            snapshot.is_complete && !snapshot.is_replaced() && snapshot.writer() == writer
        });
        let id = match writer.is_some() && catalog.gap().is_none() {
            true => wanted.into_iter().max_by_key(|snapshot| snapshot.order()),
            false => None,
        };
        match viewpoint.choose(catalog, id.map(|snapshot| snapshot.id.as_str())) {
            Ok(chosen) => picks.push(Pick { contents, chosen }),
            // The label may name a new repository that has no backup yet.
            Err(NoChoice::Missing(_)) => {}
            Err(doubt) if is_own => return Err(doubt),
            Err(_) if catalog.of(name).is_empty() => {}
            Err(doubt) => refusal = doubt,
        }
    }
    let labeled = picks
        .iter()
        .find(|pick| Some(&pick.contents.secret) == own.as_ref());
    if labeled.is_none() && matches!(refusal, NoChoice::Doubt(_)) {
        return Err(refusal);
    }
    let newest = picks
        .iter()
        .max_by_key(|pick| pick.chosen.snapshot.time)
        .ok_or(refusal)?;
    let mut taken = labeled.unwrap_or(newest).clone();
    if newest.chosen.snapshot.time > taken.chosen.snapshot.time {
        let (snapshot, secret) = (newest.chosen.snapshot.describe(), &newest.contents.secret);
        taken.chosen.notes.push(format!(
            "another repository has the newer {snapshot}: to restore that, use --from {secret}"
        ));
    }
    Ok(taken)
}

/// The deployment that a snapshot was made under, if that is later than all that its project has
/// run here. The data may then be migrated beyond the project's code.
pub fn later_deployment<'a>(
    state: &State,
    snapshot: &'a VolumeSnapshot,
) -> Option<&'a DeploymentStamp> {
    let newest = state.history(&snapshot.project.as_ref()?.stack).next()?;
    let stamp = snapshot.deployment()?;
    (stamp.began_at > newest.meta.created_at).then_some(stamp)
}

/// Why such a snapshot is not restored for running services, and what to do.
pub fn describe_later_deployment(stack: &str, stamp: &DeploymentStamp) -> String {
    format!(
        "its data is from deployment {stamp}, which is later than the code that this cluster has \
         for {stack}: run \"{}\" and \"{}\", and then deploy the files that fit the data",
        hint::compose(stack, "stop"),
        hint::compose(stack, "restore")
    )
}

/// Whether a user has removed the volume of a snapshot, and no other has its name.
pub fn is_given_up(state: &State, snapshot: &VolumeSnapshot) -> bool {
    let name = &snapshot.volume;
    let is_on_disk = || state.nodes().any(|node| node.has_volume(name));
    state.volume(name).is_none()
        && history::was_removed(state, name, &snapshot.summary())
        && !is_on_disk()
}
