//! Chooses the snapshot of a restore.
//!
//! A cluster's own snapshots come first, then its predecessor's, and so on. Among those of one
//! writer, the sequence number decides. Timelines and clocks decide only between snapshots without
//! one. A removed namesake's snapshots are never the default, and leave a doubt until the new
//! volume has more than its first backup. Whatever might be newer than the chosen snapshot is named
//! in a note.

use std::collections::BTreeMap;

use super::catalog::Catalog;
use super::relation::Relation;
use super::tags::VolumeSnapshot;
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::backups::Anchor;
use crate::objects::lineage::{Origin, Timeline};
use crate::objects::operation::{Fetched, SnapshotChoice};
use crate::objects::writer::{Beginning, Position, Writer};

/// What the cluster knows of the volume whose snapshot is chosen.
#[derive(Debug, Clone)]
pub struct Viewpoint<'a> {
    /// The volume's name.
    pub volume: &'a str,
    /// Without one, all snapshots count as foreign.
    pub writer: Option<Writer>,
    /// That of its current copy, if there is one.
    pub timeline: Option<&'a Timeline>,
    /// That of its record.
    pub anchor: Option<&'a Anchor>,
    /// See [`crate::objects::backups::Backups::since`].
    pub since: Option<&'a Beginning>,
}

/// The snapshot that a restore takes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen<'a> {
    /// The snapshot.
    pub snapshot: &'a VolumeSnapshot,
    /// What the user should know, such as another snapshot that may have been meant.
    pub notes: Vec<String>,
    /// Whether a restore takes it without being given an ID.
    pub is_default: bool,
}

impl Chosen<'_> {
    /// What the worker of a restore reports.
    pub fn report(&self) -> Fetched {
        Fetched {
            snapshot: self.snapshot.summary(),
            is_default: self.is_default,
        }
    }
}

/// Why no snapshot is chosen.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoChoice {
    /// There is none.
    #[error("{0}")]
    Missing(String),
    /// The user has to choose.
    #[error("{0}")]
    Doubt(String),
}

/// The highest one is the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// `None` for a writer that is neither this one nor a predecessor.
    generation: Option<usize>,
    sequence: u64,
    is_of_timeline: bool,
    is_origin: bool,
    time: Timestamp,
}

/// Names a snapshot that the user can restore instead.
pub(super) fn offer(reason: &str, other: &VolumeSnapshot) -> String {
    let (described, id) = (other.describe(), &other.id);
    format!("{reason} {described}: to restore that, use \"volume restore --snapshot {id:.8}\"")
}

impl<'a> From<&'a SnapshotChoice> for Viewpoint<'a> {
    fn from(choice: &'a SnapshotChoice) -> Self {
        Self {
            volume: &choice.volume,
            writer: choice.writer.clone(),
            timeline: choice.timeline.as_ref(),
            anchor: choice.anchor.as_ref(),
            since: choice.since.as_ref(),
        }
    }
}

