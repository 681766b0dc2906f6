//! The part of a state that a decision looks at.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::base::ids::{ServiceId, TaskId};
use crate::objects::{Service, Task};
use crate::store::State;

/// Objects that are always looked at together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unit {
    /// A service, which may be gone, and its tasks.
    Service(ServiceId),
    /// A container that belongs to no service.
    Container(TaskId),
    /// A tracked volume, which may be gone, and its operation.
    Volume(String),
    /// All floating IPs.
    FloatingIps,
}

impl Unit {
    /// The unit to which a task belongs.
    pub fn of(task: &Task) -> Self {
        match task.service() {
            Some(service) => Self::Service(service.clone()),
            None => Self::Container(task.id.clone()),
        }
    }

    /// Its service, if it is one.
    pub fn service(&self) -> Option<&ServiceId> {
        match self {
            Self::Service(id) => Some(id),
            Self::Container(_) | Self::Volume(_) | Self::FloatingIps => None,
        }
    }

    /// Its tasks, in id order.
    pub fn tasks<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Arc<Task>> {
        let container = match self {
            Self::Service(_) | Self::Volume(_) | Self::FloatingIps => None,
            Self::Container(id) => state.task(id),
        };
        let service = self.service().into_iter();
        service
            .flat_map(|id| state.tasks_of(Some(id)))
            .chain(container)
    }
}

/// The units that a decision looks at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// All of them.
    All,
    /// These.
    Only(BTreeSet<Unit>),
}

impl Scope {
    /// Whether it has this unit.
    pub fn includes(&self, unit: &Unit) -> bool {
        match self {
            Self::All => true,
            Self::Only(units) => units.contains(unit),
        }
    }

    /// Its services, in id order.
    pub fn services<'a>(
        &'a self,
        state: &'a State,
    ) -> Box<dyn Iterator<Item = &'a Arc<Service>> + 'a> {
        match self {
            Self::All => Box::new(state.services()),
            Self::Only(units) => Box::new(
                units
                    .iter()
                    .filter_map(|unit| state.service(unit.service()?)),
            ),
        }
    }

    /// Its tasks.
    pub fn tasks<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = &'a Arc<Task>> + 'a> {
        match self {
            Self::All => Box::new(state.tasks()),
            Self::Only(units) => Box::new(units.iter().flat_map(|unit| unit.tasks(state))),
        }
    }
}
