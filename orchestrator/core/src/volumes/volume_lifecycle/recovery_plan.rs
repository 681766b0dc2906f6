//! Decides what `volume recover` does with each volume that is lost or only in a repository.
//!
//! A restored state lacks the volumes that are younger than its backup, so the repositories say
//! which volumes there are.

use std::collections::{BTreeMap, BTreeSet};

use super::defaults::{self, Contents, Pick};
use super::first_backup::describe_passed_over;
use super::recovery::{Source, best_sources, lost_volumes};
use super::{first_backup, history};
use crate::base::ids::ClusterId;
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::Volume;
use crate::objects::backups::FirstStep;
use crate::store::State;
use crate::volumes::snapshots::{NoChoice, Relation, VolumeSnapshot};
use crate::volumes::volume_binding::{self, Group};

/// What a recovery does.
#[derive(Debug, Default)]
pub struct Plan<'a> {
    /// The volumes to bring back.
    pub sources: BTreeMap<String, Source>,
    /// Their snapshots, also where a copy is the better source.
    pub picks: BTreeMap<String, Pick<'a>>,
    /// Those for which the user has to choose a snapshot, with the reasons.
    pub doubts: BTreeMap<String, String>,
    /// The volumes whose backups are not in use, and are not restored either.
    pub skipped: BTreeMap<String, Skipped>,
}

/// Why a backup is not restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// With the way to restore it.
    pub reason: String,
    /// Whether tasks run without its data.
    pub is_needed: bool,
    /// Whether a user has removed its volume.
    pub is_removed: bool,
}

impl<'a> Plan<'a> {
    /// The plan for the whole cluster. The snapshots of `writer` go before the default ones.
    pub fn new(state: &State, repositories: &'a [Contents], writer: Option<&ClusterId>) -> Self {
        let (mut plan, lost) = (Self::default(), lost_volumes(state));
        let mut names = BTreeSet::from_iter(lost.iter().map(|volume| &volume.name));
        for name in defaults::volumes(repositories) {
            if names.contains(name) || planted::is(Fault::RecoverOnlyRecords) {
                continue;
            }
            let skipped = match state.volume(name) {
                None => reason_to_skip(state, repositories, name, writer),
                Some(volume) => match passed_over(state, repositories, volume) {
                    None => continue,
                    Some(_) if has_only_project_files(state, volume) => None,
                    Some(reason) => Some(Skipped {
                        reason,
                        is_needed: true,
                        is_removed: false,
                    }),
                },
            };
            if let Some(skipped) = skipped {
                plan.skipped.insert(name.clone(), skipped);
            } else {
                names.insert(name);
            }
        }
        for name in &names {
            plan.take(name, defaults::pick(state, repositories, name, writer));
        }
        plan.align(state);
        plan.spare_later_data(state);
        let times = plan
            .picks
            .iter()
            .map(|(name, pick)| (name.clone(), taken_at(state, pick.chosen.snapshot)));
        plan.sources = best_sources(state, &lost, &times.collect());
        for name in names {
            let source = plan
                .picks
                .get(name)
                .map_or(Source::Nothing, |_| Source::Snapshot);
            plan.sources.entry(name.clone()).or_insert(source);
        }
        plan
    }

    fn take(&mut self, name: &str, choice: Result<Pick<'a>, NoChoice>) {
        self.picks.remove(name);
        match choice {
            Ok(pick) => drop(self.picks.insert(name.to_owned(), pick)),
            Err(NoChoice::Doubt(reason)) => drop(self.doubts.insert(name.to_owned(), reason)),
            Err(NoChoice::Missing(_)) => {}
        }
    }

    /// Leaves a project's mounted volumes to the user if it has data from a deployment that the
    /// state lacks. That deployment may also have begun other anonymous volumes.
    fn spare_later_data(&mut self, state: &State) {
        let mut later = BTreeMap::new();
        for snapshot in self.picks.values().map(|pick| pick.chosen.snapshot) {
            let stamp = defaults::later_deployment(state, snapshot);
            later.extend(snapshot.project.iter().map(|it| &it.stack).zip(stamp));
        }
        for (stack, stamp) in later {
            let services = state.stack_services(stack);
            for volume in services.flat_map(|service| state.volumes_of(&service.id)) {
                if self.picks.contains_key(&volume.name) {
                    let reason = defaults::describe_later_deployment(stack, stamp);
                    let doubt = format!("volume {}: {reason}", volume.name);
                    self.take(&volume.name, Err(NoChoice::Doubt(doubt)));
                }
            }
        }
    }

    /// Takes the volumes of a backup from that backup, beginning with the newest one.
    fn align(&mut self, state: &State) {
        let mut leads = Vec::from_iter(self.picks.values().cloned());
        // Store versions also rise from a writer to its successor.
        leads.sort_by_key(|pick| std::cmp::Reverse(pick.chosen.snapshot.order()));
        let mut open = BTreeSet::from_iter(self.picks.keys().cloned());
        for Pick { contents, chosen } in leads {
            let lead = chosen.snapshot;
            if !open.remove(&lead.volume) {
                continue;
            }
            for name in lead.companions.iter().filter(|name| open.remove(*name)) {
                if self.picks[name].chosen.snapshot.backup != lead.backup {
                    let beside =
                        defaults::viewpoint(state, name).choose_beside(&contents.catalog, lead);
                    self.take(name, beside.map(|chosen| Pick { contents, chosen }));
                }
            }
        }
    }

