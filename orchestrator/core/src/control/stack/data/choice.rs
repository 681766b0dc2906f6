//! Chooses the snapshots and the deployment that the restore of a project takes.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::data::RestoreSource;
use orch_project::hint;
use orch_project::labels::is_same_anonymous;

use super::checkpoints::checkpoints;
use crate::base::time::Timestamp;
use crate::control::stack::current_stack;
use crate::control::stack::history::restores_alike;
use crate::objects::backups::DeploymentStamp;
use crate::objects::token::stack_of;
use crate::objects::{HistoryEntry, Stack};
use crate::store::State;
use crate::volumes::snapshots::{Checkpoint, NoChoice, Relation, VolumeSnapshot};
use crate::volumes::volume_lifecycle::coverage::{Coverage, survey};
use crate::volumes::volume_lifecycle::defaults::{self, Contents, Pick};

/// A snapshot with its repository.
type Stored<'a> = (&'a Contents, &'a VolumeSnapshot);

/// Which backup a user means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Moment {
    /// The last one of each volume's own ancestry.
    Last,
    /// The one with this name or ID.
    Named(String),
    /// The last one of each volume at or before this time.
    At(Timestamp),
}

/// What a restore takes.
#[derive(Debug, Default)]
pub struct Choice<'a> {
    /// By volume, with their repositories.
    pub snapshots: BTreeMap<String, Stored<'a>>,
    /// The deployment to return to.
    pub deployment: Option<u64>,
    /// What the user should know before confirming it.
    pub notices: Vec<String>,
}

/// Fails if there is no such backup, or if its deployment is asked for and not known.
pub fn choose<'a>(
    state: &State,
    stack: &str,
    repositories: &'a [Contents],
    moment: &Moment,
    with_deployment: bool,
) -> Result<Choice<'a>, String> {
    let stack = current_stack(state, stack);
    let found = survey(state, &stack);
    if found.is_empty() && stack.record.volumes.is_empty() {
        return Err("it has no volumes: deploy it first".to_owned());
    }
    let chooser = Chooser {
        state,
        stack: &stack,
        repositories,
        checkpoints: checkpoints(state, &stack.name, repositories),
    };
    let (mut choice, mut unsaved) = (Choice::default(), None);
    let listing = hint::compose(&stack.name, "backup ls");
    if let Moment::Named(name) = moment {
        let taken = chooser.take_checkpoint(&mut choice, name);
        taken.map_err(|reason| format!("{reason}: see \"{listing}\""))?;
    }
    for (name, coverage) in found {
        let is_data = !matches!(coverage, Coverage::LeftOut(_));
        let taken = match moment {
            _ if !is_data || !is_restorable(state, &stack, &name) => Ok(None),
            Moment::Named(_) => Ok(None),
            Moment::Last => chooser.last(&name, &mut choice.notices),
            Moment::At(time) => chooser.at(&name, *time, &mut choice.notices),
        };
        let taken = taken.map_err(|doubt| {
            format!("{doubt}. To restore the whole project, give a backup's ID from \"{listing}\"")
        })?;
        choice.snapshots.extend(taken.map(|it| (name.clone(), it)));
        let reason = match coverage {
            _ if choice.snapshots.contains_key(&name) => continue,
            Coverage::Unused | Coverage::Unwritten => continue,
            Coverage::LeftOut(reason) | Coverage::Missing(reason) => reason,
            _ if !is_restorable(state, &stack, &name) => "other services use it too".to_owned(),
            Coverage::Saved(_) => {
                unsaved = Some(name.clone());
                "the backup does not have it".to_owned()
            }
        };
        choice
            .notices
            .push(format!("{name} keeps its present data: {reason}"));
    }
    if choice.snapshots.is_empty() {
        return Err(
            "none of its volumes has such a backup: see \"orchctl volume snapshots\"".to_owned(),
        );
    }
    choice.check_tasks(state, &stack, unsaved.as_ref())?;
    choice.note_separated_volumes();
    if with_deployment {
        choice.deployment = Some(choice.common_deployment(state, &stack.name)?.key.number);
    } else {
        choice.note_other_deployment(state, &stack.name);
    }
    Ok(choice)
}

