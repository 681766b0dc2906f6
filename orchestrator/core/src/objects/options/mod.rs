//! Options for which Docker's API has no fields, given as labels.
//!
//! All labels below `orch.` belong to orchd. Unknown ones are refused: a misspelled option must not
//! be ignored silently. docs/guide/service-options.md describes the options for users.
//!
//! A spec has its labels as [`Parsed`], which reads them once.

pub mod balancing;
pub mod cluster;
pub mod constraint;
pub mod container;
pub mod cron;
pub mod endpoint;
pub mod files;
pub mod hooks;
pub mod http;
pub mod namespaces;
pub mod node;
mod parsed;
pub mod placement;
pub mod policy;
pub mod primary;
pub mod rebalance;
pub mod runtime;
pub mod service;
pub mod sleep;
pub mod update;
pub mod volumes;

use std::time::Duration;

use ipnet::IpNet;

use super::Labels;
use cluster::{CRON_ZONE, ENCRYPT_NETWORKS, HOST_LOSS_DELAY};
use constraint::InvalidConstraint;
use container::{
    API_ROLE, ATTACHED, DEVICES, ENGINE_SOCKET, EXPOSE, GPUS, HEALTH, NO_NETWORK, OWN_NAMES,
    PRIVILEGED, REPLICA_NAME, SECURITY_OPT, SHM_SIZE,
};
use node::{DRAIN_MAX_UNAVAILABLE, DRAIN_ORDER};
pub use parsed::Parsed;
use parsed::{Errors, Parse};

/// Labels below this belong to orchd.
pub(crate) const RESERVED: &str = "orch.";
const KNOWN: &str = "affinity, balance, dsr, drain, local-ingress, prefer, primary, retired, \
                     short-timers, publish.PORT/PROTOCOL.address, publish.PORT/PROTOCOL.allow, \
                     publish.PORT/PROTOCOL.default-allow, publish.PORT/PROTOCOL.deny, \
                     publish.PORT/PROTOCOL.rate, publish.PORT/PROTOCOL.take-over, \
                     publish.PORT/PROTOCOL.translate-ipv6";

/// A label that is not an option, or that has an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    /// There is no such option.
    #[error("label {label} is not known; labels under \"orch.endpoint.\" are: {KNOWN}")]
    Unknown {
        /// The label's key.
        label: String,
    },
    /// There is no such option of a service.
    #[error(
        "label {label} is not known; a service's labels under \"orch.\" are: {}, {}, {}, {}, \
         {}, {}, {}, {}, {HOST_LOSS_DELAY}, orch.http.PORT.hosts, \
         and those under \"orch.endpoint.\": {KNOWN}",
        cron::LABELS.join(", "),
        [rebalance::REBALANCE, sleep::AFTER, sleep::DEPENDS_ON].join(", "),
        update::CANARY,
        update::PROGRESS_DEADLINE,
        placement::GROUP,
        placement::FAILOVER,
        policy::LABELS.join(", "),
        volumes::LABELS.join(", ")
    )]
    UnknownOfService {
        /// The label's key.
        label: String,
    },
    /// There is no such option of a swarm.
    #[error(
        "label {label} is not known; a swarm's labels under \"orch.\" are: {HOST_LOSS_DELAY}, \
         {ENCRYPT_NETWORKS}, {CRON_ZONE}, {}, {}, {}",
        cluster::BYPASS_FIREWALL,
        cluster::SHORT_TIMERS,
        volumes::POLICY
    )]
    UnknownOfSwarm {
        /// The label's key.
        label: String,
    },
    /// There is no such option of a node.
    #[error(
        "label {label} is not known; a node's labels under \"orch.\" are: {DRAIN_ORDER}, \
         {DRAIN_MAX_UNAVAILABLE}"
    )]
    UnknownOfNode {
        /// The label's key.
        label: String,
    },
    /// There is no such option of a container.
    #[error(
        "label {label} is not known; a container's labels under \"orch.\" are: {PRIVILEGED}, \
         {DEVICES}, {SHM_SIZE}, {SECURITY_OPT}, {ENGINE_SOCKET}, {GPUS}, {ATTACHED}, \
         {NO_NETWORK}, {API_ROLE}, {HEALTH}, {OWN_NAMES}, {REPLICA_NAME}, {EXPOSE}, \
         orch.http.proxy, orch.namespace.{{network,pid,ipc,uts,cgroup,user}}, {}, {}",
        hooks::LABELS.join(", "),
        runtime::LABELS.join(", ")
    )]
    UnknownOfContainer {
        /// The label's key.
        label: String,
    },
    /// There is no such option of an HTTP route.
    #[error(
        "label {label} is not known; a route has the service labels orch.http.PORT.hosts, \
         orch.http.PORT.middlewares and orch.http.PORT.protocol, with the port of the task"
    )]
    UnknownOfHttp {
        /// The label's key.
        label: String,
    },
    /// A port has options of an HTTP route, but no name.
    #[error("label {prefix}.hosts must name a host, or the other labels {prefix}.* must go")]
    NoHosts {
        /// What the labels of the port or group begin with.
        prefix: String,
    },
    /// An option of a service is among the labels of a container.
    #[error("label {label} belongs to the service: use --label, or deploy.labels in a stack file")]
    OfService {
        /// The label's key.
        label: String,
    },
    /// The value is invalid.
    #[error("label {label}: \"{value}\" is not {expected}")]
    Value {
        /// The label's key.
        label: String,
        /// Its value.
        value: String,
        /// What would be valid.
        expected: &'static str,
    },
    /// The option is about a port that the service does not publish.
    #[error("label {label}: target port {port} is not published")]
    NotPublished {
        /// The label's key.
        label: String,
        /// The port inside the task with its protocol.
        port: String,
    },
    /// The addresses of a target port leave out one of its published ports.
    #[error("label {label} has no address for a published port: add one without a port number")]
    NoAddress {
        /// The label's key.
        label: String,
    },
    /// A label of network policy is too long.
    #[error(
        "label {label} has more than {} rules: use stack:STACK, port ranges, wider CIDRs or \
         wildcards",
        policy::MAX_RULES
    )]
    TooManyRules {
        /// The label's key.
        label: String,
    },
    /// A placement constraint is invalid.
    #[error(transparent)]
    Constraint(#[from] InvalidConstraint),
    /// A range is both allowed and denied.
    #[error("clients in {range} are both allowed and denied at port {port}")]
    Contradiction {
        /// The range.
        range: IpNet,
        /// The port inside the task with its protocol.
        port: String,
    },
}

impl OptionError {
    /// Refuses the value of a label; `expected` says what would be valid.
    pub(super) fn value(label: &str, value: &str, expected: &'static str) -> Self {
        Self::Value {
            label: label.to_owned(),
            value: value.to_owned(),
            expected,
        }
    }
}

/// The labels of an object that are options.
fn options_of(labels: &Labels) -> impl Iterator<Item = (&String, &String)> {
    labels.iter().filter(|(key, _)| key.starts_with(RESERVED))
}

/// Parses the value of an option that is a time.
fn parse_option_time(value: &str) -> Result<Duration, &'static str> {
    const MAX: Duration = Duration::from_secs(86_400);
    const RIGHT: &str = "a duration such as 500ms, 30s or 1m30s, 24h at most";
    orch_units::parse_duration(value)
        .filter(|span| *span <= MAX)
        .ok_or(RIGHT)
}
