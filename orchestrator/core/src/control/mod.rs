//! What the API, the nodes and the certificate authority may do to the store.
//!
//! Every operation is a pure function on a transaction: it checks its input against the state,
//! records changes, or returns an error and leaves nothing behind. There is one file for each kind
//! of object. Nothing here decides what follows from a change: that is [`crate::reconcile`].

mod access;
mod add_on;
mod adoption;
mod artifact;
mod attachment;
mod backup_schedule;
mod balancing;
mod ban;
mod canary;
mod cluster;
mod command;
mod confinement;
mod container;
mod encryption;
mod estimate;
mod features;
mod file;
mod find;
mod floating;
mod forward;
mod http;
mod image;
mod manager;
mod network;
mod node;
mod policy;
mod preflight;
mod receiver;
mod recovery;
mod rehearsal;
mod service;
mod sidecars;
mod sleep;
pub mod stack;
mod task;
#[cfg(test)]
mod tests;
mod token;
mod trial;
mod volume;
mod volume_lifecycle;

pub use access::{Actor, Delegated, StackPart, drop_short_aliases};
pub use add_on::{login_warning, schedule_fault, schedule_warning};
pub use artifact::{Upload, push_warnings, pushed_name, put_artifact, remove_image};
pub use attachment::{
    AttachRequest, AttachmentNames, attach, detach, name_attachment, sync_attachments,
};
pub use backup_schedule::{BackupCommand, Origin, restore_snapshot};
pub use ban::BanCommand;
pub use canary::{failing_canary_ports, promote_service};
pub use cluster::{InitCluster, NewSecrets, init_cluster, set_address_pools, update_cluster};
pub use command::{Command, run};
pub use container::{TaskContainer, choose_container, find_container, task_name};
pub use encryption::{
    Switch, absent_hosts, check_session_level, encryption_faults, encryption_warnings,
    report_encryption, switch_encryption, untested_hosts,
};
pub use file::{create_file, label_file, remove_file, replace_file};
pub use find::{find_file, find_live_node, find_network, find_node, find_service, find_task};
pub use floating::{AddressCommand, report_addresses};
pub use forward::forward_address;
pub use http::HttpCommand;
pub use image::{Manifest, TagLookup};
pub use manager::{
    Successor, dismiss, enroll, force_new_cluster, leave, relocate, restore, wanted_members,
};
pub use network::{create_network, is_being_left, is_lent, network_warnings, remove_network};
pub use node::{
    admit_node, open_session, record_finding, remove_node, report_certificate, report_host,
    report_ports, report_ranges, report_tls, report_volumes, update_node,
};
pub use policy::only_warnings;
pub use preflight::check_service;
pub use receiver::{ReceiverCommand, check_receiver_name, find_receiver};
pub use rehearsal::begin_rehearsal;
pub use service::{
    create_service, give_credentials, is_unchanged, planned_spec_warnings, promotes_canary,
    rebalance, remove_service, rollback_service, run_service, service_warnings, spec_warnings,
    start_service, update_service,
};
pub(crate) use sleep::begin_phase;
pub use task::report_tasks;
pub use token::{Expiry, TokenCommand, TokenUpdate, find_token, is_use_due};
pub use volume::{accept_volumes, revert_volumes};
pub use volume_lifecycle::{VolumeCommand, check_volume_removal};

pub use crate::refusal::{ControlError, MissingRight};