/// Whether a restore of a project may replace a volume: its own, or an external one that only it
/// mounts.
pub(super) fn is_restorable(state: &State, stack: &Stack, name: &String) -> bool {
    if stack.record.owns(name) {
        return true;
    }
    let users = state.volume(name).into_iter().flat_map(|it| &it.users);
    let services = Vec::from_iter(users.filter_map(|user| state.service(&user.service)));
    !services.is_empty()
        && services
            .iter()
            .all(|it| stack_of(&it.spec.labels) == Some(&stack.name))
}

/// What is known when a choice is made.
struct Chooser<'a, 's> {
    state: &'s State,
    stack: &'s Stack,
    repositories: &'a [Contents],
    checkpoints: Vec<Checkpoint<'a>>,
}

impl<'a> Chooser<'a, '_> {
    fn take_checkpoint(&self, choice: &mut Choice<'a>, name: &str) -> Result<(), String> {
        let (state, stack) = (self.state, self.stack);
        let writer = state.cluster().map(|cluster| cluster.writer());
        let found = Checkpoint::find(&self.checkpoints, writer.as_ref(), name)?;
        let volumes = found.volumes();
        for (&saved, &snapshot) in &volumes {
            let volume = stack.record.successor(saved, &stack.name);
            let contents = self.repositories.iter().find(|it| it.has(snapshot));
            if !is_restorable(state, stack, volume) {
                let notice = format!("{volume} is not restored: it is no longer the project's");
                choice.notices.push(notice);
            } else if volume == saved || !volumes.contains_key(volume) {
                choice
                    .snapshots
                    .extend(contents.map(|it| (volume.clone(), (it, snapshot))));
            }
        }
        if !found.is_complete() {
            choice.notices.push(format!("backup {name} is incomplete"));
        }
        if !is_of_cluster(state, found.first()) {
            choice
                .notices
                .push(format!("backup {name} was made by another cluster"));
        }
        if self
            .checkpoints
            .iter()
            .filter(|it| it.name == Some(name))
            .count()
            > 1
        {
            choice.notices.push(format!(
                "several backups have the name {name}, and {} is the newest complete one: to take \
                 another, give its ID from \"{}\"",
                found.short_id(),
                hint::compose(&stack.name, "backup ls")
            ));
        }
        Ok(())
    }

    /// The default snapshot of a volume. An anonymous one continues its earlier generations, whose
    /// data goes before the first backup of an empty one.
    fn last(&self, name: &str, notices: &mut Vec<String>) -> Result<Option<Stored<'a>>, String> {
        let (state, mut picks) = (self.state, Vec::new());
        let mut doubt = None;
        for volume in self.generations(name) {
            match defaults::pick(state, self.repositories, volume, None) {
                Ok(pick) if defaults::is_given_up(state, pick.chosen.snapshot) => {
                    let last = pick.chosen.snapshot.describe();
                    doubt = Some(format!(
                        "the data of volume {name} was removed after {last}, and hardly any was \
                         saved since"
                    ));
                }
                Ok(pick) => picks.push(pick),
                Err(NoChoice::Missing(_)) => {}
                Err(NoChoice::Doubt(reason)) if volume == name => return Err(reason),
                Err(NoChoice::Doubt(reason)) => doubt = Some(reason),
            }
        }
        // A volume that is full gets such backups too, as after an undo.
        let has_only_begun = |pick: &Pick<'_>| {
            let snapshot = pick.chosen.snapshot;
            let all = pick.contents.catalog.of(&snapshot.volume).iter();
            snapshot.is_of_beginning()
                && all.filter(|it| it.is_complete && !it.is_replaced()).count() == 1
        };
        let rank = |pick: &Pick<'_>| (!has_only_begun(pick), pick.chosen.snapshot.time);
        let last = picks.into_iter().max_by_key(rank);
        if let Some(doubt) = doubt
            && last.iter().all(has_only_begun)
        {
            return Err(doubt);
        }
        let notes = last.iter().flat_map(|pick| &pick.chosen.notes);
        notices.extend(notes.map(|note| format!("{name}: {note}")));
        Ok(last.map(|pick| (pick.contents, pick.chosen.snapshot)))
    }

    /// The names under which a volume has snapshots.
    fn generations(&self, name: &str) -> Vec<&'a String> {
        let mut volumes = Vec::from_iter(defaults::volumes(self.repositories));
        volumes.retain(|it| *it == name || is_same_anonymous(it, name, &self.stack.name));
        volumes
    }

    /// The last snapshot of the data that a volume had at a time.
    fn at(
        &self,
        name: &str,
        time: Timestamp,
        notices: &mut Vec<String>,
    ) -> Result<Option<Stored<'a>>, String> {
        let (state, mut all) = (self.state, Vec::new());
        let generations = self.generations(name);
        for contents in defaults::distinct(state, self.repositories, name) {
            let snapshots = generations.iter().flat_map(|it| contents.catalog.of(it));
            all.extend(
                snapshots
                    .filter(|it| it.is_complete)
                    .map(|it| (contents, it)),
            );
        }
        let has_own = all.iter().any(|(_, it)| is_of_cluster(state, it));
        let viewpoint = defaults::viewpoint(state, name);
        all.retain(|(_, snapshot)| match viewpoint.relation(snapshot) {
            Relation::Own | Relation::Inherited => true,
            Relation::Foreign => !has_own,
            Relation::Descendant | Relation::Sibling => false,
        });
        // A checkpoint counts from its end, so that no time takes only a part of it.
        let later = self.checkpoints.iter().filter(|it| it.time() > time);
        let too_late = later
            .flat_map(|it| &it.snapshots)
            .filter(|it| it.set().is_some());
        let too_late = BTreeSet::from_iter(too_late.map(|snapshot| &snapshot.id));
        let earlier = all
            .iter()
            .filter(|(_, it)| it.time <= time && !it.is_replaced() && !too_late.contains(&it.id));
        if let Some(last) = earlier.max_by_key(|(_, snapshot)| snapshot.time) {
            if has_own {
                return self.follow_replacement(name, &all, *last, time).map(Some);
            }
            notices.push(format!("{name}: its backup was made by another cluster"));
            return Ok(Some(*last));
        }
        // Its present data would be newer than that of all others.
        let has_existed = state
            .volume_by_name(name)
            .is_some_and(|of| of.meta.created_at <= time);
        match all.iter().min_by_key(|(_, snapshot)| snapshot.time) {
            Some((_, oldest)) if has_existed => Err(format!(
                "volume {name} has no backup from that time: its oldest is {}",
                oldest.describe()
            )),
            Some(_) | None => Ok(None),
        }
    }

    /// If the volume got other data between its `last` snapshot and `time`, that snapshot is of an
    /// abandoned history. The volume then had what it was restored from.
    fn follow_replacement(
        &self,
        name: &str,
        all: &[Stored<'a>],
        last: Stored<'a>,
        time: Timestamp,
    ) -> Result<Stored<'a>, String> {
        let Some(saved) = &last.1.timeline else {
            return Ok(last);
        };
        let present = self.state.volume_by_name(name).and_then(|it| it.timeline());
        let present = present.map(|it| (it.began_at, it.parent()));
        let recorded = all.iter().filter_map(|(_, it)| it.timeline.as_ref());
        let timelines = recorded
            .map(|it| (it.began_at, it.parent.as_ref()))
            .chain(present);
        let between = timelines.filter(|(at, _)| saved.began_at < *at && *at <= time);
        let Some((began_at, parent)) = between.max() else {
            return Ok(last);
        };
        let source = parent.and_then(|id| all.iter().find(|(_, it)| it.id.starts_with(id)));
        source.copied().ok_or_else(|| {
            format!(
                "volume {name} got other data at {}, which had no backup by that time",
                began_at.to_utc_text()
            )
        })
    }
}

