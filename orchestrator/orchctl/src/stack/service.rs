//! A service of a stack.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orch_api_types::{
    ContainerSpec, FileReference, FileTarget, Labels, LogDriver, NetworkAttachment, ServiceSpec,
};
use orch_common::labels::container::DEVICES;
use orch_common::labels::container::PRIVILEGED;
use orch_common::labels::container::SECURITY_OPT;
use orch_common::labels::sleep::{AFTER, DEPENDS_ON};
use orch_project::graph::{Condition, Dependency};
use orch_stack_file::{Diagnostic, Fields, Node, Place};

use super::declared::{Declared, StoredFile};
use super::{IMAGE, container, deploy, mode, texts};
use crate::container_options::owned;
use crate::flags::{PortSpec, PublishMode, PublishedPort};
use crate::spec::{endpoint_options, with_tag};

/// Keys that Swarm refuses, and what to use instead.
const REFUSED: [(&str, &str); 13] = [
    (
        "extends",
        "name several files with -c, or use YAML's anchors",
    ),
    ("volume_driver", "set the driver of the volume"),
    ("volumes_from", "name the volumes"),
    ("cpu_quota", "use deploy.resources.limits.cpus"),
    ("cpu_shares", "use deploy.resources.limits.cpus"),
    ("cpus", "use deploy.resources.limits.cpus"),
    ("cpuset", "use deploy.resources.limits.cpus"),
    ("mem_limit", "use deploy.resources.limits.memory"),
    (
        "mem_reservation",
        "use deploy.resources.reservations.memory",
    ),
    ("memswap_limit", "use deploy.resources.limits.memory"),
    ("pids_limit", "use deploy.resources.limits.pids"),
    ("label_file", "write them to labels"),
    (
        "gpus",
        "use deploy.resources.reservations.generic_resources",
    ),
];
/// Keys that only have a meaning on a single host.
const IGNORED: [&str; 37] = [
    "annotations",
    "attach",
    "blkio_config",
    "build",
    "cgroup",
    "cgroup_parent",
    "cgroupns_mode",
    "container_name",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "credential_spec",
    "develop",
    "device_cgroup_rules",
    "domainname",
    "driver_opts",
    "external_links",
    "ipc",
    "links",
    "mac_address",
    "mem_swappiness",
    "models",
    "network_mode",
    "oom_kill_disable",
    "pid",
    "platform",
    "post_start",
    "pre_stop",
    "provider",
    "pull_policy",
    "runtime",
    "storage_opt",
    "use_api_socket",
    "userns_mode",
    "uts",
];
/// Keys of a network that one container can have, but not the tasks of a service.
const ADDRESSES: [&str; 5] = [
    "ipv4_address",
    "ipv6_address",
    "link_local_ips",
    "mac_address",
    "interface_name",
];

/// A service, as the cluster should have it.
#[derive(Debug, Clone)]
pub struct Service {
    /// Its name in the cluster.
    pub name: String,
    /// Its spec. Networks, secrets and configs are named in it, without ids.
    pub spec: ServiceSpec,
    /// The services that it waits for, by their names in the file.
    pub depends_on: BTreeMap<String, Dependency>,
    pub(super) networks: BTreeSet<String>,
    pub(super) secrets: BTreeSet<String>,
    pub(super) configs: BTreeSet<String>,
    /// The warning to show if no host allows the privileges that the service asks for; `None` if it
    /// asks for none.
    pub privileges: Option<Diagnostic>,
    place: Place,
    /// Its path in the file, such as `services.web`.
    path: String,
}

impl Service {
    /// Whether it is to have no tasks.
    pub(super) fn is_empty(&self) -> bool {
        let mode = &self.spec.mode;
        let replicas = mode.replicated.and_then(|mode| mode.replicas);
        let completions = mode.replicated_job.and_then(|job| job.total_completions);
        replicas.or(completions) == Some(0)
    }

    /// Whether it is created only when other services meet a condition.
    pub(super) fn waits(&self) -> bool {
        let mut needed = self.depends_on.values();
        needed.any(|need| need.condition != Condition::Started)
    }