    /// The snapshots that one restore takes together with a volume's, so that no task starts on
    /// some of them.
    pub fn companions(&self, state: &State, name: &String) -> BTreeMap<String, String> {
        let Some(lead) = self.picks.get(name) else {
            return BTreeMap::new();
        };
        let owner = |name| state.volume(name).and_then(|volume| volume.owner());
        let group = Group::of(state, [name]);
        let members = group.volumes().map(|member| &member.name);
        let related = members.chain(&lead.chosen.snapshot.companions);
        let companions = related.filter_map(|other| {
            let pick = self.picks.get(other)?;
            let is_apart = owner(name)
                .zip(owner(other))
                .is_some_and(|(own, its)| own != its);
            let is_restored = self.sources.get(other) == Some(&Source::Snapshot);
            (other != name
                && is_restored
                && !is_apart
                && pick.contents.location == lead.contents.location)
                .then(|| (other.clone(), pick.chosen.snapshot.id.clone()))
        });
        companions.collect()
    }
}

/// Names the backup that a volume has started without, even if its node has yet to look for one.
fn passed_over(state: &State, repositories: &[Contents], volume: &Volume) -> Option<String> {
    let mut checked = volume.clone();
    if let Some(first) = &volume.backups.first
        && first.step == FirstStep::Check
        && let Some(contents) = repositories
            .iter()
            .find(|own| own.secret == first.repository)
    {
        let earlier = defaults::viewpoint(state, &volume.name).earlier(&contents.catalog);
        first_backup::surveyed(state, &mut checked, earlier.map(VolumeSnapshot::summary));
    }
    describe_passed_over(state, &checked)
}

/// Whether it is a project's directory in which a restore would replace no write.
fn has_only_project_files(state: &State, volume: &Volume) -> bool {
    let owner = volume.owner().and_then(|id| state.node(id));
    volume.backups.last.is_none()
        && volume.operation.is_none()
        && owner.is_some_and(|node| node.has_unchanged_volume(&volume.name))
}

/// The leader's time of a snapshot if it has one, as in an automatic recovery.
fn taken_at(state: &State, snapshot: &VolumeSnapshot) -> Timestamp {
    let last = state
        .volume(&snapshot.volume)
        .and_then(|volume| volume.backups.last.as_ref());
    last.filter(|last| snapshot.id.starts_with(&last.id))
        .map_or(snapshot.time, |last| last.taken_at)
}

/// The snapshot that a restore would take, or else the best one of a doubtful choice.
fn snapshot_to_offer<'a>(
    state: &State,
    repositories: &'a [Contents],
    name: &str,
    writer: Option<&ClusterId>,
) -> Option<(&'a Contents, &'a VolumeSnapshot)> {
    if let Ok(pick) = defaults::pick(state, repositories, name, writer) {
        return Some((pick.contents, pick.chosen.snapshot));
    }
    let viewpoint = defaults::viewpoint(state, name);
    repositories.iter().find_map(|contents| {
        let catalog = &contents.catalog;
        Some((
            contents,
            viewpoint.best(catalog).or(catalog.of(name).last())?,
        ))
    })
}

/// Why a volume without a record is not brought back.
fn reason_to_skip(
    state: &State,
    repositories: &[Contents],
    name: &str,
    writer: Option<&ClusterId>,
) -> Option<Skipped> {
    let viewpoint = defaults::viewpoint(state, name);
    let (contents, snapshot) = snapshot_to_offer(state, repositories, name, writer)?;
    let is_wanted = writer.is_some() && snapshot.writer() == writer;
    let is_strange = matches!(
        viewpoint.relation(snapshot),
        Relation::Foreign | Relation::Descendant
    );
    let mut copies = volume_binding::sightings(state, name);
    copies.retain(|seen| seen.node.may_serve() && seen.copy.is_in_place);
    let survivor = copies.iter().find(|seen| !seen.is_test_data(state));
    let mut holders = state.nodes().filter(|node| {
        node.may_serve()
            && node.has_volume(name)
            && copies.iter().all(|seen| seen.node.id != node.id)
    });
    let is_removed = history::was_removed(state, name, &snapshot.summary());
    let (fact, is_needed) = if !snapshot.is_complete {
        (
            "none of its backups is known to be complete".to_owned(),
            false,
        )
    } else if is_strange && !is_wanted {
        // A project's directory has no record, and so no check, until a task writes to it.
        let is_unfilled = state.tasks_mounting(name).any(|task| task.is_wanted())
            && holders.any(|node| node.has_unchanged_volume(name))
            && viewpoint.relation(snapshot) == Relation::Foreign;
        ("only another cluster has saved it".to_owned(), is_unfilled)
    } else if is_removed {
        ("it was removed, or is no longer tracked".to_owned(), false)
    } else if let Some(seen) = survivor {
        (
            format!(
                "{} has a copy, so deploy its service again",
                seen.node.name()
            ),
            false,
        )
    } else {
        let node = holders.find(|node| !node.has_unchanged_volume(name))?;
        (
            format!("{} has other data under this name", node.name()),
            true,
        )
    };
    let reason = format!(
        "{fact}. To restore its backup of {}, run \"orchctl volume restore --from {} --snapshot \
         {:.8} {name}\"",
        snapshot.time.to_utc_text(),
        contents.secret,
        snapshot.id
    );
    Some(Skipped {
        reason,
        is_needed,
        is_removed: is_removed && !is_needed,
    })
}
