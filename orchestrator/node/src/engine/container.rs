//! Converts a task into the request that creates its container. No other module does this.
//!
//! Every field of the task's spec is honoured or refused; none is dropped.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use bollard::models::{
    ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HealthConfig, HostConfigLogConfig,
    NetworkConnectRequest, NetworkingConfig,
};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, InspectContainerOptions, RemoveContainerOptionsBuilder,
    StartContainerOptions,
};
use ipnet::IpNet;
use orch_core::base::ids::{NetworkId, NodeId};
use orch_core::objects::options::hooks;
use orch_core::objects::task::{
    ContainerSpec, Healthcheck, INTERFACE_SYSCTLS, NetworkAttachment, TaskOwner,
};
use orch_core::objects::{GenericResource, Network, Task};
use orch_core::tasks::agent::container_name;

use super::error::{SpecError, found};
use super::host_config::host_config;
use super::namespaces;
use super::values::{amount, filled, saturated, unsorted};
use super::{CALL_TIMEOUT, Engine, EngineError, START_TIMEOUT};

/// Labels that task containers carry, as Swarm sets them; tools select by them.
pub mod labels {
    /// Marks task containers; empty.
    pub const TASK: &str = "com.docker.swarm.task";
    /// The task's id.
    pub const TASK_ID: &str = "com.docker.swarm.task.id";
    /// The task's name, which is the container's.
    pub const TASK_NAME: &str = "com.docker.swarm.task.name";
    /// The node's id.
    pub const NODE_ID: &str = "com.docker.swarm.node.id";
    /// The service's id.
    pub const SERVICE_ID: &str = "com.docker.swarm.service.id";
    /// The service's name.
    pub const SERVICE_NAME: &str = "com.docker.swarm.service.name";
    /// The name of the service's stack.
    pub const STACK: &str = "com.docker.stack.namespace";
}

/// All that is needed to create a task's container.
#[derive(Debug, Clone, PartialEq)]
pub struct NewContainer {
    /// Its name.
    pub name: String,
    /// The create request, with the first network.
    pub body: ContainerCreateBody,
    /// Names of the other networks, and the container's settings in each. They are connected before
    /// the start, because engines before API 1.44 take one network at creation.
    pub further_networks: Vec<(String, EndpointSettings)>,
}

impl Engine {
    /// Creates a container that does not exist yet.
    pub async fn create_container(&self, new: NewContainer) -> Result<(), EngineError> {
        let options = CreateContainerOptionsBuilder::new().name(&new.name).build();
        let docker = self.docker(CALL_TIMEOUT)?;
        docker
            .create_container(Some(options), new.body)
            .await
            .map_err(self.error())?;
        Ok(())
    }

    /// Connects a container to those of `networks` that it is not connected to.
    pub async fn connect_container(
        &self,
        id: &str,
        networks: Vec<(String, EndpointSettings)>,
    ) -> Result<(), EngineError> {
        if networks.is_empty() {
            return Ok(());
        }
        let docker = self.docker(CALL_TIMEOUT)?;
        let seen = docker
            .inspect_container(id, None::<InspectContainerOptions>)
            .await;
        let settings = seen.map_err(self.error())?.network_settings;
        let connected = settings
            .and_then(|settings| settings.networks)
            .unwrap_or_default();
        for (network, settings) in networks {
            if !connected.contains_key(&network) {
                let request = NetworkConnectRequest {
                    container: id.to_owned(),
                    endpoint_config: Some(settings),
                };
                docker
                    .connect_network(&network, request)
                    .await
                    .map_err(self.error())?;
            }
        }
        Ok(())
    }

    /// The paths in a container that its start creates if they are missing: the targets of all
    /// mounts, with the image's and the engine's own, and the working directory.
    pub async fn mount_points(&self, id: &str) -> Result<Vec<String>, EngineError> {
        const BUILT_IN: [&str; 3] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];
        let docker = self.docker(CALL_TIMEOUT)?;
        let seen = docker.inspect_container(id, None::<InspectContainerOptions>);
        let seen = seen.await.map_err(self.error())?;
        let mounts = seen.mounts.into_iter().flatten();
        let mut paths = Vec::from_iter(mounts.filter_map(|mount| mount.destination));
        let in_memory = seen.host_config.and_then(|config| config.tmpfs);
        paths.extend(in_memory.unwrap_or_default().into_keys());
        paths.extend(seen.config.and_then(|config| config.working_dir));
        paths.extend(BUILT_IN.map(str::to_owned));
        Ok(paths)
    }

    /// Starts a container; one that runs already is fine.
    pub async fn start_container(&self, id: &str) -> Result<(), EngineError> {
        let docker = self.docker(START_TIMEOUT)?;
        let started = docker.start_container(id, None::<StartContainerOptions>);
        let Err(error) = started.await.map_err(self.error()) else {
            return Ok(());
        };
        if error.is_unreachable() {
            return Err(error);
        }
        // The engine has set the exit code: 127 if there is no such program, for instance.
        let seen = docker.inspect_container(id, None::<InspectContainerOptions>);
        let state = seen.await.ok().and_then(|container| container.state);
        match state.and_then(|state| state.exit_code) {
            Some(exit_code) if exit_code != 0 => Err(EngineError::NotStarted {
                words: error.to_string(),
                exit_code,
            }),
            Some(_) | None => Err(error),
        }
    }

    /// Kills and removes a container with its anonymous volumes; one that does not exist is fine.
    pub async fn remove_container(&self, id: &str) -> Result<(), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let options = RemoveContainerOptionsBuilder::new()
            .v(true)
            .force(true)
            .build();
        match docker
            .remove_container(id, Some(options))
            .await
            .map_err(self.error())
        {
            // Another removal is under way.
            Err(EngineError::Conflict(_)) => Ok(()),
            result => found(result).map(drop),
        }
    }
}

