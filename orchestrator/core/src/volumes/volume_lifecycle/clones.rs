//! Fills new volumes with the data of others. See docs/design/branch-data.md.
//!
//! A [`CloneOrder`] waits until its source is idle, becomes a clone or a restore, and ends when the
//! copy's first task has a place to run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_project::branch::DataSource;
use orch_project::data::SnapshotAddress;

use super::operations::{self, CANCELED};
use super::record::{Need, change, find};
use super::replacement::Initiator;
use super::switch::{Source, Switch};
use super::{backups, clone_placement, tracking};
use crate::base::ids::{CopyId, NodeId};
use crate::base::refusal::ControlError;
use crate::objects::cloning::{CloneOrder, Cloning};
use crate::objects::operation::{OperationKind, RestoreRequest};
use crate::objects::options::volumes::{CONSISTENCY, Consistency};
use crate::objects::volume::{CopyStatus, Outcome};
use crate::objects::{Labels, Volume};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{Group, awaited_nodes, unavailability};

/// A volume to fill.
#[derive(Debug, Clone)]
pub(crate) struct NewVolume {
    pub name: String,
    pub source: String,
    /// See [`CloneOrder::snapshot`].
    pub snapshot: Option<SnapshotAddress>,
    /// See [`CloneOrder::labels`].
    pub labels: Option<Labels>,
}

/// Whether a volume has data on some node, or is about to get some.
pub(crate) fn exists(state: &State, name: &str) -> bool {
    let record = state.volume_by_name(name);
    if let Some(volume) = record.filter(|volume| volume.clone_order.is_some()) {
        return volume.clone_error().is_none() || volume.operation.is_some();
    }
    record.is_some_and(|volume| {
        volume.current.is_some() || volume.operation.is_some() || volume.is_forgotten
    }) || state
        .nodes()
        .any(|node| node.has_volume(name) && !tracking::is_vacant(node, name))
}

/// `volume clone`. Returns the ID of its operation.
pub(crate) fn clone_volume(
    tx: &mut Tx<'_>,
    source: String,
    name: String,
) -> Result<Option<CopyId>, ControlError> {
    let is_untracked = tx.volume(&name).is_none();
    if exists(tx, &name) || (is_untracked && tx.tasks_mounting(&name).any(|task| task.is_wanted()))
    {
        return Err(ControlError::FailedPrecondition(format!(
            "volume {name} exists, and a clone replaces nothing: choose another name"
        )));
    }
    let new = NewVolume {
        name: name.clone(),
        source,
        snapshot: None,
        labels: None,
    };
    Ok(order(tx, vec![new], None)?.remove(&name))
}

/// Orders the copies, one batch for each group of sources. A branch has a `source`. Returns each
/// volume's operation.
pub(crate) fn order(
    tx: &mut Tx<'_>,
    mut volumes: Vec<NewVolume>,
    source: Option<&DataSource>,
) -> Result<BTreeMap<String, CopyId>, ControlError> {
    let is_from_backup = source.is_some_and(|source| source.is_backup);
    for new in &volumes {
        let checked = check_source(tx, &new.source, is_from_backup, new.snapshot.as_ref());
        checked.map_err(|reason| {
            ControlError::FailedPrecondition(format!("cannot copy {}: {reason}", new.source))
        })?;
    }
    let mut ordered = BTreeMap::new();
    while let Some(first) = volumes.first() {
        let group = Group::of(tx, [&first.source]);
        let mut sources = BTreeSet::from_iter(group.volumes().map(|it| it.name.clone()));
        if sources.is_empty() {
            // Nothing says any more which of the removed volumes in a checkpoint belong together.
            sources.extend(volumes.iter().map(|new| new.source.clone()));
            sources.retain(|name| tx.volume(name).is_none());
        }
        // One capture fills one volume, so a second copy of a source needs another batch.
        let batch = Vec::from_iter(volumes.extract_if(.., |new| sources.remove(&new.source)));
        let names = BTreeSet::from_iter(batch.iter().map(|new| new.name.clone()));
        let id = CopyId::from_random(tx.random());
        for new in batch {
            let known = tx.volume(&new.name).map(|volume| Volume::clone(volume));
            let mut volume = known.unwrap_or_else(|| Volume::named(new.name));
            volume.clone_order = Some(Box::new(CloneOrder {
                id: id.clone(),
                batch: names.clone(),
                source: new.source,
                is_from_backup,
                snapshot: new.snapshot,
                labels: new.labels,
                error: None,
            }));
            tx.put(volume);
        }
        ordered.extend(names.into_iter().map(|name| (name, id.clone())));
    }
    Ok(ordered)
}

