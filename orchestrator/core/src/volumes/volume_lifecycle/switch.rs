//! The one way in which a volume gets another copy.
//!
//! | Command or cause | Source | Built in |
//! |---|---|---|
//! | `volume move`, a drain, a constraint | `Own` | `moves` |
//! | `volume clone`, `--data-from` | `Others`, or `Snapshots` of those | `clones` |
//! | `volume restore`, `compose restore` | `Snapshots` | `restores`, `project` |
//! | `volume adopt`, `restore --undo` | `Kept`, or `Snapshots` of those | `control` |
//! | `volume recover`, an automatic recovery | `Snapshots` or `Kept` | the same; `automatic` |
//! | `volume forget` | `Empty` | `control` |
//! | `volume revert` | `Claimed` | `control` |
//! | an import | `Upload` | `control/stack/imports` |
//!
//! If a node must first make the new copies, a switch becomes an [`operation`](super::operations).
//! Otherwise it takes effect at once. A tracked volume's record changes in
//! [`replacement`](super::replacement).

use std::collections::{BTreeMap, BTreeSet};

use super::record::{busy, change};
use super::replacement::{self, Initiator};
use super::{kept, operations, replaced};
use crate::base::ids::{CopyId, NodeId};
use crate::objects::VolumeClaim;
use crate::objects::cloning::Cloning;
use crate::objects::operation::{Restore, SnapshotChoice, Work};
use crate::store::{State, Tx};
use crate::tasks::orchestrate;
use crate::volumes::volume_binding::{self, Group, unattended_owner};

/// A change of the volumes that end up on one node together.
pub(crate) struct Switch {
    pub by: Initiator,
    pub source: Source,
}

/// What the volumes get. All maps are by the volume's name.
pub(crate) enum Source {
    /// Their own data, on another node.
    Own { names: BTreeSet<String>, to: NodeId },
    /// The data of other volumes, on the node of those.
    Others(Cloning),
    /// Backups.
    Snapshots {
        choices: BTreeMap<String, SnapshotChoice>,
        to: NodeId,
    },
    /// Copies that a node has. `None` is the one that was last used there.
    Kept {
        copies: BTreeMap<String, Option<CopyId>>,
        on: NodeId,
    },
    /// Nothing: their tasks start on any node, with an empty volume.
    Empty(BTreeSet<String>),
    /// The copies that replicas have used on a node, of volumes that have only claims.
    Claimed {
        claims: Vec<VolumeClaim>,
        on: NodeId,
    },
    /// What a job receives from a client, and writes to the volume as it is.
    Upload(String),
}

impl Switch {
    /// Begins one whose ID nobody waits for.
    pub(crate) fn by_user(tx: &mut Tx<'_>, source: Source) -> Result<(), String> {
        let (by, id) = (Initiator::User, CopyId::from_random(tx.random()));
        Self { by, source }.begin(tx, id)
    }

    /// Begins it, or says why not. `id` becomes that of its operation and of its timeline.
    pub(crate) fn begin(self, tx: &mut Tx<'_>, id: CopyId) -> Result<(), String> {
        let (by, names) = (self.by, self.source.volumes());
        let mut volumes = names.iter().filter_map(|name| tx.volume(name));
        volumes.find_map(|it| busy(tx, it)).map_or(Ok(()), Err)?;
        let is_automatic = matches!(by, Initiator::Placement | Initiator::Lease);
        match self.source {
            Source::Own { to, .. } => {
                let (work, from) = (Work::Move { is_automatic }, owner(tx, &names)?);
                operations::begin(tx, id, work, names, (from.as_ref(), &to));
            }
            Source::Others(cloning) => {
                let on = owner(tx, &names)?.ok_or("no task has used it yet")?;
                operations::begin(tx, id, Work::Clone(cloning), names, (Some(&on), &on));
            }
            Source::Snapshots { choices, to } => {
                check_writers(tx, &names)?;
                operations::other_user(tx, &to, &names).map_or(Ok(()), Err)?;
                let from = owner(tx, &names)?;
                let work = Work::Restore(Restore {
                    snapshots: choices,
                    is_automatic,
                    plan: by.plan().cloned(),
                });
                operations::begin(tx, id, work, names, (from.as_ref(), &to));
            }
            Source::Kept { copies, on } => {
                check_writers(tx, &names)?;
                for (name, copy) in copies {
                    recall(tx, &name, &on, copy, &by, &id)?;
                }
            }
            Source::Empty(_) => {
                check_writers(tx, &names)?;
                names.iter().for_each(|name| empty(tx, name, &by));
            }
            Source::Claimed { claims, on } => reclaim(tx, claims, &on)?,
            Source::Upload(_) => check_writers(tx, &names)?,
        }
        Ok(())
    }
}