/// The container of `task` on the node `node`; `networks` are those that it is attached to, under
/// the names that the engine has for them.
pub fn new_container(
    task: &Task,
    node: &NodeId,
    networks: &BTreeMap<NetworkId, Network>,
) -> Result<NewContainer, SpecError> {
    let name = container_name(task).ok_or_else(|| SpecError::NoContainer(task.id.to_string()))?;
    let spec = &task.spec.container;
    // An outdated task gets its attachments from its service's current spec.
    let attachments = match task.spec.namespaces().network {
        Some(_) => &[],
        None => task.attachments.as_slice(),
    };
    let mut endpoints = attachments
        .iter()
        .map(|attachment| endpoint(task, attachment, networks))
        .collect::<Result<Vec<_>, _>>()?
        .into_iter();
    let first = endpoints.next();
    let without = if task.spec.is_on_host() {
        "host"
    } else {
        "none"
    };
    let network_mode = first
        .as_ref()
        .map_or(without, |(network, _)| network)
        .to_owned();
    let mut host_config = host_config(spec, &task.spec.resources)?;
    host_config.oom_score_adj = task.probation_score().or(host_config.oom_score_adj);
    if host_config.dns.is_none() {
        // The engine asks the servers that a container was given from the container's namespace,
        // where the data plane answers. It asks the host's servers from the host, since 28.0 all of
        // them.
        host_config.dns = gateway(task, networks).map(|gateway| vec![gateway.to_string()]);
    }
    let own_hosts = own_hosts(task);
    if !own_hosts.is_empty() {
        host_config
            .extra_hosts
            .get_or_insert_default()
            .extend(own_hosts);
    }
    host_config.network_mode = Some(network_mode);
    host_config.log_config = task.log_driver().map(|driver| HostConfigLogConfig {
        typ: Some(driver.name.clone()),
        config: Some(unsorted(&driver.options)),
    });
    let networking_config = first.map(|(network, settings)| NetworkingConfig {
        endpoints_config: Some(HashMap::from([(network, settings)])),
    });
    let mut body = ContainerCreateBody {
        exposed_ports: spec
            .labels
            .check()
            .ok()
            .and_then(|options| filled(&options.exposed_ports())),
        host_config: Some(host_config),
        networking_config,
        ..container_config(task, &name, node)
    };
    namespaces::apply(task, &mut body)?;
    Ok(NewContainer {
        name,
        body,
        further_networks: endpoints.collect(),
    })
}

/// The entries for `/etc/hosts` that lead a task's own names to its first address. A name that the
/// spec has an entry for keeps that.
pub fn own_hosts(task: &Task) -> Vec<String> {
    let spec = &task.spec.container;
    let mut addresses = task
        .attachments
        .iter()
        .flat_map(|attachment| task.addresses_of(attachment));
    let Some(address) = addresses.next() else {
        return Vec::new();
    };
    let is_given = |name: &String| {
        let mut words = spec.hosts.iter().flat_map(|line| line.split_whitespace());
        words.any(|word| word == name)
    };
    let names = spec
        .options()
        .own_names
        .iter()
        .filter(|name| !is_given(name));
    names.map(|name| format!("{name}:{address}")).collect()
}

/// What the container runs, without the parts for its host and its networks.
fn container_config(task: &Task, name: &str, node: &NodeId) -> ContainerCreateBody {
    // Without `..`, as in `host_config`, so that the compiler names a new field.
    let ContainerSpec {
        image,
        // In `ensure_image`.
        image_digest: _,
        command,
        args,
        hostname,
        dir,
        user,
        tty,
        open_stdin,
        stop_signal,
        stop_grace_period,
        healthcheck,
        // Read by functions of their own.
        labels: _,
        env: _,
        // Mounted as files.
        files: _,
        // In `host_config`.
        groups: _,
        read_only: _,
        init: _,
        hosts: _,
        dns: _,
        mounts: _,
        sysctls: _,
        capability_add: _,
        capability_drop: _,
        ulimits: _,
        no_new_privileges: _,
        seccomp: _,
        apparmor: _,
        selinux: _,
        oom_score_adj: _,
    } = &task.spec.container;
    ContainerCreateBody {
        hostname: hostname.clone(),
        domainname: task.spec.container.options().runtime.domain_name.clone(),
        user: user.clone(),
        tty: Some(*tty),
        open_stdin: Some(*open_stdin),
        stdin_once: task
            .spec
            .container
            .labels
            .check()
            .ok()
            .and_then(|options| options.attached.then_some(true)),
        env: filled(&variables(task)),
        // As in Swarm: a command replaces the image's entry point, arguments only its command.
        entrypoint: filled(command),
        cmd: filled(args),
        healthcheck: healthcheck.as_ref().map(health_config),
        image: Some(image.clone()),
        working_dir: dir.clone(),
        labels: Some(container_labels(task, name, node)),
        stop_signal: stop_signal.clone(),
        stop_timeout: stop_grace_period.map(grace_seconds),
        ..ContainerCreateBody::default()
    }
}