impl Viewpoint<'_> {
    /// The snapshot whose ID begins with `id`, or else the default one.
    pub fn choose<'a>(
        &self,
        catalog: &'a Catalog,
        id: Option<&str>,
    ) -> Result<Chosen<'a>, NoChoice> {
        let (name, default) = (self.volume, self.default(catalog));
        let Some(id) = id.map(str::to_ascii_lowercase) else {
            return default;
        };
        let all = catalog.of(name).iter();
        let snapshot = match Vec::from_iter(all.filter(|own| own.id.starts_with(&id)))[..] {
            [snapshot] => snapshot,
            [] => {
                return Err(NoChoice::Missing(format!(
                    "the repository has no {}snapshot {id} of volume {name}: see \"orchctl volume \
                     snapshots {name}\"",
                    catalog.gap().map_or("", |_| "readable ")
                )));
            }
            _ => {
                return Err(NoChoice::Doubt(format!(
                    "several snapshots of volume {name} begin with {id}: give more digits"
                )));
            }
        };
        if let Some(default) = default.ok().filter(|default| default.snapshot == snapshot) {
            return Ok(default);
        }
        let mut notes = Vec::from_iter(self.note_on_author(snapshot));
        if !snapshot.is_complete {
            notes.push("its backup did not finish, so it may lack files".to_owned());
        }
        Ok(Chosen {
            snapshot,
            notes,
            is_default: false,
        })
    }

    /// The default snapshot, unless that only stands in for a newer one that has vanished.
    pub fn choose_for_verification<'a>(
        &self,
        catalog: &'a Catalog,
    ) -> Result<&'a VolumeSnapshot, NoChoice> {
        let snapshot = self.latest(catalog)?.snapshot;
        self.note_on_loss(snapshot)
            .map_or(Ok(snapshot), |loss| Err(NoChoice::Missing(loss)))
    }

    /// Who has made a snapshot.
    pub fn relation(&self, snapshot: &VolumeSnapshot) -> Relation {
        let Some((own, other)) = self.writer.as_ref().zip(snapshot.writer()) else {
            return Relation::Foreign;
        };
        if other == own.id() {
            Relation::Own
        } else if own.generation_of(other).is_some() {
            Relation::Inherited
        } else if snapshot.cluster.as_ref() != Some(&own.cluster) {
            Relation::Foreign
        } else if own.forks.is_empty() || snapshot.predecessors.contains(own.id()) {
            Relation::Descendant
        } else {
            Relation::Sibling
        }
    }

    /// The best complete snapshot, even if there is a doubt about it.
    pub fn best<'a>(&self, catalog: &'a Catalog) -> Option<&'a VolumeSnapshot> {
        self.best_of(catalog.of(self.volume).iter())
    }

    /// The best backup of another timeline than the current one. `None` if other writers have last
    /// saved the current one: the cluster has then taken over a volume with its data.
    pub fn earlier<'a>(&self, catalog: &'a Catalog) -> Option<&'a VolumeSnapshot> {
        let all = catalog.of(self.volume).iter();
        let candidates = all.filter(|snapshot| match self.relation(snapshot) {
            Relation::Own => !self.is_of_timeline(snapshot),
            Relation::Descendant => false,
            Relation::Inherited | Relation::Sibling | Relation::Foreign => true,
        });
        self.best_of(candidates)
            .filter(|best| !self.is_of_timeline(best))
    }

    fn best_of<'a>(
        &self,
        snapshots: impl Iterator<Item = &'a VolumeSnapshot>,
    ) -> Option<&'a VolumeSnapshot> {
        self.newest_by_writer(snapshots)
            .into_iter()
            .max_by_key(|snapshot| {
                let rank = self.rank(snapshot);
                // Sequence numbers of unrelated writers cannot be compared.
                let sequence = rank.generation.map_or(0, |_| rank.sequence);
                let is_related = self.relation(snapshot) != Relation::Foreign;
                (
                    rank.generation.is_some() || is_related,
                    Rank { sequence, ..rank },
                )
            })
    }

    fn newest_by_writer<'a>(
        &self,
        snapshots: impl Iterator<Item = &'a VolumeSnapshot>,
    ) -> Vec<&'a VolumeSnapshot> {
        let mut newest = BTreeMap::new();
        for snapshot in snapshots.filter(|it| self.is_candidate(it) && !self.is_of_namesake(it)) {
            let known = newest.entry(snapshot.writer()).or_insert(snapshot);
            if self.rank(snapshot) >= self.rank(known) {
                *known = snapshot;
            }
        }
        newest.into_values().collect()
    }

    /// Whether it can be the default. Replaced data can once the user has returned to it.
    fn is_candidate(&self, snapshot: &VolumeSnapshot) -> bool {
        let is_anchor = self
            .anchor
            .is_some_and(|it| snapshot.id.starts_with(&it.snapshot));
        snapshot.is_complete && (!snapshot.is_replaced() || is_anchor)
    }

    /// Whether it is of a volume with this name that a user has removed before this one began. A
    /// restore from it makes it this volume's own.
    pub fn is_of_namesake(&self, snapshot: &VolumeSnapshot) -> bool {
        let (Some(writer), Some(since), Some(made)) =
            (&self.writer, self.since, &snapshot.position)
        else {
            return false;
        };
        let order = |at: &Position| (writer.generation_of(&at.writer), at.sequence);
        let anchor = self.anchor.map(|anchor| &anchor.snapshot);
        // A restored state does not remember all that its predecessors have saved.
        let remover = since.removed_by.as_ref();
        let is_removed =
            remover.is_some_and(|id| writer.generation_of(&made.writer) < writer.generation_of(id));
        (is_removed || writer.remembers(made, snapshot.time))
            && order(made) < order(&since.position)
            && !anchor.is_some_and(|id| snapshot.id.starts_with(id))
            && !self.is_of_timeline(snapshot)
    }

    /// Only the user knows whether the removal of a namesake was meant.
    fn default<'a>(&self, catalog: &'a Catalog) -> Result<Chosen<'a>, NoChoice> {
        let complete = catalog
            .of(self.volume)
            .iter()
            .filter(|it| self.is_candidate(it));
        let (removed, own): (Vec<_>, Vec<_>) = complete.partition(|it| self.is_of_namesake(it));
        let Some(removed) = removed.into_iter().max_by_key(|it| self.rank(it)) else {
            return self.latest(catalog);
        };
        let present = match own[..] {
            [] => "no backup since".to_owned(),
            [first] if first.is_of_beginning() && self.anchor.is_none_or(|it| !it.is_restore) => {
                format!("only its first backup since, {}", first.describe())
            }
            _ => return self.latest(catalog),
        };
        Err(NoChoice::Doubt(format!(
            "volume {0} was removed and created again, and has {present}. The removed data is in \
             {1}. Choose with \"orchctl volume restore --snapshot ID {0}\"",
            self.volume,
            removed.describe()
        )))
    }

    fn latest<'a>(&self, catalog: &'a Catalog) -> Result<Chosen<'a>, NoChoice> {
        let (name, all) = (self.volume, catalog.of(self.volume));
        if let Some(gap) = catalog.gap()
            && !planted::is(Fault::TrustPartialListing)
        {
            return Err(NoChoice::Doubt(format!(
                "{gap}. To restore a readable snapshot of volume {name}, use --snapshot"
            )));
        }
        let Some(snapshot) = self.best(catalog) else {
            return Err(NoChoice::Missing(
                match all.iter().rfind(|it| !it.is_replaced()) {
                    None => format!("the repository has no snapshot of volume {name}"),
                    Some(last) => format!(
                        "the repository has no complete snapshot of volume {name}: to restore {}, \
                     which may lack files, use --snapshot {:.8}",
                        last.describe(),
                        last.id
                    ),
                },
            ));
        };
        let newest = self.newest_by_writer(all.iter());
        if self.is_in_doubt(snapshot, &newest) {
            return Err(NoChoice::Doubt(self.describe_doubt(&newest)));
        }
        Ok(Chosen {
            snapshot,
            notes: self.notes(snapshot, all),
            is_default: true,
        })
    }

    /// Nothing in a repository says whether a restored cluster was a rehearsal or the successor.
    fn is_in_doubt(&self, best: &VolumeSnapshot, newest: &[&VolumeSnapshot]) -> bool {
        let mut others = newest.iter().filter(|other| other.id != best.id);
        if self.rank(best).generation.is_none() {
            return self.relation(best) != Relation::Foreign
                || others.any(|other| other.cluster == best.cluster);
        }
        !self.counts_as_own(best)
            && others
                .any(|other| self.relation(other) == Relation::Sibling && other.time >= best.time)
    }

    fn counts_as_own(&self, snapshot: &VolumeSnapshot) -> bool {
        self.rank(snapshot).generation == self.writer.as_ref().map(|own| own.forks.len())
    }

    fn describe_doubt(&self, newest: &[&VolumeSnapshot]) -> String {
        let candidates = newest.iter().map(|snapshot| {
            let writer = snapshot.writer().map_or("unknown", |id| id.as_str());
            let author = self.relation(snapshot).author();
            format!("{} by writer {writer:.12} ({author})", snapshot.describe())
        });
        format!(
            "volume {} has backups of a restored cluster, which may have been a rehearsal. Choose \
             with \"volume restore --snapshot ID\" or \"volume recover --all --writer ID\": {}",
            self.volume,
            Vec::from_iter(candidates).join("; ")
        )
    }

    fn rank(&self, snapshot: &VolumeSnapshot) -> Rank {
        let anchor = self
            .anchor
            .filter(|anchor| snapshot.id.starts_with(&anchor.snapshot));
        let Some((anchor, writer)) = anchor.zip(self.writer.as_ref()) else {
            return self.rank_as_made(snapshot);
        };
        Rank {
            generation: writer.generation_of(&anchor.position.writer),
            sequence: anchor.position.sequence,
            ..self.rank_as_made(snapshot)
        }
    }

    fn rank_as_made(&self, snapshot: &VolumeSnapshot) -> Rank {
        let writers = self.writer.as_ref().zip(snapshot.writer());
        Rank {
            generation: writers.and_then(|(own, other)| own.generation_of(other)),
            sequence: snapshot.sequence(),
            is_of_timeline: self.is_of_timeline(snapshot) || self.is_ahead(snapshot),
            is_origin: self.is_origin(snapshot),
            time: snapshot.time,
        }
    }

    fn is_of_cluster(&self, snapshot: &VolumeSnapshot) -> bool {
        matches!(self.relation(snapshot), Relation::Own | Relation::Inherited)
    }

    /// The time decides for a snapshot that records no timeline.
    fn is_of_timeline(&self, snapshot: &VolumeSnapshot) -> bool {
        self.timeline.is_some_and(|own| match &snapshot.timeline {
            Some(timeline) => timeline.id == own.id,
            None => self.is_of_cluster(snapshot) && snapshot.time >= own.began_at,
        })
    }

    /// Whether it is of a timeline that this cluster began after its record was saved.
    fn is_ahead(&self, snapshot: &VolumeSnapshot) -> bool {
        let both = self.timeline.zip(snapshot.timeline.as_ref());
        self.is_of_cluster(snapshot) && both.is_some_and(|(own, its)| its.began_at > own.began_at)
    }

    /// Whether the volume was restored from it.
    fn is_origin(&self, snapshot: &VolumeSnapshot) -> bool {
        let parent = self.timeline.and_then(Timeline::parent);
        parent.is_some_and(|id| snapshot.id.starts_with(id))
    }

    fn started_empty(&self, snapshot: &VolumeSnapshot) -> bool {
        match &snapshot.timeline {
            Some(timeline) => timeline.started_empty,
            None => {
                let is_empty = self.timeline.is_some_and(|own| own.origin == Origin::Empty);
                is_empty && self.is_of_timeline(snapshot)
            }
        }
    }

    fn share_timeline(&self, first: &VolumeSnapshot, second: &VolumeSnapshot) -> bool {
        match (self.is_of_timeline(first), self.is_of_timeline(second)) {
            (false, false) => first.has_timeline_of(second),
            (first, second) => first && second,
        }
    }

    fn note_on_author(&self, snapshot: &VolumeSnapshot) -> Option<String> {
        let is_strange = self.writer.is_some() && !self.is_of_cluster(snapshot);
        is_strange.then(|| format!("it was made by {}", self.relation(snapshot).author()))
    }

    /// Says so if the record knows a later backup than the default one.
    fn note_on_loss(&self, default: &VolumeSnapshot) -> Option<String> {
        let anchor = self.anchor.filter(|anchor| !anchor.is_restore)?;
        let generation = self.writer.as_ref()?.generation_of(&anchor.position.writer);
        let rank = self.rank(default);
        ((rank.generation, rank.sequence) < (generation, anchor.position.sequence)).then(|| {
            format!(
                "its last backup, snapshot {:.8}, is missing or incomplete in this repository",
                anchor.snapshot
            )
        })
    }

    /// Why the user may have meant `other`, as the beginning of a sentence.
    fn reason_for(&self, other: &VolumeSnapshot, chosen: &VolumeSnapshot) -> Option<String> {
        let (relation, is_later) = (self.relation(other), other.time > chosen.time);
        let has_same_writer = other.writer() == chosen.writer();
        let is_newer = match has_same_writer {
            true => other.order() > chosen.order(),
            false => {
                is_later
                    || self.rank_as_made(other).generation > self.rank_as_made(chosen).generation
            }
        };
        let author = relation.author();
        Some(match (other.is_complete, is_newer) {
            (false, true) => "an unfinished backup has left the newer".to_owned(),
            (false, false) => return None,
            (true, true) if has_same_writer => "a replaced copy has the newer".to_owned(),
            (true, true) => format!("{author} has the newer"),
            _ if relation == Relation::Sibling && !self.counts_as_own(chosen) => {
                format!("{author} has")
            }
            _ if is_later => "a clock was wrong, because an earlier backup is".to_owned(),
            _ if self.started_empty(chosen)
                && relation != Relation::Descendant
                && !self.share_timeline(chosen, other) =>
            {
                "this copy started empty, and an earlier one has".to_owned()
            }
            _ => return None,
        })
    }

    /// Offers the latest snapshot for each reason. A clock may have been wrong, so the time decides
    /// only between the last snapshots of different writers.
    fn notes(&self, chosen: &VolumeSnapshot, all: &[VolumeSnapshot]) -> Vec<String> {
        let others = all.iter().filter(|other| other.id != chosen.id);
        let reasons = others.filter_map(|other| Some((self.reason_for(other, chosen)?, other)));
        let mut reasons = Vec::from_iter(reasons);
        reasons.sort_by_key(|(_, other)| other.order());
        let mut by_writer = BTreeMap::new();
        for (reason, other) in reasons {
            by_writer.insert((reason, other.writer()), other);
        }
        let mut by_time = Vec::from_iter(by_writer);
        by_time.sort_by_key(|(_, other)| (other.time, &other.id));
        let mut latest = BTreeMap::new();
        for ((reason, _), other) in by_time {
            latest.insert(reason, other);
        }
        let offers = latest
            .into_iter()
            .map(|(reason, other)| offer(&reason, other));
        let facts = [self.note_on_author(chosen), self.note_on_loss(chosen)];
        facts.into_iter().flatten().chain(offers).collect()
    }
}