/// Fails if waiting would not make a source readable. A `snapshot` outlives its volume.
fn check_source(
    state: &State,
    name: &str,
    is_from_backup: bool,
    snapshot: Option<&SnapshotAddress>,
) -> Result<(), String> {
    if let Some(node) = awaited_nodes(state).next() {
        return Err(format!(
            "the cluster was restored, and waits for the volumes of {}: try again",
            node.name()
        ));
    }
    if snapshot.is_some() {
        return Ok(());
    }
    let source = find(state, name).map_err(|error| error.to_string())?;
    if is_from_backup {
        return Ok(());
    }
    let obstacle = if unavailability(state, &source).is_some() {
        format!("it is unavailable, as \"orchctl volume inspect {name}\" explains")
    } else if source
        .current
        .iter()
        .all(|copy| copy.status == CopyStatus::New)
    {
        return Err("no task has used it yet: wait until its service runs".to_owned());
    } else if backups::has_driver_options(state, &source) {
        return Err("it has driver options, so its data is outside of the engine".to_owned());
    } else if backups::method(state, &source).consistency != Consistency::Pause {
        format!("its label {CONSISTENCY} rules out the pause that a copy needs")
    } else {
        return Ok(());
    };
    Err(format!(
        "{obstacle}. To copy its backup instead, use \"--data-from STACK@backup\" or \"orchctl \
         volume restore --as\""
    ))
}

/// Begins the operation of a volume's order when its sources are idle.
pub(super) fn advance(tx: &mut Tx<'_>, name: &str) -> Option<Need> {
    let order = tx.volume_by_name(name)?.waiting_clone()?.clone();
    let members = order.batch.iter().filter_map(|name| {
        let own = tx.volume(name)?.waiting_clone()?;
        (own.id == order.id).then(|| (name.clone(), own.clone()))
    });
    let orders = BTreeMap::from_iter(members);
    let checked = orders.values().try_for_each(|own| {
        check_source(tx, &own.source, own.is_from_backup, own.snapshot.as_ref())
    });
    let sources = Vec::from_iter(orders.values().filter_map(|own| tx.volume(&own.source)));
    let source = match checked {
        Err(error) => Err(error),
        Ok(()) if order.is_from_backup => snapshots(tx, &orders),
        Ok(()) if sources.iter().any(|it| is_busy(it)) => return Some(Need::CloneSource),
        Ok(()) => live_data(tx, &sources, &orders),
    };
    let begun = source.and_then(|source| {
        Switch {
            by: Initiator::User,
            source,
        }
        .begin(tx, order.id)
    });
    if let Err(error) = begun {
        orders.keys().for_each(|name| fail(tx, name, &error));
    }
    None
}

/// The source's own requests and moves go first.
fn is_busy(source: &Volume) -> bool {
    !source.is_present()
        || source.operation.is_some()
        || source.is_queued
        || !source.queue.is_empty()
}

fn live_data(
    state: &State,
    sources: &[&Arc<Volume>],
    orders: &BTreeMap<String, CloneOrder>,
) -> Result<Source, String> {
    if BTreeSet::from_iter(sources.iter().filter_map(|it| it.owner())).len() != 1 {
        return Err("the volumes of its group are on several nodes".to_owned());
    }
    let pauses = sources
        .iter()
        .map(|source| backups::method(state, source).max_pause);
    let targets = orders
        .iter()
        .map(|(name, it)| (it.source.clone(), name.clone()));
    Ok(Source::Others(Cloning {
        targets: targets.collect(),
        max_pause: pauses.min().unwrap_or_default(),
    }))
}

