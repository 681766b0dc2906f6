//! Remembers marks of units, such as times or shortages, and finds the units by them.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::ids::ServiceId;
use crate::base::scope::{Scope, Unit};

/// The marks of units. Most units have none.
#[derive(Debug, Clone)]
pub(crate) struct Marks<M> {
    by_mark: BTreeSet<(M, Unit)>,
    by_unit: BTreeMap<Unit, Vec<M>>,
}

impl<M> Default for Marks<M> {
    fn default() -> Self {
        Self {
            by_mark: BTreeSet::new(),
            by_unit: BTreeMap::new(),
        }
    }
}

impl<M: Ord + Clone> Marks<M> {
    /// Gives a service another mark.
    pub(crate) fn add(&mut self, service: &ServiceId, mark: M) {
        self.add_to(&Unit::Service(service.clone()), mark);
    }

    /// Gives a unit another mark.
    pub(crate) fn add_to(&mut self, unit: &Unit, mark: M) {
        if self.by_mark.insert((mark.clone(), unit.clone())) {
            let marks = self.by_unit.entry(unit.clone()).or_default();
            marks.push(mark);
        }
    }

    /// Replaces the marks of the units of a scope.
    pub(crate) fn replace(&mut self, scope: &Scope, new: Self) {
        let Scope::Only(units) = scope else {
            *self = new;
            return;
        };
        for unit in units {
            for mark in self.by_unit.remove(unit).unwrap_or_default() {
                self.by_mark.remove(&(mark, unit.clone()));
            }
        }
        for (mark, unit) in new.by_mark {
            self.add_to(&unit, mark);
        }
    }

    /// The lowest mark of all.
    pub(crate) fn lowest(&self) -> Option<&M> {
        self.by_mark.first().map(|(mark, _)| mark)
    }

    /// The units that have this mark.
    pub(crate) fn with(&self, mark: M) -> impl Iterator<Item = &Unit> {
        let from = self
            .by_mark
            .range((mark.clone(), Unit::Service(ServiceId::LOWEST))..);
        from.take_while(move |(other, _)| *other == mark)
            .map(|(_, unit)| unit)
    }

    /// The units that have this mark or a lower one.
    pub(crate) fn up_to(&self, mark: M) -> impl Iterator<Item = &Unit> {
        let all = self.by_mark.iter();
        all.take_while(move |(other, _)| *other <= mark)
            .map(|(_, unit)| unit)
    }
}
