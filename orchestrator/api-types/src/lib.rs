//! What users specify, as the Engine API writes it: services, networks, nodes and the cluster. The
//! daemon reads and shows it, and the client makes and changes it, with the same types.
//!
//! Words that the daemon chooses among (modes, conditions, orders) are text here, so that a client
//! also shows what only a newer daemon knows. The daemon's `convert` turns them into types that
//! cannot be wrong.
//!
//! [`orch`] has the responses of orchd's own routes.
//!
//! [`failure`], [`image`] and [`text`] format the API's strings, alike for orchctl and the web UI.

#![expect(
    missing_docs,
    reason = "the fields are the Engine API's own, named as it names them"
)]

mod cluster;
mod container;
mod edit;

mod mount;
mod network;
mod node;
pub mod orch;
pub mod release;
mod service;
mod task;
pub mod web_ui;

pub use cluster::{
    CaConfig, ClusterSpec, Dispatcher, EncryptionConfig, ExternalCa, Orchestration, Raft,
    TaskDefaults,
};
pub use container::{
    AppArmor, ContainerSpec, CredentialSpec, DnsConfig, FileReference, FileTarget, Healthcheck,
    Privileges, Seccomp, SelinuxContext, Ulimit,
};
pub use edit::{edit, without_nulls};
pub use mount::{BindOptions, DriverConfig, ImageOptions, Mount, TmpfsOptions, VolumeOptions};
pub use network::{AddressRange, ConfigReference, Ipam, NetworkRequest};
pub use node::NodeSpec;
pub use orch_common::{failure, image, text};
pub use service::{EndpointSpec, Job, Mode, Nothing, Port, Replicated, ServiceSpec, UpdateConfig};
pub use task::{
    GenericResource, LogDriver, NetworkAttachment, Placement, Platform, Preference,
    ResourceAmounts, ResourceSpec, Resources, RestartPolicy, Spread, TaskSpec,
};

use std::collections::BTreeMap;

/// Names and texts: labels, options, sysctls.
pub type Labels = BTreeMap<String, String>;

/// For `skip_serializing_if`: Docker leaves out what is empty.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
