//! The time in which a Compose service's new spec has yet to prove itself.

use std::collections::BTreeSet;

use orch_project::labels::PROJECT;
use serde::{Deserialize, Serialize};

use crate::objects::answer::Answers;
use crate::objects::net::{Frontend, Protocol};
use crate::objects::service::PortConfig;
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
    /// What the stable tasks have answered. That outlives them, and their place in the history.
    #[serde(default, skip_serializing_if = "Answers::is_empty")]
    pub answers: Answers,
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
        self.stable_target_of(task, published, protocol)
    }

    /// The same for a published port that is given by its number.
    pub fn stable_target_of(&self, task: &Task, published: u16, protocol: Protocol) -> Option<u16> {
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
    /// Whether a route or a published port of `old` leads to another port of the container now.
    pub(crate) fn moves_port_of(&self, old: &Self) -> bool {
        let (ports, before) = (&self.endpoint.ports, &old.endpoint.ports);
        let is_moved = |new: &PortConfig| {
            let same = before
                .iter()
                .filter(|it| (it.published, it.protocol) == (new.published, new.protocol));
            let targets = Vec::from_iter(same.map(|it| it.target));
            new.published.is_some() && !targets.is_empty() && !targets.contains(&new.target)
        };
        let mut routed = self.options().http.keys();
        ports.iter().any(is_moved) || routed.any(|port| self.route_moved_from(old, *port).is_some())
    }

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

    /// Whether clients outside of the cluster reach it, by a route or a published port.
    pub fn has_visitors(&self) -> bool {
        self.is_routed() || !self.endpoint.ports.is_empty()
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