fn snapshots(tx: &Tx<'_>, orders: &BTreeMap<String, CloneOrder>) -> Result<Source, String> {
    let mut snapshots = BTreeMap::new();
    for (name, order) in orders {
        let request = RestoreRequest {
            name: order.source.clone(),
            repository: order.snapshot.as_ref().map(|it| it.repository.clone()),
            snapshot: order.snapshot.as_ref().map(|it| it.id.clone()),
            ..RestoreRequest::default()
        };
        let mut choice = backups::choice(tx, &request)?;
        choice.is_companion = order.snapshot.is_none() && !snapshots.is_empty();
        snapshots.insert(name.clone(), choice);
    }
    let group = Group::of(tx, orders.keys());
    let sources = Group::of(tx, orders.values().map(|order| &order.source));
    let home = sources.volumes().find_map(|source| source.owner());
    let node =
        clone_placement::choose(tx, &group, &sources, home).ok_or("no node can run its tasks")?;
    Ok(Source::Snapshots {
        choices: snapshots,
        to: node,
    })
}

/// Fails a volume's order if its operation has not begun.
pub(super) fn fail(tx: &mut Tx<'_>, name: &str, error: &str) {
    let at = tx.now();
    change(tx, name, |_, volume| {
        if let Some(order) = volume.waiting_clone() {
            volume.record_outcome(Outcome {
                id: order.id.clone(),
                kind: OperationKind::Clone,
                at,
                is_success: false,
                message: error.to_owned(),
            });
        }
    });
}

/// Stops filling or placing a copy whose project is being removed.
pub(crate) fn cancel(tx: &mut Tx<'_>, name: &str) {
    fail(tx, name, CANCELED);
    if let Some(volume) = tx.volume_by_name(name).cloned() {
        let operation = volume.operation.as_ref().and_then(|id| tx.operation(id));
        if volume.unfilled_clone().is_some()
            || operation.is_some_and(|own| own.kind() == OperationKind::Move)
        {
            operations::cancel(tx, &volume);
        }
    }
}

/// Lets a volume whose copy has failed start empty.
pub(crate) fn withdraw(tx: &mut Tx<'_>, name: &str) {
    change(tx, name, |_, volume| {
        if volume.clone_error().is_some() {
            (volume.clone_order, volume.outcome) = (None, None);
        }
    });
}

/// Ends the orders of a group whose copies are complete, and moves them if another node suits
/// better. Only tasks say which nodes are possible, so this waits for the first one.
pub(super) fn place(tx: &mut Tx<'_>, name: &String) {
    let Some(volume) = tx
        .volume(name)
        .filter(|volume| volume.clone_order.is_some())
        .cloned()
    else {
        return;
    };
    let group = Group::of(tx, [name]);
    let (copies, others): (Vec<_>, Vec<_>) = group
        .volumes()
        .partition(|member| member.clone_order.is_some());
    let is_ready = |copy: &&Arc<Volume>| {
        copy.is_present() && copy.operation.is_none() && unavailability(tx, copy).is_none()
    };
    if !copies.iter().all(is_ready) || !group.tasks(tx).iter().any(|task| task.is_wanted()) {
        return;
    }
    let sources = Group::of(
        tx,
        copies
            .iter()
            .filter_map(|copy| Some(&copy.clone_order.as_ref()?.source)),
    );
    let settled = others.iter().find_map(|other| other.owner()).cloned();
    let target = settled.or_else(|| clone_placement::choose(tx, &group, &sources, volume.owner()));
    let mut by_node = BTreeMap::<&NodeId, BTreeSet<String>>::new();
    for copy in copies {
        change(tx, &copy.name, |_, copy| copy.clone_order = None);
        if let Some(owner) = copy.owner() {
            by_node.entry(owner).or_default().insert(copy.name.clone());
        }
    }
    for (owner, names) in by_node {
        if let Some(to) = target.clone().filter(|target| target != owner) {
            // If they cannot move, their tasks start where they are.
            drop(Switch::by_user(tx, Source::Own { names, to }));
        }
    }
}