/// The variables of the spec, and as in Swarm one for each kind of generic resource of the task.
fn variables(task: &Task) -> Vec<String> {
    let claimed = task.claimed.0.iter().map(|(kind, resource)| {
        let what = match resource {
            GenericResource::Named(names) => names.iter().cloned().collect::<Vec<_>>().join(","),
            GenericResource::Counted(amount) => amount.to_string(),
        };
        format!("DOCKER_RESOURCE_{}={what}", kind.to_uppercase())
    });
    task.spec
        .container
        .env
        .iter()
        .cloned()
        .chain(claimed)
        .collect()
}

/// The container's settings in one network: the network's name and the allocated addresses.
fn endpoint(
    task: &Task,
    attachment: &NetworkAttachment,
    networks: &BTreeMap<NetworkId, Network>,
) -> Result<(String, EndpointSettings), SpecError> {
    let NetworkAttachment {
        network: id,
        addresses,
        // The data plane answers names. The engine would answer an alias itself, but only with
        // containers of this host.
        aliases: _,
    } = attachment;
    let network = networks
        .get(id)
        .ok_or_else(|| SpecError::UnknownNetwork(id.clone()))?;
    let text = |wanted: fn(&&IpNet) -> bool| {
        let mut addresses = addresses.iter();
        let address = addresses.find(wanted)?;
        Some(address.addr().to_string())
    };
    let settings = EndpointSettings {
        ipam_config: Some(EndpointIpamConfig {
            ipv4_address: text(|address| matches!(address, IpNet::V4(_))),
            ipv6_address: if super::network::omits_ipv6(network) {
                None
            } else {
                text(|address| matches!(address, IpNet::V6(_)))
            },
            link_local_ips: None,
        }),
        driver_opts: interface_options(task, id),
        ..EndpointSettings::default()
    };
    Ok((network.spec.name.clone(), settings))
}

/// The kernel parameters that a task's interface in a network gets.
fn interface_options(task: &Task, network: &NetworkId) -> Option<HashMap<String, String>> {
    let mut configs = task.spec.networks.iter();
    let config = configs.find(|config| config.target == *network)?;
    let sysctls = config.driver_options.get(INTERFACE_SYSCTLS)?.clone();
    Some(HashMap::from([(INTERFACE_SYSCTLS.to_owned(), sysctls)]))
}

/// The gateway of the first network that a task is attached to.
fn gateway(task: &Task, networks: &BTreeMap<NetworkId, Network>) -> Option<IpAddr> {
    let network = networks.get(&task.attachments.first()?.network)?;
    Some(network.subnets.first()?.gateway)
}

fn container_labels(task: &Task, name: &str, node: &NodeId) -> HashMap<String, String> {
    let mut all = unsorted(&task.spec.container.labels);
    // Hooks may have passwords, and the engine repeats labels in its events.
    all.retain(|key, _| !hooks::LABELS.contains(&key.as_str()));
    let mut set = |key: &str, value: &str| all.insert(key.to_owned(), value.to_owned());
    set(labels::TASK, "");
    set(labels::TASK_ID, task.id.as_str());
    set(labels::TASK_NAME, name);
    set(labels::NODE_ID, node.as_str());
    if let TaskOwner::Service { id, name, .. } = &task.owner {
        set(labels::SERVICE_ID, id.as_str());
        set(labels::SERVICE_NAME, name);
    }
    all
}

fn health_config(check: &Healthcheck) -> HealthConfig {
    let Healthcheck {
        test,
        interval,
        timeout,
        retries,
        start_period,
        start_interval,
    } = check;
    HealthConfig {
        test: filled(test),
        interval: interval.map(nanoseconds),
        timeout: timeout.map(nanoseconds),
        retries: amount(*retries),
        start_period: start_period.map(nanoseconds),
        start_interval: start_interval.map(nanoseconds),
    }
}

fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

/// Whole seconds, rounded up: a grace period is never cut short.
pub(super) fn grace_seconds(grace: Duration) -> i64 {
    saturated(
        grace
            .as_secs()
            .saturating_add(u64::from(grace.subsec_nanos() > 0)),
    )
}

#[cfg(test)]
mod tests;
