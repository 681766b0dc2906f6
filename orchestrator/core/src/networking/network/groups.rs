//! Splits a pool into weighted groups. A node chooses a group by weight, then balances within it.

use std::net::IpAddr;

use super::{Backend, DesiredNetwork, Locality, Pool};

/// A near backend gets at most this multiple of its even share, wherever the clients are.
const OVERLOAD_FACTOR: usize = 2;

/// Backends that share a part of a pool's new connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// What its backends have in common.
    pub kind: GroupKind,
    /// Its share, out of [`Self::TOTAL_WEIGHT`]. A group of weight 0 is only a fallback.
    pub weight: u32,
    /// Never empty, and in the pool's order.
    pub backends: Vec<Backend>,
}

impl Group {
    /// The sum of the weights of a pool's groups.
    pub const TOTAL_WEIGHT: u32 = 10_000;
}

/// What the backends of a group have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    /// They run the new spec of a held update.
    Canary,
    /// They are near the client.
    Near,
    /// They are in neither of the other groups.
    Other,
}

impl DesiredNetwork {
    /// The groups of `pool` for clients on the node with the underlay address `here`.
    pub fn groups(&self, pool: &Pool, here: IpAddr) -> Vec<Group> {
        let is_canary = |backend: &Backend| {
            let canary = pool.canary.as_ref();
            canary.is_some_and(|canary| canary.backends.contains(backend))
        };
        let (canaries, stable): (Vec<_>, Vec<_>) =
            pool.backends.iter().copied().partition(is_canary);
        let canary_weight = match &pool.canary {
            Some(_) if stable.is_empty() => Group::TOTAL_WEIGHT,
            Some(canary) if !canaries.is_empty() => {
                u32::from(canary.percent.min(100)) * Group::TOTAL_WEIGHT / 100
            }
            Some(_) | None => 0,
        };
        let (stable_weight, count) = (Group::TOTAL_WEIGHT - canary_weight, stable.len());
        let (near, other): (Vec<_>, Vec<_>) = stable.into_iter().partition(|backend| {
            let prefer = pool.prefer.as_ref();
            prefer.is_some_and(|locality| self.is_near(locality, backend, here))
        });
        let near_parts = count.min(OVERLOAD_FACTOR * near.len());
        let near_weight = (stable_weight as usize * near_parts / count.max(1)) as u32;
        let groups = [
            (GroupKind::Canary, canary_weight, canaries),
            (GroupKind::Near, near_weight, near),
            (GroupKind::Other, stable_weight - near_weight, other),
        ];
        let groups = groups.map(|(kind, weight, backends)| Group {
            kind,
            weight,
            backends,
        });
        groups
            .into_iter()
            .filter(|group| !group.backends.is_empty())
            .collect()
    }

    fn is_near(&self, locality: &Locality, backend: &Backend, here: IpAddr) -> bool {
        let Some(there) = self.endpoints.get(&(backend.vni, backend.address)) else {
            return false;
        };
        match locality {
            Locality::Node => *there == here,
            Locality::Label(label) => {
                let zone = |node| self.zones.get(label)?.get(node);
                zone(&here).is_some_and(|own| zone(there) == Some(own))
            }
        }
    }
}
