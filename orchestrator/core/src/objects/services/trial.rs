//! The time in which a Compose service's new spec has yet to prove itself.

use std::collections::BTreeSet;

use orch_project::labels::PROJECT;
use serde::{Deserialize, Serialize};

use crate::objects::net::Frontend;
use crate::objects::token::stack_of;
use crate::objects::{Service, ServiceSpec, SlotId, Task};

/// While a service has this, its previous spec is the stable one: the last that has served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The `spec_version` of the stable spec.
    pub stable_version: u64,
    /// The slots in which a newer version may have written data. Their task history is too short
    /// to remember that.
    pub written: BTreeSet<SlotId>,
}

impl Service {
    /// The last spec that has served, while the current one is on trial.
    pub fn stable_spec(&self) -> Option<&ServiceSpec> {
        self.trial.as_ref().and(self.previous_spec.as_deref())
    }

    /// Whether a task runs the [stable spec](Self::stable_spec).
    pub fn is_stable(&self, task: &Task) -> bool {
        self.stable_spec()
            .is_some_and(|stable| stable.task.is_equivalent(&task.spec))
    }

    /// The port at which a stable task gets the connections to a published port.
    pub fn stable_target(&self, task: &Task, frontend: Frontend) -> Option<u16> {
        let Frontend::Published {
            protocol,
            port: published,
            ..
        } = frontend
        else {
            return None;
        };
        let ports = self.stable_spec()?.endpoint.ports.iter();
        let mut same =
            ports.filter(|port| port.published == Some(published) && port.protocol == protocol);
        let target = same.next()?.target;
        // With floating IPs, one port can lead to several targets.
        (same.next().is_none() && self.is_stable(task)).then_some(target)
    }

    /// The port at which a task gets the requests for a routed port of the current spec.
    pub fn routed_port_of(&self, task: &Task, port: u16) -> u16 {
        match self.stable_spec() {
            Some(stable) if self.is_stable(task) => {
                self.spec.route_moved_from(stable, port).unwrap_or(port)
            }
            Some(_) | None => port,
        }
    }
}

impl ServiceSpec {
    /// Whether `orchctl compose` has made it.
    pub fn is_of_project(&self) -> bool {
        let project = self.task.container.labels.get(PROJECT);
        project.is_some_and(|project| stack_of(&self.labels) == Some(project))
    }

    /// Its name without that of its stack.
    pub fn short_name(&self) -> Option<&str> {
        let rest = self.name.strip_prefix(stack_of(&self.labels)?)?;
        rest.strip_prefix('_')
    }

    /// Whether the HTTP proxy sends requests to it.
    pub fn is_routed(&self) -> bool {
        !self.options().http.is_empty()
    }

    /// The port that got the requests for `port` in an `earlier` spec, if that was another one.
    pub fn route_moved_from(&self, earlier: &Self, port: u16) -> Option<u16> {
        let (locations, ports) = (
            &self.options().http.get(&port)?.locations,
            &earlier.options().http,
        );
        if ports.contains_key(&port) {
            return None;
        }
        let (former, _) = ports
            .iter()
            .find(|(_, old)| !old.locations.is_disjoint(locations))?;
        Some(*former)
    }
}
