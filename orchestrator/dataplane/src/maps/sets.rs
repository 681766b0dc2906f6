//! Converts a pool to the backends and options of a frontend. Pure.

use std::collections::BTreeSet;

use orch_core::networking::network::{self, Algorithm, GroupKind, Pool};
use orch_ebpf_common::{Backend, Be16, Frontend, FrontendKey, Group, Rate, Vni};

use crate::maps::keys::common_vni;

const _: () = assert!(Group::TOTAL_WEIGHT == network::Group::TOTAL_WEIGHT);

/// The backends and options of a frontend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Set {
    pub backends: BTreeSet<Backend>,
    /// Those of `backends` in the groups [`Frontend::canary`] and [`Frontend::near`].
    pub canary: BTreeSet<Backend>,
    pub near: BTreeSet<Backend>,
    /// The options; `generation` and `count` are zero here.
    pub frontend: Frontend,
}

impl Set {
    /// The set of `pool`, with all backends in one group.
    pub fn new(key: FrontendKey, pool: &Pool, service: u32) -> Self {
        Self {
            backends: pool.backends.iter().map(backend).collect(),
            frontend: Frontend {
                service,
                ..options(pool, key.vni == Vni::HOST, key.address.is_v4())
            },
            ..Self::default()
        }
    }

    /// Splits the backends into `groups`.
    pub fn group(&mut self, groups: &[network::Group]) {
        for group in groups {
            let (backends, value) = match group.kind {
                GroupKind::Canary => (&mut self.canary, &mut self.frontend.canary),
                GroupKind::Near => (&mut self.near, &mut self.frontend.near),
                GroupKind::Other => continue,
            };
            *backends = group.backends.iter().map(backend).collect();
            value.count = u32::try_from(backends.len()).unwrap_or(u32::MAX);
            value.weight = group.weight;
        }
    }

    /// The backends in the order of their slots.
    pub fn slots(&self) -> impl Iterator<Item = &Backend> {
        let rest = self.backends.difference(&self.canary);
        let rest = rest.filter(|backend| !self.near.contains(backend));
        self.canary.iter().chain(&self.near).chain(rest)
    }
}

/// The flags and the affinity of a published port or a virtual IP, for clients of one family.
pub(crate) fn options(pool: &Pool, is_published: bool, is_v4: bool) -> Frontend {
    let sources = match (pool.sources.allow.is_empty(), pool.sources.deny.is_empty()) {
        (true, true) => 0,
        (true, false) => Frontend::SOURCES,
        (false, _) => Frontend::SOURCES | Frontend::SOURCES_ONLY,
    };
    let algorithm = match pool.balance {
        None => 0,
        Some(Algorithm::LeastConnections) => Frontend::LEAST_CONNECTIONS,
        Some(Algorithm::RoundRobin) => Frontend::ROUND_ROBIN,
        Some(Algorithm::Hash) => Frontend::HASH | Frontend::MAGLEV,
    };
    let flag = |set: bool, flag| if set { flag } else { 0 };
    // Clients of the other family get a random source port, so a table that is the same on every
    // host would not bring them back to the same task.
    let crosses = |backend: &network::Backend| backend.address.is_ipv4() != is_v4;
    let by_table = is_published && !pool.backends.iter().any(crosses);
    Frontend {
        flags: algorithm
            | flag(by_table, Frontend::MAGLEV)
            | flag(is_published && pool.direct_return, Frontend::DIRECT_RETURN)
            | flag(is_published, sources)
            | flag(
                is_published && pool.sources.allows_nodes,
                Frontend::SOURCES_NODES,
            )
            | flag(pool.linux_timers, Frontend::LINUX_TIMERS)
            | flag(pool.holds, Frontend::HOLDS)
            | flag(pool.retired, Frontend::RETIRED),
        affinity: pool.affinity.unwrap_or_default(),
        rate: pool.sources.rate.map_or(Rate::NONE, |rate| Rate {
            burst: rate.count,
            interval: rate.seconds.saturating_mul(1_000_000) / rate.count.max(1),
        }),
        ..Frontend::default()
    }
}

fn backend(backend: &network::Backend) -> Backend {
    Backend {
        vni: common_vni(backend.vni),
        address: backend.address.into(),
        port: Be16::new(backend.port.unwrap_or_default()),
        ..Backend::default()
    }
}
