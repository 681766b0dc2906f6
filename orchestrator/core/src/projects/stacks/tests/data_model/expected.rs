//! What the guide to project backups promises, without volumes, copies or snapshots.

use std::collections::BTreeMap;

use proptest::sample::Index;

use super::{ANONYMOUS, Data, Event, KEYS, NAMED, Restore, Seen};
use crate::base::time::Timestamp;
use crate::control::stack::data::Moment;
use crate::projects::stacks::tests::world::SHOP;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Absent,
    Up,
    Down,
}

/// Data to return to.
#[derive(Debug, Clone, Default)]
pub(super) struct Point {
    data: Data,
    /// The code that comes back with it.
    version: Option<usize>,
}

/// What a restore without arguments does.
#[derive(Debug, Clone, Default)]
enum Unasked {
    Takes(Data),
    /// Only a removed namesake has a real backup.
    Refuses,
    /// The guide does not say.
    #[default]
    Unspecified,
}

/// One restore.
pub(super) struct Case {
    pub arguments: Restore,
    /// `None` if it must be refused.
    pub result: Option<Point>,
}

#[derive(Default)]
pub(super) struct Expected {
    pub status: Status,
    /// Whether a project of its name was removed. A recovery may then leave the choice to the user.
    pub has_namesake: bool,
    data: Data,
    version: usize,
    /// What the last backup of each volume has.
    saved: Data,
    unasked: Unasked,
    named: Vec<(String, Point)>,
    /// Times at which the data was that of a backup.
    moments: Vec<(Timestamp, Data)>,
    /// What restores have replaced, the last one at the end.
    replaced: Vec<Point>,

    is_restored_while_down: bool,
}

impl Expected {
    pub(super) fn seen(&self) -> Seen {
        if self.status != Status::Up {
            return Seen {
                versions: BTreeMap::new(),
                data: Data::new(),
            };
        }
        Seen {
            versions: KEYS.map(|key| (key, self.version)).into(),
            data: self.data.clone(),
        }
    }

    pub(super) fn write(&mut self, number: usize) {
        for key in KEYS {
            for path in [NAMED, ANONYMOUS] {
                self.data.entry((key, path)).or_default().insert(number);
            }
        }
    }

    pub(super) fn up(&mut self, version: usize) {
        if std::mem::take(&mut self.is_restored_while_down) {
            self.save_replacement();
        } else if self.status == Status::Down {
            self.data.retain(|(_, path), _| *path != ANONYMOUS);
            self.saved.retain(|(_, path), _| *path != ANONYMOUS);
        }
        (self.status, self.version) = (Status::Up, version);
    }

    pub(super) fn remove(&mut self) {
        self.forget_history();
        *self = Self {
            unasked: match self.moments.is_empty() {
                true => Unasked::Unspecified,
                false => Unasked::Refuses,
            },
            has_namesake: true,
            named: std::mem::take(&mut self.named),
            moments: std::mem::take(&mut self.moments),
            ..Self::default()
        };
    }

    pub(super) fn save(&mut self, now: Timestamp) {
        self.save_replacement();
        self.moments.push((now, self.data.clone()));
    }

    /// Data that has replaced other data is saved as soon as its services run.
    fn save_replacement(&mut self) {
        self.saved = self.data.clone();
        self.unasked = Unasked::Takes(self.data.clone());
    }

    pub(super) fn back_up(&mut self, name: String, now: Timestamp) {
        self.save(now);
        let (data, version) = (self.data.clone(), Some(self.version));
        self.named.push((name, Point { data, version }));
    }

    /// The data of these services was on the node.
    pub(super) fn lose_node(&mut self, keys: &[&str]) {
        if keys.is_empty() {
            return;
        }
        self.data.retain(|(key, _), _| !keys.contains(key));
        let mut recovered = self.saved.clone();
        recovered.retain(|(key, _), _| keys.contains(key));
        self.data.extend(recovered);
        // A recovery is a restore: it settles which data the volumes continue with.
        if matches!(self.unasked, Unasked::Refuses) {
            self.unasked = match keys == KEYS {
                true => Unasked::Takes(self.data.clone()),
                false => Unasked::Unspecified,
            };
        }
        self.replaced.clear();
    }

    pub(super) fn lose_cluster(&mut self, version: usize) {
        self.lose_node(&KEYS);
        self.forget_history();
        self.version = version;
    }

    fn forget_history(&mut self) {
        for (_, point) in &mut self.named {
            point.version = None;
        }
    }

    /// The value of `--data-from`, and what the branch gets: a named checkpoint, whatever has
    /// become of the project, or the data of the running one.
    pub(super) fn branch(&self, backup: Option<Index>) -> Option<(String, Data)> {
        if let Some(index) = backup.filter(|_| !self.named.is_empty()) {
            let (name, point) = index.get(&self.named);
            return Some((format!("{SHOP}@{name}"), point.data.clone()));
        }
        (self.status == Status::Up).then(|| (SHOP.to_owned(), self.data.clone()))
    }

    /// `None` if the event is no restore, or has nothing to return to.
    pub(super) fn restore_case(&self, event: Event) -> Option<Case> {
        let only = |data: &Data| Point {
            data: data.clone(),
            version: None,
        };
        let (moment, result) = match event {
            _ if self.status == Status::Absent => return None,
            Event::Undo => {
                let last = self.replaced.last()?.clone();
                return Some(Case {
                    arguments: Restore::Undo,
                    result: Some(last),
                });
            }
            Event::RestoreLast => match &self.unasked {
                Unasked::Takes(data) => (Moment::Last, Some(only(data))),
                Unasked::Refuses => (Moment::Last, None),
                Unasked::Unspecified => return None,
            },
            Event::RestoreNamed {
                backup,
                with_deployment,
            } if !self.named.is_empty() => {
                let (name, mut point) = backup.get(&self.named).clone();
                if !with_deployment || self.status == Status::Down {
                    point.version = None;
                }
                (Moment::Named(name), Some(point))
            }
            Event::RestoreAt(index) if !self.moments.is_empty() => {
                let (time, data) = index.get(&self.moments);
                (Moment::At(*time), Some(only(data)))
            }
            Event::Write
            | Event::Up
            | Event::Down
            | Event::Remove
            | Event::BackUp
            | Event::Schedule
            | Event::RestoreNamed { .. }
            | Event::RestoreAt(_)
            | Event::Branch(_)
            | Event::LoseNode(_)
            | Event::LoseCluster => return None,
        };
        let with_deployment = result.iter().any(|point| point.version.is_some());
        Some(Case {
            arguments: Restore::Snapshots {
                moment,
                with_deployment,
            },
            result,
        })
    }

    pub(super) fn restore(&mut self, case: Case, now: Timestamp) {
        let Some(point) = case.result else {
            return;
        };
        let data = std::mem::replace(&mut self.data, point.data);
        let is_undo = matches!(case.arguments, Restore::Undo);
        if is_undo {
            self.replaced.pop();
        } else {
            self.replaced.push(Point {
                data,
                version: None,
            });
        }
        if let Some(version) = point.version {
            // Earlier code never gets data that later code has written.
            for replaced in &mut self.replaced {
                replaced.version.get_or_insert(self.version);
            }
            self.version = version;
        }
        if self.status == Status::Down {
            (self.is_restored_while_down, self.unasked) = (true, Unasked::Unspecified);
        } else if is_undo {
            self.save_replacement();
        } else {
            self.save(now);
        }
    }

    pub(super) fn down(&mut self) {
        self.status = Status::Down;
        for point in &mut self.replaced {
            point.version = None;
        }
    }
}
