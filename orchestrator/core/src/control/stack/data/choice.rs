//! Chooses the snapshots and the deployment that the restore of a project takes.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::data::{RestoreSource, SnapshotAddress};
use orch_project::hint;
use orch_project::labels::is_same_anonymous;
use orch_project::record::OwnedVolume;

use super::sets::{FoundSet, find_set, is_of_cluster, sets};
use super::survey::{Coverage, survey};
use crate::base::time::Timestamp;
use crate::control::stack::current_stack;
use crate::control::stack::history::restores_alike;
use crate::objects::backups::DeploymentStamp;
use crate::objects::{HistoryEntry, Stack};
use crate::store::State;
use crate::volumes::snapshots::{NoChoice, Relation, VolumeSnapshot};
use crate::volumes::volume_lifecycle::defaults::{self, Contents};

const END_OF_TIME: Timestamp = Timestamp::from_nanos(u64::MAX);

/// Which backup a user means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Moment {
    /// The one that `volume restore` would take of each volume.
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
    pub snapshots: BTreeMap<String, (&'a Contents, &'a VolumeSnapshot)>,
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
    if stack.record.volumes.is_empty() {
        return Err("it has no volumes: deploy it first".to_owned());
    }
    let mut choice = Choice::default();
    if let Moment::Named(name) = moment {
        choice.take_set(&stack, &sets(state, &stack.name, repositories), name)?;
    }
    for (name, coverage) in survey(state, &stack) {
        match (&coverage, moment) {
            (Coverage::LeftOut(_), _) | (_, Moment::Named(_)) => {}
            (_, Moment::Last) => {
                choice.take_last(state, repositories, &name)?;
                let kind = stack.record.volumes.get(&name);
                // Only its earlier generations may have backups.
                if matches!(kind, Some(OwnedVolume::Anonymous(_)))
                    && !choice.snapshots.contains_key(&name)
                {
                    choice.take_at(state, repositories, &stack.name, &name, END_OF_TIME)?;
                }
            }
            (_, Moment::At(time)) => {
                choice.take_at(state, repositories, &stack.name, &name, *time)?
            }
        }
        let reason = match coverage {
            _ if choice.snapshots.contains_key(&name) => continue,
            Coverage::Unused | Coverage::Unwritten => continue,
            Coverage::LeftOut(reason) => reason,
            Coverage::Unprotected => "it has no repository".to_owned(),
            Coverage::Saved(_) => "the backup does not have it".to_owned(),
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
    choice.note_separated_volumes();
    if with_deployment {
        choice.deployment = Some(choice.common_deployment(state, &stack.name)?.key.number);
    } else {
        choice.note_other_deployment(state, &stack.name);
    }
    Ok(choice)
}

impl<'a> Choice<'a> {
    /// What the leader is asked for.
    pub fn source(&self) -> RestoreSource {
        let snapshots = self.snapshots.iter().map(|(name, (contents, snapshot))| {
            let address = SnapshotAddress {
                repository: contents.secret.clone(),
                volume: snapshot.volume.clone(),
                id: snapshot.id.clone(),
            };
            (name.clone(), address)
        });
        RestoreSource::Backup {
            snapshots: snapshots.collect(),
            deployment: self.deployment,
        }
    }

    fn take_set(&mut self, stack: &Stack, all: &[FoundSet<'a>], name: &str) -> Result<(), String> {
        let found = find_set(all, name).map_err(|reason| {
            format!(
                "{reason}: see \"{}\"",
                hint::compose(&stack.name, "backup ls")
            )
        })?;
        if !found.is_complete() {
            return Err(format!(
                "backup {name} is incomplete: \"orchctl volume restore\" restores single volumes"
            ));
        }
        for (saved, snapshot) in found.volumes() {
            let members = stack.record.services.values();
            let mut mounted = members.flat_map(|member| &member.volumes);
            let successor = mounted.find(|name| is_same_anonymous(name, saved, &stack.name));
            let volume = successor.unwrap_or(saved);
            if matches!(
                stack.record.volumes.get(volume),
                None | Some(OwnedVolume::External)
            ) {
                self.notices.push(format!(
                    "{volume} is not restored: the project no longer has it"
                ));
            } else {
                self.snapshots.insert(volume.clone(), snapshot);
            }
        }
        if !is_of_cluster(found.relation) {
            self.notices
                .push(format!("backup {name} was made by another cluster"));
        }
        let namesakes = all
            .iter()
            .filter(|other| other.set.name.as_deref() == Some(name));
        if namesakes.count() > 1 {
            self.notices.push(format!(
                "several backups have the name {name}, and {} is the newest complete one: to take \
                 another, give its ID from \"{}\"",
                found.short_id(),
                hint::compose(&stack.name, "backup ls")
            ));
        }
        Ok(())
    }

    fn take_last(
        &mut self,
        state: &State,
        repositories: &'a [Contents],
        name: &str,
    ) -> Result<(), String> {
        let pick = match defaults::pick(state, repositories, name, None) {
            Ok(pick) => pick,
            Err(NoChoice::Missing(_)) => return Ok(()),
            Err(NoChoice::Doubt(doubt)) => return Err(doubt),
        };
        let notes = pick.chosen.notes.iter();
        self.notices
            .extend(notes.map(|note| format!("{name}: {note}")));
        self.snapshots
            .insert(name.to_owned(), (pick.contents, pick.chosen.snapshot));
        Ok(())
    }

    fn take_at(
        &mut self,
        state: &State,
        repositories: &'a [Contents],
        stack: &str,
        name: &str,
        time: Timestamp,
    ) -> Result<(), String> {
        let viewpoint = defaults::viewpoint(state, name);
        let mut all = Vec::new();
        for contents in defaults::distinct(state, repositories, name) {
            let volumes = contents.catalog.volumes();
            let generations =
                volumes.filter(|of| *of == name || is_same_anonymous(of, name, stack));
            let snapshots = generations.flat_map(|volume| contents.catalog.of(volume));
            let complete = snapshots.filter(|own| own.is_complete);
            all.extend(complete.map(|snapshot| (contents, snapshot)));
        }
        let has_own = all
            .iter()
            .any(|(_, own)| is_of_cluster(viewpoint.relation(own)));
        all.retain(|(_, snapshot)| match viewpoint.relation(snapshot) {
            Relation::Own | Relation::Inherited => true,
            Relation::Foreign => !has_own,
            Relation::Descendant | Relation::Sibling => false,
        });
        // A project's backup counts from its end, so that no time takes only a part of it.
        let all_sets = sets(state, stack, repositories);
        let later_sets = all_sets.iter().filter(|found| found.time > time);
        let too_late = later_sets.flat_map(|found| &found.snapshots);
        let too_late = BTreeSet::from_iter(too_late.map(|(_, snapshot)| &snapshot.id));
        let earlier = all
            .iter()
            .filter(|(_, snapshot)| snapshot.time <= time && !too_late.contains(&snapshot.id));
        if let Some(last) = earlier.max_by_key(|(_, snapshot)| snapshot.time) {
            self.snapshots.insert(name.to_owned(), *last);
            if !has_own {
                self.notices
                    .push(format!("{name}: its backup was made by another cluster"));
            }
            return Ok(());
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
            Some(_) | None => Ok(()),
        }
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
        if let Some(stamp) = self.stamps().into_iter().flatten().find(differs) {
            self.notices.push(format!(
                "the data is from deployment {stamp}, but the project stays at deployment {}: to \
                 return to both, add --with-deployment",
                newest.key.number
            ));
        }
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
