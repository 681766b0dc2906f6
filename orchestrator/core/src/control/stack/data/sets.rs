//! The backups of a whole project, as its repositories list them.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::hint;

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::control::stack::current_stack;
use crate::objects::backups::{BackupSet, DeploymentStamp};
use crate::store::State;
use crate::volumes::snapshots::{Relation, VolumeSnapshot};
use crate::volumes::volume_lifecycle::defaults::{Contents, viewpoint};
use crate::volumes::volume_lifecycle::named_repositories;

/// The characters of a backup's ID that users see.
const SHORT_ID_LEN: usize = 12;

/// The snapshots that one `compose backup` has made.
#[derive(Debug, Clone)]
pub struct FoundSet<'a> {
    /// What they say about it.
    pub set: &'a BackupSet,
    /// The deployment that ran then.
    pub deployment: Option<&'a DeploymentStamp>,
    /// The time of the last one.
    pub time: Timestamp,
    /// Who has made them.
    pub relation: Relation,
    /// With their repositories. A node that was restarted may have saved a volume twice.
    pub snapshots: Vec<(&'a Contents, &'a VolumeSnapshot)>,
}

impl<'a> FoundSet<'a> {
    /// Its ID as users see it.
    pub fn short_id(&self) -> &'a str {
        &self.set.id.as_str()[..SHORT_ID_LEN]
    }

    /// The last complete snapshot of each volume.
    pub fn volumes(&self) -> BTreeMap<&'a String, (&'a Contents, &'a VolumeSnapshot)> {
        let complete = self.snapshots.iter().filter(|(_, own)| own.is_complete);
        complete
            .map(|&(contents, snapshot)| (&snapshot.volume, (contents, snapshot)))
            .collect()
    }

    /// Its snapshots in the repository of one secret.
    pub fn snapshots_in(&self, secret: &str) -> Vec<&'a VolumeSnapshot> {
        let here = self.snapshots.iter().filter(|(of, _)| of.secret == secret);
        here.map(|(_, snapshot)| *snapshot).collect()
    }

    /// Whether it has all the volumes that it was meant to save.
    pub fn is_complete(&self) -> bool {
        self.volumes().len() >= self.set.volumes
    }

    /// Fails if a restore may need one of its snapshots.
    pub fn check_removal(&self, state: &State, project: &str) -> Result<(), String> {
        if state.is_rehearsal() {
            return Err("this cluster is a rehearsal, and its original needs it".to_owned());
        } else if state.plan_input(&self.set.id).is_some() {
            return Err("it is still being made".to_owned());
        }
        for (_, snapshot) in &self.snapshots {
            let name = &snapshot.volume;
            let Some(record) = state.volume(name).map(|volume| &volume.backups) else {
                continue;
            };
            if record.is_being_read {
                return Err(format!(
                    "the backups of volume {name} are being read: try again later"
                ));
            }
            let anchor = record.anchor.iter().map(|anchor| &anchor.snapshot);
            let mut needed = record.last.iter().map(|last| &last.id).chain(anchor);
            if needed.any(|id| snapshot.id.starts_with(id)) {
                return Err(format!(
                    "volume {name} would be recovered from it: make a newer backup first, with \
                     \"{}\"",
                    hint::compose(project, "backup")
                ));
            }
        }
        Ok(())
    }
}

/// The secrets of the repositories that may have a project's backups, with the nodes that use them.
pub fn project_repositories(state: &State, stack: &str) -> BTreeMap<String, BTreeSet<NodeId>> {
    let mut named = BTreeMap::<_, BTreeSet<_>>::new();
    let volumes = current_stack(state, stack).record.volumes.into_keys();
    for name in volumes.filter(|name| state.volume(name).is_some()) {
        for (secret, nodes) in named_repositories(state, Some(&name)) {
            named.entry(secret).or_default().extend(nodes);
        }
    }
    if named.is_empty() {
        return named_repositories(state, None);
    }
    named
}

/// Whether this cluster, or one that it was restored from, is the author.
pub(super) fn is_of_cluster(relation: Relation) -> bool {
    matches!(relation, Relation::Own | Relation::Inherited)
}

/// The backups of a project, the oldest first.
pub fn sets<'a>(state: &State, stack: &str, repositories: &'a [Contents]) -> Vec<FoundSet<'a>> {
    let (mut locations, mut found) = (BTreeSet::new(), BTreeMap::new());
    for contents in repositories
        .iter()
        .filter(|of| locations.insert(of.location))
    {
        let catalog = &contents.catalog;
        for snapshot in catalog.volumes().flat_map(|name| catalog.of(name)) {
            if let Some(project) = &snapshot.project
                && let Some(set) = &project.set
                && project.stack == stack
            {
                let entry = found.entry(&set.id).or_insert_with(|| FoundSet {
                    set,
                    deployment: project.deployment.as_ref(),
                    time: snapshot.time,
                    relation: viewpoint(state, &snapshot.volume).relation(snapshot),
                    snapshots: Vec::new(),
                });
                entry.time = entry.time.max(snapshot.time);
                entry.snapshots.push((contents, snapshot));
            }
        }
    }
    let mut sets = Vec::from_iter(found.into_values());
    // Sequence numbers order this writer's backups, whatever the nodes' clocks say.
    sets.sort_by_key(|found| {
        let first = found.snapshots.iter().map(|(_, own)| own.sequence()).min();
        (
            first.filter(|_| found.relation == Relation::Own),
            found.time,
        )
    });
    sets
}

/// The backup with this ID, or else the newest complete one with this name. That of another
/// cluster counts only if this one has none, and that of a restored copy never.
pub(super) fn find_set<'a, 'b>(
    sets: &'b [FoundSet<'a>],
    text: &str,
) -> Result<&'b FoundSet<'a>, String> {
    let has_id = |found: &&FoundSet<'_>| [found.short_id(), found.set.id.as_str()].contains(&text);
    if let Some(found) = sets.iter().find(has_id) {
        return Ok(found);
    }
    let mut named = Vec::from_iter(sets);
    named.retain(|found| found.set.name.as_deref() == Some(text));
    let has_own = named.iter().any(|found| is_of_cluster(found.relation));
    let counts = |found: &&&FoundSet<'_>| match found.relation {
        Relation::Own | Relation::Inherited => found.is_complete(),
        Relation::Foreign => found.is_complete() && !has_own,
        Relation::Descendant | Relation::Sibling => false,
    };
    named.iter().rfind(counts).copied().ok_or_else(|| {
        let kind = if named.is_empty() { "" } else { "complete " };
        format!("this cluster has no {kind}backup {text} of it")
    })
}