    /// An error about this service, with its place in the file.
    pub fn fault(&self, words: impl Into<String>) -> Diagnostic {
        let words = format!("{} {}", self.path, words.into());
        Node::null(self.place.clone()).fault(words)
    }
}

/// The services whose end this one waits for.
pub(super) fn ends(service: &Node) -> impl Iterator<Item = &str> {
    let needed = service.get("depends_on").and_then(Node::as_map);
    let needed = needed.into_iter().flatten();
    needed.filter_map(|(name, node)| {
        let condition = node.get("condition")?.as_text()?;
        (condition == "service_completed_successfully").then_some(name.as_str())
    })
}

/// Reads one service, with what is known from the rest of the files.
pub(super) struct Reader<'a, 'b> {
    pub declared: &'a Declared<'a>,
    /// Its name in the file.
    pub name: &'a str,
    /// Whether another service waits for its end. Then it is a job unless the file says otherwise.
    pub ends: bool,
    /// Collects settings that have no effect.
    pub warnings: &'b mut Vec<Diagnostic>,
}

impl Reader<'_, '_> {
    pub(super) fn read(mut self, node: &Node) -> Result<Service, Diagnostic> {
        let mut fields = Fields::of(node, format!("services.{}", self.name))?;
        self.leave_out(&mut fields)?;
        let project = self.declared.project;
        let name = project.full_name(self.name);
        let image = fields.text("image")?;
        let image = image.ok_or_else(|| {
            fields.fault("has no \"image\": build it, push it to a registry, and name it here")
        })?;
        let mut spec = ServiceSpec {
            name: name.clone(),
            ..ServiceSpec::default()
        };
        let task = &mut spec.task_template;
        task.container_spec = container::read(&mut fields, self.declared, self.warnings)?;
        let networks;
        (networks, task.networks) = self.networks(&mut fields)?;
        let container = &mut task.container_spec;
        container.image = with_tag(image);
        let secrets;
        (secrets, container.secrets) = files(&mut fields, "secrets", |name| {
            Some((self.declared.secret(name)?, FileReference::to_secret))
        })?;
        let configs;
        (configs, container.configs) = files(&mut fields, "configs", |name| {
            Some((self.declared.config(name)?, FileReference::to_config))
        })?;
        task.log_driver = logging(&mut fields)?;
        let mut labels = deploy::apply(&mut spec, &mut fields, self.ends)?;
        labels.push((IMAGE, Some(image)));
        spec.labels = project.labels(labels);
        let ports = self.ports(&mut fields)?;
        let published: Vec<&PublishedPort> = ports.iter().collect();
        endpoint_options::put_addresses(&mut spec.labels, &published)
            .map_err(|error| fields.fault_in("ports", format!("is invalid: {error}")))?;
        spec.endpoint_spec.ports = ports.iter().map(PublishedPort::to_api).collect();
        let depends_on = depends_on(&mut fields)?;
        if spec.labels.contains_key(AFTER) && !depends_on.is_empty() {
            let names = Vec::from_iter(depends_on.keys().cloned()).join(",");
            spec.labels.entry(DEPENDS_ON.to_owned()).or_insert(names);
        }
        let privileges = privileges(&spec.task_template.container_spec, &fields);
        let path = fields.path().to_owned();
        fields.end()?;
        Ok(Service {
            name,
            spec,
            privileges,
            path,
            depends_on,
            networks,
            secrets,
            configs,
            place: node.place.clone(),
        })
    }

    /// Refuses keys that Swarm refuses, and warns of those without effect.
    fn leave_out(&mut self, fields: &mut Fields<'_>) -> Result<(), Diagnostic> {
        for (key, instead) in REFUSED {
            if !fields.skip(&[key]).is_empty() {
                return Err(
                    fields.fault_in(key, format!("is not supported in a cluster: {instead}"))
                );
            }
        }
        let is_hosts = fields.node("network_mode").and_then(Node::as_text) == Some("host");
        for key in fields.skip(&IGNORED) {
            let words = match key {
                "network_mode" if is_hosts => {
                    "has no effect in a cluster: for the host's own network, write \"networks: \
                     [hostnet]\" here, and \"hostnet: {external: true, name: host}\" among the \
                     file's networks"
                }
                _ => "has no effect in a cluster",
            };
            let warning = fields.fault_in(key, words);
            self.warnings.push(warning);
        }
        fields.skip(&["expose", "profiles"]);
        Ok(())
    }

