//! All options of a service.

use std::collections::BTreeMap;
use std::time::Duration;

use super::balancing::Locality;
use super::cluster::{HOST_LOSS_DELAY, host_loss_delay};
use super::cron::Timing;
use super::endpoint::{EndpointOptions, OPTION_PREFIX};
use super::http::{self, HttpPort};
use super::policy::Policy;
use super::rebalance::{REBALANCE, is_automatic};
use super::sleep::{self, SleepOptions};
use super::update::{
    CANARY, PROGRESS_DEADLINE, TWO_WRITERS, allows_two_writers, canary_percent, progress_deadline,
};
use super::volumes::VolumeOptions;
use super::{Errors, Labels, OptionError, Parse, cron, options_of, placement, policy, volumes};

/// The options in a service's labels.
#[derive(Debug)]
pub struct ServiceOptions {
    /// Those of its virtual IP and its published ports.
    pub endpoint: EndpointOptions,
    /// Its HTTP routes, by the port of its tasks.
    pub http: BTreeMap<u16, HttpPort>,
    /// Its network policy.
    pub policy: Option<Policy>,
    /// Those of its volumes and their backups.
    pub volumes: VolumeOptions,
    /// When it runs. Whether an error counts depends on the rest of the spec.
    pub timing: Result<Option<Timing>, OptionError>,
    /// How long an update may continue without another new task that runs.
    pub progress_deadline: Option<Duration>,
    /// The canary's share of new connections; `None` if updates have no canary.
    pub canary_percent: Option<u8>,
    /// Whether two versions may write to its data at once.
    pub allows_two_writers: bool,
    /// Overrides the swarm's delay for its tasks.
    pub host_loss_delay: Option<Duration>,
    /// Whether its tasks are spread again without a user's request.
    pub rebalances: bool,
    /// Whether tasks are replaced after a drain or a node failure, whatever their restart policy.
    pub always_fails_over: bool,
    /// Its placement group.
    pub group: Option<String>,
    /// When it sleeps, if it does.
    pub sleep: Option<SleepOptions>,
}

impl Parse for ServiceOptions {
    type Source = Labels;

    fn parse(labels: &Labels, errors: &mut Errors) -> Self {
        for (label, _) in options_of(labels) {
            let unknown = || OptionError::UnknownOfService {
                label: label.clone(),
            };
            errors.note(ServiceLabel::of(label).ok_or_else(unknown));
        }
        Self {
            endpoint: EndpointOptions::parse(labels, errors),
            http: errors.note(http::ports(labels)).unwrap_or_default(),
            policy: Policy::parse(labels, errors),
            volumes: VolumeOptions::parse(labels, errors),
            timing: Timing::parse(labels),
            progress_deadline: errors.note(progress_deadline(labels)).flatten(),
            canary_percent: errors.note(canary_percent(labels)).flatten(),
            allows_two_writers: errors.note(allows_two_writers(labels)).unwrap_or(false),
            host_loss_delay: errors.note(host_loss_delay(labels)).flatten(),
            rebalances: errors.note(is_automatic(labels)).unwrap_or(false),
            always_fails_over: errors
                .note(placement::always_fails_over(labels))
                .unwrap_or(false),
            group: placement::group(labels).cloned(),
            sleep: errors.note(sleep::parse(labels)).flatten(),
        }
    }
}

impl ServiceOptions {
    /// The node label by which its clients prefer near tasks, if any.
    pub(crate) fn locality_label(&self) -> Option<&String> {
        match self.endpoint.prefer.as_ref()? {
            Locality::Label(name) => Some(name),
            Locality::Node => None,
        }
    }
}

/// A service's label is valid only if it has a kind. Validation and access control both match on
/// the kind, so the compiler asks who may set a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceLabel {
    ProgressDeadline,
    Canary,
    TwoWriters,
    HostLossDelay,
    Rebalance,
    Failover,
    Group,
    Volumes,
    Schedule,
    Endpoint,
    Policy,
    Http,
    Sleep,
}

impl ServiceLabel {
    /// The kind of the label with this key.
    pub(crate) fn of(key: &str) -> Option<Self> {
        Some(match key {
            PROGRESS_DEADLINE => Self::ProgressDeadline,
            CANARY => Self::Canary,
            TWO_WRITERS => Self::TwoWriters,
            HOST_LOSS_DELAY => Self::HostLossDelay,
            REBALANCE => Self::Rebalance,
            placement::FAILOVER => Self::Failover,
            placement::GROUP => Self::Group,
            sleep::AFTER | sleep::DEPENDS_ON => Self::Sleep,
            _ if volumes::LABELS.contains(&key) => Self::Volumes,
            _ if cron::LABELS.contains(&key) => Self::Schedule,
            _ if policy::LABELS.contains(&key) => Self::Policy,
            _ if key.starts_with(OPTION_PREFIX) => Self::Endpoint,
            _ if key.starts_with(http::PREFIX) => Self::Http,
            _ => return None,
        })
    }
}
