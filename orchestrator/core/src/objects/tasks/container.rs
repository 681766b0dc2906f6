//! The container of a task: what it runs, and how.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::objects::ContainerOptions;
use crate::objects::FileMount;
use crate::objects::mount::Mount;
use crate::objects::options::Parsed;

/// What a container runs and how. `None` and empty mean the image's or the engine's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Image reference, as clients read it back.
    pub image: String,
    /// The digest that the tag pointed to at the last update, if `image` has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_digest: Option<String>,
    /// Labels of the container.
    pub labels: Parsed<ContainerOptions>,
    /// Entry point.
    pub command: Vec<String>,
    /// Arguments.
    pub args: Vec<String>,
    /// Host name inside.
    pub hostname: Option<String>,
    /// `NAME=value` pairs.
    pub env: Vec<String>,
    /// Working directory.
    pub dir: Option<String>,
    /// User, also `uid:gid`.
    pub user: Option<String>,
    /// Further groups.
    pub groups: Vec<String>,
    /// Whether a terminal is allocated.
    pub tty: bool,
    /// Whether standard input stays open.
    pub open_stdin: bool,
    /// Whether the root file system is read-only.
    pub read_only: bool,
    /// Whether an init runs as process 1; `None` is the engine's default.
    pub init: Option<bool>,
    /// Signal that stops it.
    pub stop_signal: Option<String>,
    /// Time between that signal and SIGKILL; `None` is the engine's default.
    pub stop_grace_period: Option<Duration>,
    /// Health check; `None` is the image's.
    pub healthcheck: Option<Healthcheck>,
    /// Lines for `/etc/hosts` in the API's form `ADDRESS NAME...`.
    pub hosts: Vec<String>,
    /// Resolver settings.
    pub dns: DnsConfig,
    /// Mounted volumes, folders and memory.
    pub mounts: Vec<Mount>,
    /// Secrets and configs.
    #[serde(default)]
    pub files: Vec<FileMount>,
    /// Kernel parameters of its namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Capabilities added.
    pub capability_add: Vec<String>,
    /// Capabilities dropped.
    pub capability_drop: Vec<String>,
    /// Resource limits of its processes.
    pub ulimits: Vec<Ulimit>,
    /// Whether its processes can never gain privileges, by setuid programs for instance.
    #[serde(default)]
    pub no_new_privileges: bool,
    /// Which system calls its processes may make; `None` is the engine's default.
    #[serde(default)]
    pub seccomp: Option<Seccomp>,
    /// Its AppArmor profile; `None` is the engine's default.
    #[serde(default)]
    pub apparmor: Option<AppArmor>,
    /// SELinux context of its processes.
    #[serde(default)]
    pub selinux: SelinuxContext,
    /// How readily the kernel kills it when memory is short, from -1000 to 1000.
    #[serde(default)]
    pub oom_score_adj: i64,
}

/// How a container's health is checked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healthcheck {
    /// Docker's form: `NONE`, or `CMD`/`CMD-SHELL` and words; empty inherits the image's.
    pub test: Vec<String>,
    /// Time between checks.
    pub interval: Option<Duration>,
    /// Time a check may take.
    pub timeout: Option<Duration>,
    /// Failures in a row until it is unhealthy; 0 inherits.
    pub retries: u64,
    /// Time after the start in which failures do not count.
    pub start_period: Option<Duration>,
    /// Time between checks during that time.
    pub start_interval: Option<Duration>,
}

/// Resolver settings of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsConfig {
    /// Servers asked for names that the cluster does not know.
    pub nameservers: Vec<IpAddr>,
    /// Search domains.
    pub search: Vec<String>,
    /// Resolver options.
    pub options: Vec<String>,
}

/// A filter of system calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seccomp {
    /// The engine's.
    Default,
    /// None: all calls are allowed.
    Unconfined,
    /// A custom one, in the engine's JSON.
    Custom(String),
}

/// A profile of AppArmor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppArmor {
    /// The engine's.
    Default,
    /// None.
    Disabled,
}

/// The SELinux context of processes. The engine chooses the parts that are `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelinuxContext {
    /// Whether the processes are not separated from the host's.
    pub disable: bool,
    /// User.
    pub user: Option<String>,
    /// Role.
    pub role: Option<String>,
    /// Type.
    pub kind: Option<String>,
    /// Level.
    pub level: Option<String>,
}

/// A resource limit of a container's processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// `nofile`, ...
    pub name: String,
    /// Soft limit; -1 is none.
    pub soft: i64,
    /// Hard limit; -1 is none.
    pub hard: i64,
}

impl ContainerSpec {
    /// The entries of its environment that have a value.
    pub fn variables(&self) -> BTreeMap<&str, &str> {
        self.env
            .iter()
            .filter_map(|entry| entry.split_once('='))
            .collect()
    }

    /// The options in its labels.
    pub fn options(&self) -> &ContainerOptions {
        self.labels.options()
    }
}