    /// The networks by their names in the file, and as the API has them. Without any, a service is
    /// on the stack's own network.
    fn networks(
        &mut self,
        fields: &mut Fields<'_>,
    ) -> Result<(BTreeSet<String>, Vec<NetworkAttachment>), Diagnostic> {
        let mut used = BTreeSet::new();
        let mut attached = Vec::new();
        for (name, mut fields) in fields.named("networks")? {
            let network = self.declared.network(name);
            let network =
                network.ok_or_else(|| fields.fault("is not defined in the top-level networks"))?;
            let aliases = owned(fields.texts("aliases")?);
            let options = texts(fields.pairs("driver_opts")?);
            for key in fields.skip(&ADDRESSES) {
                let warning = fields.fault_in(key, "has no effect in a cluster");
                self.warnings.push(warning);
            }
            fields.skip(&["priority", "gw_priority"]);
            fields.end()?;
            attached.push((network, aliases, options));
            used.insert(name.to_owned());
        }
        if attached.is_empty() {
            let network = &self.declared.default_network;
            attached.push((network, Vec::new(), Labels::new()));
            used.insert(super::declared::DEFAULT.to_owned());
        }
        attached.sort_by_key(|(network, ..)| &network.name);
        let attached = attached.into_iter();
        let attached = attached.map(|(network, mut aliases, driver_opts)| {
            // Tasks have no names on the host's own network.
            if !network.is_hosts_own() {
                aliases.push(self.name.to_owned());
            }
            NetworkAttachment {
                target: network.name.clone(),
                aliases,
                driver_opts,
            }
        });
        Ok((used, attached.collect()))
    }

    /// Reads the published ports. A port on a loopback address is meant for that host alone. Here
    /// the task may be on any host, so such a port is not published.
    fn ports(&mut self, fields: &mut Fields<'_>) -> Result<Vec<PublishedPort>, Diagnostic> {
        let mut ports = Vec::new();
        let mut known = BTreeSet::new();
        for (index, node) in fields.list("ports")?.iter().enumerate() {
            let path = format!("{}.ports[{index}]", fields.path());
            let text = match node.as_text() {
                Some(text) => text.to_owned(),
                None => self.long_port(Fields::of(node, path.as_str())?)?,
            };
            let parsed: Result<PortSpec, _> = text.parse();
            let PortSpec(parsed) =
                parsed.map_err(|error| node.fault(format!("{path}: {error}")))?;
            let address = parsed.first().and_then(|port| port.host_ip);
            let address = address.map(|address| address.to_canonical());
            if let Some(address) = address.filter(IpAddr::is_loopback) {
                let words = format!(
                    "{path} is not published: {address} is local to one host, and the service can \
                     run on any node. Other services on its networks reach it as \"{}\"; without \
                     the address every host publishes it",
                    self.name
                );
                self.warnings.push(node.fault(words));
                continue;
            }
            let only = address.filter(|address| !address.is_unspecified());
            for mut port in parsed {
                port.host_ip = address;
                let is_ingress = port.mode == PublishMode::Ingress;
                let both = (port.published, port.target);
                // `0.0.0.0` and `::` both mean all addresses of a host.
                if known.insert((both, port.protocol, is_ingress, only)) {
                    ports.push(port);
                }
            }
        }
        ports.sort_by_key(|port| port.published);
        Ok(ports)
    }

    /// Converts the long form to that of `--publish`.
    fn long_port(&mut self, mut fields: Fields<'_>) -> Result<String, Diagnostic> {
        let mut long = vec![format!("mode={}", self.publish_mode(&mut fields)?)];
        for key in ["target", "published", "protocol", "host_ip"] {
            let value = fields.filled(key)?;
            long.extend(value.map(|value| format!("{key}={value}")));
        }
        fields.skip(&["name", "app_protocol"]);
        fields.end()?;
        Ok(long.join(","))
    }

