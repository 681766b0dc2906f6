//! Options of containers.
//!
//! Options that give a container more access to its host than Swarm gives to every service need
//! that host's permission (`orchd --allow-privileges`).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

pub use orch_common::labels::container::{
    API_ROLE, ATTACHED, DEVICES, ENGINE_SOCKET, EXPOSE, GPUS, HEALTH, NO_NETWORK, OWN_NAMES,
    PRIVILEGED, REPLICA_NAME, SECURITY_OPT, SHM_SIZE,
};

use super::hooks::{self, Hooks, Phase};
use super::namespaces::{self, Namespaces};
use super::runtime::{self, RuntimeOptions};
use super::service::ServiceLabel;
use super::{Errors, Labels, OptionError, Parse, http, options_of};
use crate::objects::role::Role;

/// The options of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerOptions {
    /// See [`PRIVILEGED`].
    pub privileged: bool,
    /// See [`DEVICES`].
    pub devices: Vec<Device>,
    /// See [`SHM_SIZE`]; bytes.
    pub shm_size: Option<u64>,
    /// See [`SECURITY_OPT`].
    pub security: Vec<String>,
    /// See [`ENGINE_SOCKET`].
    pub engine_socket: bool,
    /// See [`GPUS`].
    pub gpus: Option<Gpus>,
    /// See [`ATTACHED`].
    pub attached: bool,
    /// See [`NO_NETWORK`].
    pub no_network: bool,
    /// Whether [`HEALTH`] is `report`.
    pub only_reports_health: bool,
    /// See [`OWN_NAMES`].
    pub own_names: Vec<String>,
    /// See [`EXPOSE`]; ports with their protocol.
    pub exposed: Vec<(RangeInclusive<u16>, &'static str)>,
    /// See [`REPLICA_NAME`].
    pub replica_name: Option<String>,
    /// See [`API_ROLE`].
    pub api_role: Option<Role>,
    /// The namespaces that it shares.
    pub namespaces: Namespaces,
    /// See [`http::PROXY`].
    pub http_proxy: bool,
    /// See [`http::BALANCER`].
    pub http_balancer: Option<http::Balancer>,
    /// See [`hooks::LABELS`].
    pub hooks: Hooks,
    /// See [`runtime::LABELS`].
    pub runtime: RuntimeOptions,
}

/// A request for GPUs, as in `docker run --gpus`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gpus {
    /// How many; -1 for all, and 0 if they are named.
    pub count: i64,
    /// Their IDs.
    pub ids: Vec<String>,
    /// The driver; empty for any.
    pub driver: String,
    /// What the driver must support, besides `gpu`.
    pub capabilities: Vec<String>,
}

/// A device of the host in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// Its path on the host.
    pub host: String,
    /// Its path in the container.
    pub container: String,
    /// Some of `r`, `w` and `m`.
    pub permissions: String,
}

impl Parse for ContainerOptions {
    type Source = Labels;

    /// A container with a label that cannot be read gets no options, and its node refuses it.
    fn parse(labels: &Labels, errors: &mut Errors) -> Self {
        errors.note(Self::read(labels)).unwrap_or_default()
    }
}

impl ContainerOptions {
    /// The name that [`REPLICA_NAME`] gives to the task in this slot.
    pub fn name_of_replica(&self, slot: u64) -> Option<String> {
        Some(format!("{}-{slot}", self.replica_name.as_ref()?))
    }