/// Whether this cluster, or one that it was restored from, has made a snapshot.
fn is_of_cluster(state: &State, snapshot: &VolumeSnapshot) -> bool {
    let relation = defaults::viewpoint(state, &snapshot.volume).relation(snapshot);
    matches!(relation, Relation::Own | Relation::Inherited)
}

impl<'a> Choice<'a> {
    /// What the leader is asked for.
    pub fn source(&self) -> RestoreSource {
        let snapshots = self.snapshots.iter();
        let snapshots =
            snapshots.map(|(name, (contents, it))| (name.clone(), contents.address(it)));
        RestoreSource::Backup {
            snapshots: snapshots.collect(),
            deployment: self.deployment,
        }
    }

    /// Fails if running code would meet data from a later deployment, or would miss the restored
    /// data. `unsaved` is a mounted volume that gets none.
    fn check_tasks(
        &mut self,
        state: &State,
        stack: &Stack,
        unsaved: Option<&String>,
    ) -> Result<(), String> {
        let mut services = state.stack_services(&stack.name);
        if !services.any(|it| !it.is_stopped && !it.runs_once()) {
            return Ok(());
        }
        let mut snapshots = self.snapshots.values();
        if let Some(stamp) = snapshots.find_map(|(_, it)| defaults::later_deployment(state, it)) {
            return Err(defaults::describe_later_deployment(&stack.name, stamp));
        }
        let record = &stack.record;
        for name in self
            .snapshots
            .keys()
            .filter(|it| record.owns(it) && !record.is_mounted(it))
        {
            if let Some(unsaved) = unsaved {
                return Err(format!(
                    "its services no longer mount {name}, and the backup lacks {unsaved}: run \
                     \"{}\", repeat this command, and deploy the files that fit the backup",
                    hint::compose(&stack.name, "stop")
                ));
            }
            self.notices
                .push(format!("{name} is restored, but no service mounts it now"));
        }
        Ok(())
    }