    /// Swarm takes unknown modes for `ingress`, and files have `mode: overlay`.
    fn publish_mode(&mut self, fields: &mut Fields<'_>) -> Result<PublishMode, Diagnostic> {
        let given = fields.text("mode")?.unwrap_or_default();
        match given.to_ascii_lowercase().as_str() {
            "host" => return Ok(PublishMode::Host),
            "" | "ingress" => {}
            _ => {
                let words = format!("is \"{given}\", which means ingress: every host publishes it");
                self.warnings.push(fields.fault_in("mode", words));
            }
        }
        Ok(PublishMode::Ingress)
    }
}

/// A warning about the first option that a host has to allow, if there is one.
fn privileges(spec: &ContainerSpec, fields: &Fields<'_>) -> Option<Diagnostic> {
    let keys = [
        (PRIVILEGED, "privileged"),
        (DEVICES, "devices"),
        (SECURITY_OPT, "security_opt"),
    ];
    let (_, key) = keys
        .iter()
        .find(|(label, _)| spec.labels.contains_key(*label))?;
    let words = "is not allowed on any node, so its tasks stay pending: start orchd with \
         --allow-privileges on a node";
    Some(fields.fault_in(key, words))
}

fn depends_on(fields: &mut Fields<'_>) -> Result<BTreeMap<String, Dependency>, Diagnostic> {
    let mut needed = BTreeMap::new();
    for (name, mut fields) in fields.named("depends_on")? {
        let conditions = [
            "service_started",
            "service_healthy",
            "service_completed_successfully",
        ];
        let condition = match fields.word("condition", &conditions)? {
            Some("service_healthy") => Condition::Healthy,
            Some("service_completed_successfully") => Condition::Completed,
            _ => Condition::Started,
        };
        let required = fields.flag("required")?.unwrap_or(true);
        let restart = fields.flag("restart")?.unwrap_or(false);
        fields.end()?;
        let dependency = Dependency {
            condition,
            restart,
            required,
        };
        needed.insert(name.to_owned(), dependency);
    }
    Ok(needed)
}

/// Makes a reference from an id, which is not known yet, a name and a target.
type ToReference = fn(&str, &str, FileTarget) -> FileReference;

/// References to secrets or configs, sorted as docker's client sorts them, and their names in the
/// file.
fn files<'a>(
    fields: &mut Fields<'_>,
    key: &'static str,
    find: impl Fn(&str) -> Option<(&'a StoredFile, ToReference)>,
) -> Result<(BTreeSet<String>, Vec<FileReference>), Diagnostic> {
    let mut used = BTreeSet::new();
    let mut references = Vec::new();
    for mut fields in fields.items(key)? {
        let source = fields.needed("source")?;
        let (file, reference) = find(source).ok_or_else(|| {
            fields.fault_in(
                "source",
                format!("is \"{source}\", which is not defined in the top-level {key}"),
            )
        })?;
        let target = FileTarget {
            name: fields.filled("target")?.unwrap_or(source).to_owned(),
            uid: fields.filled("uid")?.unwrap_or("0").to_owned(),
            gid: fields.filled("gid")?.unwrap_or("0").to_owned(),
            mode: mode(&mut fields)?.or(Some(0o444)),
        };
        fields.end()?;
        references.push((&file.name, reference("", &file.name, target)));
        used.insert(source.to_owned());
    }
    references.sort_by_key(|(name, _)| *name);
    let references = references.into_iter().map(|(_, reference)| reference);
    Ok((used, references.collect()))
}

fn logging(fields: &mut Fields<'_>) -> Result<Option<LogDriver>, Diagnostic> {
    let Some(mut logging) = fields.fields("logging")? else {
        return Ok(None);
    };
    let driver = LogDriver {
        name: logging.text("driver")?.unwrap_or_default().to_owned(),
        options: texts(logging.pairs("options")?),
    };
    logging.end()?;
    Ok(Some(driver))
}
