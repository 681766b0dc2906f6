//! The cluster's objects in orchd's own types.
//!
//! The types are written by hand and cannot hold invalid values: Engine API JSON, protobuf and BPF
//! layouts are converted at the edges and never reach this module. They are stored and sent between
//! nodes as MessagePack with field names, so a field may be added with `#[serde(default)]`.

pub mod artifact;
mod ca;
pub mod disk;
pub mod file;
pub mod generic;
mod host_name;
pub mod http;
mod level;
pub mod lineage;
pub mod mount;
pub mod net;
mod networks;
mod nodes;
pub mod options;
mod ports;
mod role;
mod services;
mod swarm;
mod tasks;
pub mod timetable;
mod volumes;

pub use networks::{ban, encryption, floating, network};
pub use nodes::node;
use nodes::{host_ranges, host_rules, host_volumes};
use services::{balance, stats, trial, writers};
pub use services::{credentials, history, job, project_data, schedule, service, sleep, stack};
pub use swarm::{backup_schedule, cluster, problem, receiver, token, writer};
pub use tasks::answer;
pub use tasks::task;
use tasks::{attachment, container, data, image, replacement, sidecar, status, template_values};
use volumes::claim;
pub use volumes::{
    backups, cloning, freeze, lease, operation, ownership, replaced, repository, volume,
};

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use artifact::Artifact;
pub use backup_schedule::BackupSchedule;
pub use balance::{Balance, Move};
pub use ban::Ban;
pub use claim::{ClaimKey, EarlierCopy, VolumeClaim, VolumeCopy};
pub use cluster::{Cluster, ClusterSpec};
pub use credentials::RegistryCredentials;
pub use data::is_on_server;
pub use file::{Content, FileKind, FileMount, FileSpec, StoredFile};
pub use floating::FloatingIp;
pub use generic::{GenericAmounts, GenericResource, GenericResources};
pub use history::{HistoryEntry, HistoryKey};
pub use host_name::HostName;
pub use host_ranges::HostRanges;
pub use host_rules::{HostRules, VitalPort};
pub use host_volumes::{HostVolumes, VolumeMark};
pub use http::certificate::Certificate;
pub use http::settings::HttpSettings;
pub use image::{ImageRef, PullPolicy};
pub use job::{Hindrance, JobRun, LeftOut, Runs};
pub use level::Level;
pub use network::{Network, NetworkSpec};
pub use node::{Node, NodeSpec};
pub use operation::Operation;
pub use options::cluster::ClusterOptions;
pub use options::container::ContainerOptions;
pub use options::endpoint::EndpointOptions;
pub use options::node::NodeOptions;
pub use options::service::ServiceOptions;
pub use orch_common::{Cause, Check, Problem};
pub use receiver::Receiver;
pub use replacement::{Reason, Replacement};
pub use repository::Repository;
pub use service::{Service, ServiceSpec};
pub use sidecar::Joined;
pub use sleep::{SleepGroup, SleepPhase};
pub use stack::{PlanInput, Stack, StackPlan};
pub use stats::{Crashes, ServiceStats};
pub use task::{SlotId, Task, TaskSpec};
pub use template_values::template_values;
pub use token::Token;
pub use trial::Trial;
pub use volume::Volume;
pub use writers::OneWriter;

use crate::base::time::Timestamp;

/// User labels, sorted so that equal sets have equal bytes.
pub type Labels = BTreeMap<String, String>;

/// Versions and times that every object has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Meta {
    /// Raft index of the entry that wrote the object last: the optimistic lock of the API
    /// (`Version.Index`). Set by the store on apply.
    pub version: u64,
    /// Raft index of the entry that last changed what the user sets. `None` in objects that users
    /// cannot change, and where it is unknown. Set by the store on apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings_version: Option<u64>,
    /// When the object was created.
    pub created_at: Timestamp,
    /// When it was last written.
    pub updated_at: Timestamp,
}

impl Meta {
    /// Whether a client that read the object at `version` has seen what the user sets now. Changes
    /// that the cluster makes by itself do not count: they would make users' changes fail by
    /// chance.
    pub fn is_current(&self, version: u64) -> bool {
        (self.settings_version.unwrap_or(self.version)..=self.version).contains(&version)
    }
}
