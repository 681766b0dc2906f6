//! What the API, the nodes and the certificate authority may do to the store.
//!
//! Every operation is a pure function on a transaction: it checks its input against the state,
//! records changes, or returns an error and leaves nothing behind. There is one file for each kind
//! of object. Nothing here decides what follows from a change: that is
//! [`crate::cluster::reconcile`].

mod access;
mod command;
mod find;
mod membership;
mod networking;
mod services;
pub mod stack;
#[cfg(test)]
mod tests;
mod token;
mod volumes;

pub use access::{Actor, Delegated, StackPart, drop_short_aliases};
pub use command::{Command, run};
pub use find::{find_file, find_live_node, find_network, find_node, find_service, find_task};
pub use membership::admission::{check_address_change, check_new_address};
pub use membership::backup_schedule::{BackupCommand, Origin, restore_snapshot};
pub use membership::cluster::{
    InitCluster, NewSecrets, init_cluster, set_address_pools, update_cluster,
};
pub use membership::manager::{
    Enrollment, EnrollmentOutcome, Successor, dismiss, enroll, force_new_cluster, leave, relocate,
    restore, wanted_members,
};
pub use membership::node::{
    admit_node, open_session, record_finding, remove_node, report_certificate, report_host,
    report_ports, report_ranges, report_rules, report_tls, report_volumes, update_node,
};
pub use membership::receiver::{ReceiverCommand, check_receiver_name, find_receiver};
pub use membership::rehearsal::begin_rehearsal;
pub use membership::upgrade::check_session;
pub use networking::attachment::{
    AttachRequest, AttachmentNames, attach, detach, name_attachment, sync_attachments,
};
pub use networking::ban::BanCommand;
pub use networking::encryption::{
    Switch, TUNNEL_TEST_TIMEOUT, absent_hosts, encryption_faults, encryption_warnings,
    report_encryption, switch_encryption, untested_hosts,
};
pub use networking::floating::{AddressCommand, report_addresses};
pub use networking::forward::forward_address;
pub use networking::http::HttpCommand;
pub use networking::network::{
    create_network, is_being_left, is_lent, network_warnings, remove_network,
};
pub use networking::policy::only_warnings;
pub use networking::ports::{PortGuard, is_published};
pub use orch_project::branch::Egress;
pub use services::add_on::{login_warning, schedule_fault, schedule_warning};
pub use services::artifact::{Upload, push_warnings, pushed_name, put_artifact, remove_image};
pub use services::canary::{failing_canary_ports, promote_service};
pub use services::container::{TaskContainer, choose_container, find_container, task_name};
pub use services::file::{create_file, label_file, remove_file, replace_file};
pub use services::image::{Manifest, TagLookup};
pub use services::preflight::check_service;
pub use services::service::{
    create_service, give_credentials, is_unchanged, planned_spec_warnings, promotes_canary,
    rebalance, remove_service, rollback_service, run_service, service_warnings, spec_warnings,
    start_service, update_service,
};
pub(crate) use services::sleep::begin_phase;
pub use services::stopped::stays_stopped;
pub use services::task::report_tasks;
#[cfg(test)]
pub(crate) use services::trial::resume as resume_update;
pub use token::{Expiry, TokenCommand, TokenUpdate, find_token, is_use_due};
pub use volumes::volume::{accept_volumes, revert_volumes};
pub use volumes::volume_lifecycle::{VolumeCommand, check_volume_removal};

pub use crate::base::refusal::{ControlError, MissingRight};