    fn read(labels: &Labels) -> Result<Self, OptionError> {
        let mut options = Self::default();
        for (label, value) in options_of(labels) {
            let refuse = |expected| OptionError::value(label, value, expected);
            let list = || {
                value
                    .split(',')
                    .map(str::trim)
                    .filter(|item| !item.is_empty())
            };
            let yes = || value.parse().map_err(|_| refuse("\"true\" or \"false\""));
            match label.as_str() {
                PRIVILEGED => options.privileged = yes()?,
                ENGINE_SOCKET => options.engine_socket = yes()?,
                ATTACHED => options.attached = yes()?,
                http::PROXY => options.http_proxy = yes()?,
                http::BALANCER | http::BALANCER_PROTOCOL | http::BALANCER_HTTP => {
                    options.http_balancer = Some(http::balancer(labels)?);
                }
                NO_NETWORK => options.no_network = yes()?,
                HEALTH if ["report", "replace"].contains(&value.as_str()) => {
                    options.only_reports_health = value == "report";
                }
                HEALTH => return Err(refuse("\"report\" or \"replace\"")),
                OWN_NAMES if list().all(is_host_name) => {
                    options.own_names = list().map(str::to_owned).collect();
                }
                OWN_NAMES => return Err(refuse("a list of host names")),
                REPLICA_NAME if !value.is_empty() && is_host_name(value) => {
                    options.replica_name = Some(value.clone());
                }
                REPLICA_NAME => return Err(refuse("a host name")),
                API_ROLE if labels.get(ENGINE_SOCKET).is_some_and(|on| on == "true") => {
                    return Err(refuse(
                        "possible with the engine's own socket, which has no roles",
                    ));
                }
                API_ROLE => {
                    let invalid = || refuse("viewer, deployer, operator, admin or bouncer");
                    options.api_role = Some(Role::parse(value).ok_or_else(invalid)?);
                }
                GPUS => {
                    let invalid = || refuse("\"all\", a number or device=ID[,ID...]");
                    options.gpus = Some(parse_gpus(value).ok_or_else(invalid)?);
                }
                DEVICES => {
                    let devices = list().map(parse_device).collect::<Option<_>>();
                    options.devices =
                        devices.ok_or_else(|| refuse("a list of HOST[:CONTAINER[:rwm]]"))?;
                }
                SHM_SIZE => {
                    let size = orch_units::parse_size(value.trim()).filter(|size| *size > 0);
                    options.shm_size = Some(size.ok_or_else(|| refuse("a size such as 64m"))?);
                }
                EXPOSE => options.exposed = parse_ports(list()).map_err(refuse)?,
                SECURITY_OPT => options.security = list().map(str::to_owned).collect(),
                _ => options.read_grouped(label, value)?,
            }
        }
        Ok(options)
    }

    /// Reads a label that has a module of its own.
    fn read_grouped(&mut self, label: &str, value: &str) -> Result<(), OptionError> {
        if label.starts_with(namespaces::PREFIX) {
            self.namespaces.read(label, value)
        } else if hooks::LABELS.contains(&label) {
            self.hooks.set(label, value)
        } else if runtime::LABELS.contains(&label) {
            self.runtime.set(label, value)
        } else if label.starts_with(http::PREFIX) || ServiceLabel::of(label).is_some() {
            let label = label.to_owned();
            Err(OptionError::OfService { label })
        } else {
            let label = label.to_owned();
            Err(OptionError::UnknownOfContainer { label })
        }
    }

    /// Each exposed port, as `PORT/PROTOCOL`.
    pub fn exposed_ports(&self) -> Vec<String> {
        let ranges = self.exposed.iter().cloned();
        let ports = ranges
            .flat_map(|(ports, protocol)| ports.map(move |port| format!("{port}/{protocol}")));
        Vec::from_iter(BTreeSet::from_iter(ports))
    }

    /// Whether a host must allow these options.
    pub fn need_permission(&self) -> bool {
        let security = self.security.iter().any(|option| !is_for_all(option));
        let shares_host = self.namespaces.of_host().next().is_some();
        let phases = [Phase::PostStart, Phase::PreStop];
        shares_host
            || self.privileged
            || !self.devices.is_empty()
            || security
            || phases.iter().any(|phase| self.hooks.are_privileged(*phase))
            || self.runtime.name.is_some()
    }
}

/// Whether Docker's API lets every service have a security option (`ContainerSpec.Privileges`).
fn is_for_all(option: &str) -> bool {
    match option.split_once(['=', ':']).unwrap_or((option, "")) {
        // With "false", this would take back what the engine may set for every container.
        ("no-new-privileges", given) => matches!(given, "" | "true"),
        ("seccomp" | "label", _) | ("apparmor", "unconfined") => true,
        (_, _) => false,
    }
}

fn is_host_name(name: &str) -> bool {
    name.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The error says what is expected.
fn parse_ports<'a>(
    items: impl Iterator<Item = &'a str>,
) -> Result<Vec<(RangeInclusive<u16>, &'static str)>, &'static str> {
    const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];
    let parse = |text: &str| {
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let ports = first.parse::<u16>().ok()?..=last.parse().ok()?;
        let protocol = PROTOCOLS.into_iter().find(|known| *known == protocol)?;
        (!ports.is_empty() && !ports.contains(&0)).then_some((ports, protocol))
    };
    let ranges: Option<Vec<_>> = items.map(parse).collect();
    let ranges = ranges.ok_or("a list of PORT[-PORT][/PROTOCOL]")?;
    let count: usize = ranges.iter().map(|(ports, _)| ports.len()).sum();
    (count <= PROTOCOLS.len() * usize::from(u16::MAX))
        .then_some(ranges)
        .ok_or("a list without repeated ports")
}

fn parse_gpus(text: &str) -> Option<Gpus> {
    let mut gpus = Gpus::default();
    let list = |text: &str| text.split(',').map(str::to_owned).collect();
    for part in text.split(';') {
        match part.split_once('=') {
            None if part == "all" => gpus.count = -1,
            None => gpus.count = part.parse::<u16>().ok()?.into(),
            Some(("device", ids)) => gpus.ids = list(ids),
            Some(("driver", driver)) => driver.clone_into(&mut gpus.driver),
            Some(("capabilities", names)) => gpus.capabilities = list(names),
            Some(_) => return None,
        }
    }
    ((gpus.count == 0) != gpus.ids.is_empty()).then_some(gpus)
}