impl Source {
    /// The volumes that it occupies.
    fn volumes(&self) -> BTreeSet<String> {
        match self {
            Self::Own { names, .. } | Self::Empty(names) => names.clone(),
            Self::Others(Cloning { targets, .. }) => {
                targets.keys().chain(targets.values()).cloned().collect()
            }
            Self::Snapshots { choices, .. } => choices.keys().cloned().collect(),
            Self::Kept { copies, .. } => copies.keys().cloned().collect(),
            Self::Claimed { claims, .. } => claims.iter().map(|it| it.key.volume.clone()).collect(),
            Self::Upload(name) => BTreeSet::from([name.clone()]),
        }
    }
}

/// Fails if tasks that the leader cannot stop may write to the data that is replaced.
pub(super) fn check_writers(state: &State, names: &BTreeSet<String>) -> Result<(), String> {
    for volume in names.iter().filter_map(|name| state.volume(name)) {
        if let Some(reason) = unattended_owner(state, volume) {
            return Err(format!(
                "tasks may still write to {}: {reason}",
                volume.name
            ));
        }
    }
    Ok(())
}

/// The node on which the tasks of these volumes run. An operation can stop them on only one.
pub(super) fn owner(state: &State, names: &BTreeSet<String>) -> Result<Option<NodeId>, String> {
    let owners = names.iter().filter_map(|name| state.volume(name)?.owner());
    let owners = BTreeSet::from_iter(owners);
    let nodes = owners.iter().filter_map(|id| state.node(id));
    match Vec::from_iter(nodes.filter(|node| node.may_serve()))[..] {
        [] => Ok(owners.first().copied().cloned()),
        [node] => Ok(Some(node.id.clone())),
        [one, other, ..] => Err(format!(
            "the volumes that belong together are now on {} and {}: move them to one node first",
            one.name(),
            other.name()
        )),
    }
}

fn recall(
    tx: &mut Tx<'_>,
    name: &String,
    on: &NodeId,
    copy: Option<CopyId>,
    by: &Initiator,
    timeline: &CopyId,
) -> Result<(), String> {
    let (volume, node) = (tx.volume(name).cloned(), tx.node(on).cloned());
    let (volume, node) = volume.zip(node).ok_or("its volume or node was removed")?;
    let next = kept::as_current(tx, &volume, &node, copy.as_ref(), timeline)?;
    let is_owner = volume.owner() == Some(on);
    let has_same_data = is_owner && volume.current.iter().any(|copy| copy.id == next.id);
    if *by == Initiator::User {
        replaced::forget_copy(tx, name, &next.id);
    }
    replacement::replace(tx, name, Some(next), by);
    // The tasks on a lost node are replaced anyway.
    if *by != Initiator::Lease {
        restart_tasks(tx, name, |node| node != on || (is_owner && !has_same_data));
    }
    Ok(())
}

fn reclaim(tx: &mut Tx<'_>, claims: Vec<VolumeClaim>, on: &NodeId) -> Result<(), String> {
    let node = tx.node(on).cloned().ok_or("its node was removed")?;
    for mut claim in claims {
        // A claim that is new to the node starts empty there, which its user has yet to accept.
        let has_copy = claim.has_copy_on(&node);
        claim.switch_to(&node);
        if has_copy {
            claim.accept();
        }
        tx.put(claim);
    }
    Ok(())
}

fn empty(tx: &mut Tx<'_>, name: &String, by: &Initiator) {
    replacement::replace(tx, name, None, by);
    change(tx, name, |_, volume| {
        volume.is_forgotten = true;
        (volume.outcome, volume.clone_order) = (None, None);
    });
    volume_binding::drop_claims(tx, name);
    restart_tasks(tx, name, |_| true);
}

/// Replaces the tasks that were placed with the former copy, on the nodes that `which` selects.
fn restart_tasks(tx: &mut Tx<'_>, name: &String, which: impl Fn(&NodeId) -> bool) {
    let mut tasks = Group::of(tx, [name]).tasks(tx);
    tasks.retain(|task| task.is_wanted() && task.occupies_node() && task.node.iter().any(&which));
    let slots = tasks.into_iter();
    let slots = slots.filter_map(|task| Some((task.service()?.clone(), task.slot()?.clone())));
    for (service, slot) in BTreeSet::from_iter(slots) {
        if let Some(service) = tx.service(&service).cloned() {
            orchestrate::restart_slot(tx, &service, &slot);
        }
    }
}
