//! Remembers marks of services, such as times or shortages, and finds the services by them.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::ServiceId;
use crate::scope::{Scope, Unit};

/// The marks of services. Most services have none.
#[derive(Debug, Clone)]
pub(crate) struct Marks<M> {
    by_mark: BTreeSet<(M, ServiceId)>,
    by_service: BTreeMap<ServiceId, Vec<M>>,
}

impl<M> Default for Marks<M> {
    fn default() -> Self {
        Self {
            by_mark: BTreeSet::new(),
            by_service: BTreeMap::new(),
        }
    }
}

impl<M: Ord + Clone> Marks<M> {
    /// Gives a service another mark.
    pub(crate) fn add(&mut self, service: &ServiceId, mark: M) {
        if self.by_mark.insert((mark.clone(), service.clone())) {
            let marks = self.by_service.entry(service.clone()).or_default();
            marks.push(mark);
        }
    }

    /// Replaces the marks of the services of a scope.
    pub(crate) fn replace(&mut self, scope: &Scope, new: Self) {
        let Scope::Only(units) = scope else {
            *self = new;
            return;
        };
        for service in units.iter().filter_map(Unit::service) {
            for mark in self.by_service.remove(service).unwrap_or_default() {
                self.by_mark.remove(&(mark, service.clone()));
            }
        }
        for (mark, service) in new.by_mark {
            self.add(&service, mark);
        }
    }

    /// The lowest mark of all.
    pub(crate) fn lowest(&self) -> Option<&M> {
        self.by_mark.first().map(|(mark, _)| mark)
    }

    /// The services that have this mark.
    pub(crate) fn with(&self, mark: M) -> impl Iterator<Item = &ServiceId> {
        let from = self.by_mark.range((mark.clone(), ServiceId::LOWEST)..);
        from.take_while(move |(other, _)| *other == mark)
            .map(|(_, service)| service)
    }

    /// The services that have this mark or a lower one.
    pub(crate) fn up_to(&self, mark: M) -> impl Iterator<Item = &ServiceId> {
        let all = self.by_mark.iter();
        all.take_while(move |(other, _)| *other <= mark)
            .map(|(_, service)| service)
    }
}