    fn note_separated_volumes(&mut self) {
        for (name, (_, snapshot)) in &self.snapshots {
            let is_apart = |other: &&String| {
                let chosen = self.snapshots.get(*other);
                chosen.is_some_and(|(_, chosen)| chosen.backup != snapshot.backup)
            };
            if let Some(other) = snapshot.companions.iter().find(is_apart) {
                self.notices.push(format!(
                    "{name} was saved together with {other}, which comes from another backup"
                ));
            }
        }
    }

    fn stamps(&self) -> BTreeSet<Option<&'a DeploymentStamp>> {
        let snapshots = self.snapshots.values();
        snapshots
            .map(|(_, snapshot)| snapshot.deployment())
            .collect()
    }

    fn common_deployment<'s>(
        &self,
        state: &'s State,
        stack: &str,
    ) -> Result<&'s HistoryEntry, String> {
        const ADVICE: &str =
            "Stop the project, restore only its data, and deploy the files that fit it";
        let mut entries = Vec::new();
        for stamp in self.stamps() {
            let stamp = stamp
                .ok_or_else(|| format!("a backup does not say which deployment ran. {ADVICE}"))?;
            entries.push(entry_of(state, stack, stamp).ok_or_else(|| {
                format!("the history no longer has its deployment {stamp}. {ADVICE}")
            })?);
        }
        let newest = entries.pop().ok_or("there is no backup")?;
        match entries
            .iter()
            .find(|other| !restores_alike(state, newest, other))
        {
            None => Ok(newest),
            Some(other) => Err(format!(
                "its volumes were saved under the deployments {} and {}: choose another backup",
                other.key.number, newest.key.number
            )),
        }
    }

    fn note_other_deployment(&mut self, state: &State, stack: &str) {
        let Some(newest) = state.history(stack).next() else {
            return;
        };
        let differs = |stamp: &&DeploymentStamp| {
            entry_of(state, stack, stamp)
                .is_none_or(|then| then.key != newest.key && !restores_alike(state, then, newest))
        };
        let Some(stamp) = self.stamps().into_iter().flatten().find(differs) else {
            return;
        };
        let number = newest.key.number;
        self.notices.push(match entry_of(state, stack, stamp) {
            Some(_) => format!(
                "the data is from deployment {stamp}, but the project stays at deployment \
                 {number}: to return to both, add --with-deployment"
            ),
            None => format!(
                "the data is from a deployment of {}, which the history no longer has: the \
                 project keeps its present code",
                stamp.began_at.to_utc_text()
            ),
        });
    }
}

/// Numbers are used again after `down --all` or a restore of the cluster, so the time must match.
fn entry_of<'s>(
    state: &'s State,
    stack: &str,
    stamp: &DeploymentStamp,
) -> Option<&'s HistoryEntry> {
    let mut entries = state.history(stack).map(AsRef::<HistoryEntry>::as_ref);
    entries
        .find(|entry| entry.key.number == stamp.number && entry.meta.created_at == stamp.began_at)
}
