//! Keeps the clients of a service with a primary away from its other tasks.

use std::sync::Arc;

use super::{PLACED, View};
use crate::networking::primary;
use crate::objects::{Service, Task};

impl<'a> View<'a> {
    /// The tasks that get a service's clients: its primary if it has a check for one, and otherwise
    /// all that are `serving`.
    pub(super) fn backends(
        &self,
        service: &'a Service,
        serving: &[&'a Arc<Task>],
    ) -> Vec<&'a Arc<Task>> {
        match service.spec.options().endpoint.primary {
            Some(_) => Vec::from_iter(primary::of(self.state, service)),
            None => serving.to_vec(),
        }
    }

    /// A primary that is stopping or paused keeps its connections until it is demoted, or until
    /// another task takes over.
    pub(super) fn add_standbys(&mut self, service: &Service) {
        if service.spec.options().endpoint.primary.is_none() {
            return;
        }
        let chosen = primary::of(self.state, service);
        for task in self.state.tasks_of(Some(&service.id)) {
            let keeps_connections = match chosen {
                Some(chosen) => chosen.id == task.id,
                None => task.status.claims_primary(),
            };
            if !keeps_connections && PLACED.contains(&task.status.state) {
                self.out.standbys.extend(self.addresses(task));
            }
        }
    }
}
