//! The kinds of objects that a cluster stores. Each is declared here, and nowhere else.
//!
//! - `key`: the field that identifies an object, and its type.
//! - `table`, `get`, `changed`: the names of its accessors in [`State`]. The names of the kind and
//!   of its table are stored, so they never change.
//! - `index` (optional): keeps derived lookups up to date.
//! - `same_settings` (optional): whether two versions agree in everything that users set. A user's
//!   update then does not conflict with what the cluster has written in between.

use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::index::Index;
use super::tables::{Changed, changed, stored_kinds};
use crate::base::ids::{
    ClusterId, CopyId, FileId, NetworkId, NodeId, PlanId, ServiceId, TaskId, TokenId,
};
use crate::objects::artifact::Digest;
use crate::objects::{
    Artifact, BackupSchedule, Ban, Certificate, ClaimKey, Cluster, FloatingIp, HistoryEntry,
    HistoryKey, HostName, HttpSettings, Meta, Network, Node, Operation, PlanInput, Receiver,
    Service, ServiceStats, SleepGroup, Stack, StackPlan, StoredFile, Task, Token, Volume,
    VolumeClaim,
};

stored_kinds! {
    Cluster {
        same_settings: same_cluster_settings,
    }
    /// A node.
    Node(Node) {
        key: id as NodeId,
        table: nodes,
        get: node,
        changed: changed_nodes,
        same_settings: same_node_settings,
    }
    /// A service.
    Service(Service) {
        key: id as ServiceId,
        table: services,
        get: service,
        changed: changed_services,
        index: Index::service,
        same_settings: same_service_settings,
    }
    /// A task.
    Task(Task) {
        key: id as TaskId,
        table: tasks,
        get: task,
        changed: changed_tasks,
        index: Index::task,
    }
    /// A network.
    Network(Network) {
        key: id as NetworkId,
        table: networks,
        get: network,
        changed: changed_networks,
        index: Index::network,
    }
    /// A secret or config.
    File(StoredFile) {
        key: id as FileId,
        #[serde(default)]
        table: files,
        get: file,
        changed: changed_files,
        index: Index::file,
        same_settings: same_file_settings,
    }
    /// The copies of a volume that a slot has used.
    Claim(VolumeClaim) {
        key: key as ClaimKey,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: claims,
        get: claim,
        changed: changed_claims,
        index: Index::claim,
    }
    /// A pushed image, or an archive of files.
    Artifact(Artifact) {
        key: id as Digest,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: artifacts,
        get: artifact,
        changed: changed_artifacts,
        index: Index::artifact,
    }
    /// A volume whose tasks never start without it.
    Volume(Volume) {
        key: name as String,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: volumes,
        get: volume,
        changed: changed_volumes,
        index: Index::volume,
    }
    /// A move, backup or restore of volumes.
    Operation(Operation) {
        key: id as CopyId,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: operations,
        get: operation,
        changed: changed_operations,
        index: Index::operation,
    }
    /// The statistics of a service.
    Stats(ServiceStats) {
        key: id as ServiceId,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: stats,
        get: stats_of,
        changed: changed_stats,
    }
    /// Services that sleep together.
    SleepGroup(SleepGroup) {
        key: name as String,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: sleep_groups,
        get: sleep_group,
        changed: changed_sleep_groups,
    }
    /// A floating IP.
    FloatingIp(FloatingIp) {
        key: address as IpAddr,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: floating_ips,
        get: floating_ip,
        changed: changed_floating_ips,
    }
    /// An API token.
    Token(Token) {
        key: id as TokenId,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: tokens,
        get: token,
        changed: changed_tokens,
    }
    /// A ban of clients.
    Ban(Ban) {
        key: range as IpNet,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: bans,
        get: ban,
        changed: changed_bans,
    }
    /// The schedule of the cluster's own backups.
    BackupSchedule(BackupSchedule) {
        key: id as ClusterId,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: backup_schedules,
        get: backup_schedule,
        changed: changed_backup_schedules,
    }
    /// The settings of HTTPS by host name.
    HttpSettings(HttpSettings) {
        key: id as ClusterId,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: http_settings,
        get: http_settings_of,
        changed: changed_http_settings,
    }
    /// The certificate of a host name.
    Certificate(Certificate) {
        key: name as HostName,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: certificates,
        get: certificate,
        changed: changed_certificates,
    }
    /// A receiver of notifications.
    Receiver(Receiver) {
        key: name as String,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: receivers,
        get: receiver,
        changed: changed_receivers,
    }
    /// A Compose project.
    Stack(Stack) {
        key: name as String,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: stacks,
        get: stack,
        changed: changed_stacks,
    }
    /// The progress of a command for a project.
    StackPlan(StackPlan) {
        key: id as PlanId,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: stack_plans,
        get: stack_plan,
        changed: changed_stack_plans,
    }
    /// The specs and the caller of an unfinished plan.
    PlanInput(PlanInput) {
        key: id as PlanId,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: plan_inputs,
        get: plan_input,
        changed: changed_plan_inputs,
    }
    /// A past deployment of a project.
    History(HistoryEntry) {
        key: key as HistoryKey,
        #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
        table: history_entries,
        get: history_entry,
        changed: changed_history_entries,
    }
}

fn same_cluster_settings(old: &Cluster, new: &Cluster) -> bool {
    old.spec == new.spec
        && old.rotation == new.rotation
        && old.join_tokens == new.join_tokens
        && old.unlock_key == new.unlock_key
}

fn same_node_settings(old: &Node, new: &Node) -> bool {
    old.spec == new.spec
}

/// An update with the same spec is a change too: a job runs again, and a rollback leads elsewhere.
/// A scheduled run is not: it must not make a deployment fail.
fn same_service_settings(old: &Service, new: &Service) -> bool {
    old.spec == new.spec
        && (old.spec_version == new.spec_version || new.runs.is_some())
        && old.previous_spec == new.previous_spec
}

fn same_file_settings(old: &StoredFile, new: &StoredFile) -> bool {
    old.spec == new.spec
}