fn parse_device(text: &str) -> Option<Device> {
    let mut parts = text.split(':');
    let host = parts.next().filter(|path| path.starts_with('/'))?;
    let container = parts.next().unwrap_or(host);
    let permissions = parts.next().unwrap_or("rwm");
    let known = !permissions.is_empty() && permissions.chars().all(|c| "rwm".contains(c));
    let whole = parts.next().is_none() && container.starts_with('/') && known;
    whole.then(|| Device {
        host: host.to_owned(),
        container: container.to_owned(),
        permissions: permissions.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::options::Parsed;

    fn parsed(label: &str, value: &str) -> Result<ContainerOptions, String> {
        let labels = Labels::from([(label.to_owned(), value.to_owned())]);
        Parsed::<ContainerOptions>::from(labels)
            .check()
            .cloned()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn container_options_are_read_from_the_labels() {
        assert!(parsed(PRIVILEGED, "true").unwrap().need_permission());
        let devices = parsed(DEVICES, "/dev/fuse, /dev/sda:/dev/disk:r")
            .unwrap()
            .devices;
        let shown = devices
            .iter()
            .map(|d| (d.container.as_str(), d.permissions.as_str()));
        assert_eq!(
            shown.collect::<Vec<_>>(),
            [("/dev/fuse", "rwm"), ("/dev/disk", "r")]
        );
        for (text, bytes) in [("64m", 64 << 20), ("1.5GB", 3 << 29), ("4096", 4096)] {
            let options = parsed(SHM_SIZE, text).unwrap();
            assert_eq!(
                (options.shm_size, options.need_permission()),
                (Some(bytes), false)
            );
        }
        assert!(parsed(SHM_SIZE, "99999999999999g").is_err());
        assert!(parsed(HEALTH, "report").unwrap().only_reports_health);
        assert!(!parsed(HEALTH, "replace").unwrap().only_reports_health);
        assert_eq!(
            parsed(OWN_NAMES, "db, a.b").unwrap().own_names,
            ["db", "a.b"]
        );
        let exposed = parsed(EXPOSE, "80, 80/tcp,53-54/udp")
            .unwrap()
            .exposed_ports();
        assert_eq!(exposed, ["53/udp", "54/udp", "80/tcp"]);
        for invalid in ["0", "9-8", "80/http", "65536"] {
            assert!(parsed(EXPOSE, invalid).is_err(), "{invalid}");
        }
        assert!(parsed(HEALTH, "kill").is_err() && parsed(OWN_NAMES, "db:10.0.0.1").is_err());
        let misplaced = parsed("orch.policy.to", "db").unwrap_err();
        assert!(misplaced.contains("deploy.labels"), "{misplaced}");
        assert_eq!(parsed("app", "web"), Ok(ContainerOptions::default()));
        let wants = |value| parsed(SECURITY_OPT, value).unwrap().need_permission();
        assert!(!wants(
            "seccomp=unconfined,apparmor:unconfined,label=disable,no-new-privileges"
        ));
        assert!(!wants("no-new-privileges=true"));
        assert!(wants("no-new-privileges=false"));
        assert!(wants("no-new-privileges,apparmor=own"));
        assert!(wants("systempaths=unconfined"));
        let hook = r#"[{"command": ["a"], "privileged": true}]"#;
        for (label, value, is_needed) in [
            (hooks::PRE_STOP, hook, true),
            (hooks::POST_START, &hook.replace("true", "false"), false),
            (runtime::RUNTIME, "nvidia", true),
            (runtime::CPU_SHARES, "2048", false),
        ] {
            assert_eq!(parsed(label, value).unwrap().need_permission(), is_needed);
        }
    }

    #[test]
    fn misspelled_container_labels_and_values_are_refused() {
        for (label, value) in [
            (PRIVILEGED, "yes"),
            (ENGINE_SOCKET, "1"),
            (DEVICES, "fuse"),
            (DEVICES, "/dev/fuse::x"),
            (SHM_SIZE, "much"),
            (SHM_SIZE, "0"),
            (GPUS, "0"),
            (API_ROLE, "reader"),
            (GPUS, "2;device=a"),
            (runtime::RUNTIME, ""),
            (runtime::DOMAIN_NAME, "a b"),
            (runtime::CPU_SHARES, "1"),
            ("orch.privilege", "true"),
        ] {
            assert!(
                parsed(label, value).unwrap_err().contains(label),
                "{label}={value}"
            );
        }
    }
}
