//! The kinds of labels that a service can have below `orch.`.

use super::cluster::HOST_LOSS_DELAY;
use super::rebalance::REBALANCE;
use super::update::{CANARY, PROGRESS_DEADLINE};
use super::{cron, placement, policy, volumes};

/// What the key of every option of the endpoint begins with.
pub const ENDPOINT_PREFIX: &str = "orch.endpoint.";

/// A service's label is valid only if it has a kind. Validation and access control both match on
/// the kind, so the compiler asks who may set a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceLabel {
    ProgressDeadline,
    Canary,
    HostLossDelay,
    Rebalance,
    Failover,
    Group,
    Volumes,
    Schedule,
    Endpoint,
    Policy,
}

impl ServiceLabel {
    /// The kind of the label with this key.
    pub(crate) fn of(key: &str) -> Option<Self> {
        Some(match key {
            PROGRESS_DEADLINE => Self::ProgressDeadline,
            CANARY => Self::Canary,
            HOST_LOSS_DELAY => Self::HostLossDelay,
            REBALANCE => Self::Rebalance,
            placement::FAILOVER => Self::Failover,
            placement::GROUP => Self::Group,
            _ if volumes::LABELS.contains(&key) => Self::Volumes,
            _ if cron::LABELS.contains(&key) => Self::Schedule,
            _ if policy::LABELS.contains(&key) => Self::Policy,
            _ if key.starts_with(ENDPOINT_PREFIX) => Self::Endpoint,
            _ => return None,
        })
    }
}
