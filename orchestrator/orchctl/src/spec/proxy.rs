//! The service of the HTTP proxy. Users may edit it, so each flag changes only its own part.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use orch_api_types::{
    Healthcheck, Mount, NetworkAttachment, Nothing, Port, RestartPolicy, ServiceSpec, UpdateConfig,
};
use orch_common::labels::container::API_ROLE;
use orch_common::labels::http::{DIRECTORY, METRICS_FLAG, NAME, PROXY};

use super::balancer;
use crate::args::{BalancerFlags, TraefikFlags};

const SECOND: u64 = 1_000_000_000;
const SOCKET: &str = "/var/run/docker.sock";
/// Only a manager's socket lists services.
const ON_MANAGERS: &str = "node.role==manager";
const SWARM_PROVIDER: &str = "--providers.swarm";
const SWARM_NETWORK: &str = "--providers.swarm.network=";
const SWARM_OPT_IN: &str = "--providers.swarm.exposedByDefault=false";
/// The flags that the health check shares with the proxy.
const PING: [&str; 2] = [
    "--ping.entryPoint=ping",
    "--entryPoints.ping.address=127.0.0.1:8082",
];
/// It also limits how long a silent connection stays open.
const READ_TIMEOUT: &str = "--entryPoints.websecure.transport.respondingTimeouts.readTimeout";
const DEFAULT_READ_TIMEOUT: &str = "10m";
const FLAGS: [&str; 10] = [
    "--providers.file.watch=true",
    "--providers.providersThrottleDuration=200ms",
    "--entryPoints.web.address=:80",
    "--entryPoints.websecure.address=:443",
    "--entryPoints.websecure.asDefault=true",
    "--entryPoints.websecure.http.tls=true",
    "--entryPoints.websecure.transport.lifeCycle.graceTimeOut=30s",
    "--ping.manualRouting=true",
    "--global.checkNewVersion=false",
    "--global.sendAnonymousUsage=false",
];
/// Nodes read the requests of each route from these metrics.
const ROUTER_METRICS: &str = "--metrics.prometheus.addRoutersLabels=true";
/// These keep the metrics small and on the container's loopback, unless the user wants them too.
const PRIVATE_METRICS: [&str; 4] = [
    "--metrics.prometheus.entryPoint=ping",
    "--metrics.prometheus.addEntryPointsLabels=false",
    "--metrics.prometheus.addServicesLabels=false",
    "--metrics.prometheus.buckets=1",
];

/// The spec of a new proxy. It names its network, which may not exist yet.
pub fn new() -> ServiceSpec {
    let rollout = |failure_action: &str| UpdateConfig {
        parallelism: 1,
        failure_action: failure_action.to_owned(),
        monitor: 5 * SECOND,
        order: "start-first".to_owned(),
        ..UpdateConfig::default()
    };
    let mut spec = ServiceSpec {
        name: NAME.to_owned(),
        update_config: Some(rollout("rollback")),
        rollback_config: Some(rollout("pause")),
        ..ServiceSpec::default()
    };
    spec.mode.global = Some(Nothing {});
    spec.endpoint_spec.ports = Vec::from([80, 443].map(|port| Port {
        name: String::new(),
        protocol: "tcp".to_owned(),
        target_port: port,
        published_port: port,
        publish_mode: "ingress".to_owned(),
    }));
    attach(&mut spec, NAME);
    spec.task_template.restart_policy = Some(RestartPolicy {
        condition: "any".to_owned(),
        delay: Some(SECOND),
        ..RestartPolicy::default()
    });
    let container = &mut spec.task_template.container_spec;
    "traefik:3".clone_into(&mut container.image);
    container.labels.insert(PROXY.to_owned(), "true".to_owned());
    container.stop_grace_period = Some(35 * SECOND);
    let test = ["CMD", "traefik", "healthcheck", "--ping"]
        .into_iter()
        .chain(PING);
    // Each check starts Traefik's large binary. Engines before 25 ignore the start interval.
    container.healthcheck = Some(Healthcheck {
        test: test.map(str::to_owned).collect(),
        interval: 15 * SECOND,
        start_period: 60 * SECOND,
        start_interval: SECOND,
        ..Healthcheck::default()
    });
    set_flags(&mut spec, &[]);
    spec
}

/// Whether a service is a proxy, and does not just have its name.
pub fn is_proxy(spec: &ServiceSpec) -> bool {
    spec.task_template.container_spec.labels.contains_key(PROXY)
}

/// The settings in which a proxy differs from a new one.
pub fn custom_settings(spec: &ServiceSpec) -> Vec<String> {
    let settings = |spec: &ServiceSpec| {
        let (container, placement) = (
            &spec.task_template.container_spec,
            &spec.task_template.placement,
        );
        let image = container.image.split('@').next().unwrap_or_default();
        let mut all = vec![format!("image {image}")];
        all.extend(container.args.iter().map(|flag| format!("flag {flag}")));
        all.extend(
            spec.labels
                .iter()
                .map(|(key, value)| format!("label {key}={value}")),
        );
        all.extend(
            placement
                .constraints
                .iter()
                .map(|rule| format!("constraint {rule}")),
        );
        // Only their names, because the values may be secrets.
        let variables = container
            .env
            .iter()
            .filter_map(|entry| entry.split('=').next());
        all.extend(variables.map(|name| format!("variable {name}")));
        let ports = spec.endpoint_spec.ports.iter();
        all.extend(ports.map(|port| format!("port {}/{}", port.published_port, port.protocol)));
        let has_more_networks = spec.task_template.networks.len() > 1;
        all.extend(has_more_networks.then(|| "its additional networks".to_owned()));
        all
    };
    let (mut custom, defaults) = (settings(spec), settings(&new()));
    custom.retain(|setting| !defaults.contains(setting));
    custom
}

/// Whether it reads `traefik.*` labels.
pub fn follows_labels(spec: &ServiceSpec) -> bool {
    spec.task_template
        .container_spec
        .args
        .iter()
        .any(|flag| is_for_labels(flag))
}

/// The name of the network on which it reaches the services with such labels.
pub fn label_network(spec: &ServiceSpec) -> Option<&str> {
    let mut flags = spec.task_template.container_spec.args.iter();
    flags.find_map(|flag| flag.strip_prefix(SWARM_NETWORK))
}

/// Applies the flags of `http enable`. Returns warnings about additional flags that are dropped.
pub fn configure(
    spec: &mut ServiceSpec,
    flags: &TraefikFlags,
    front: &BalancerFlags,
) -> Result<Vec<String>> {
    if *flags == TraefikFlags::default() && *front == BalancerFlags::default() {
        return Ok(Vec::new());
    }
    let mut given = flags.arg.iter().chain(&flags.arg_add);
    ensure!(
        follows_labels(spec) || !given.any(|flag| is_for_labels(flag)),
        "--arg: flags of the Swarm provider need --traefik-labels"
    );
    let (before, deployed) = (
        additional_flags(spec),
        spec.task_template.container_spec.args.clone(),
    );
    balancer::apply(spec, front)?;
    let mut additional = before.clone();
    if *front != BalancerFlags::default() {
        let superseding = balancer::traefik_flags(spec, "");
        additional.retain(|flag| !has_flag(&superseding, flag));
    }
    if !flags.arg.is_empty() {
        additional.clone_from(&flags.arg);
    }
    let mut added = flags.arg_add.clone();
    added.extend(
        flags
            .read_timeout
            .iter()
            .map(|time| format!("{READ_TIMEOUT}={time}")),
    );
    let named = [flags.arg_rm.as_slice(), &added].concat();
    additional.retain(|flag| !has_flag(&named, flag));
    additional.extend(added);
    set_flags(spec, &additional);

    let args = &mut spec.task_template.container_spec.args;
    // Another order alone must not replace the tasks.
    if BTreeSet::from_iter(args.iter()) == BTreeSet::from_iter(&deployed) {
        *args = deployed;
    }
    let dropped = before
        .iter()
        .filter(|flag| !args.contains(flag) && !has_flag(&named, flag));
    let unknown = flags.arg_rm.iter().filter(|flag| !has_flag(&before, flag));
    let mut warnings =
        Vec::from_iter(dropped.map(|flag| format!("warning: this drops the proxy's flag {flag}")));
    if !warnings.is_empty() && !flags.arg.is_empty() {
        warnings.push("--arg replaces the whole list; --arg-add keeps the other flags".to_owned());
    }
    warnings
        .extend(unknown.map(|flag| format!("warning: the proxy has no additional flag {flag}")));
    Ok(warnings)
}

/// The flags that do not follow from its settings.
fn additional_flags(spec: &ServiceSpec) -> Vec<String> {
    let mut flags = spec.task_template.container_spec.args.clone();
    let own = own_flags(spec, &[]);
    flags.retain(|flag| !own.contains(flag) && !is_same_flag(flag, READ_TIMEOUT));
    flags
}

/// The flags that do. The read timeout stays, unless the `additional` flags have one.
fn own_flags(spec: &ServiceSpec, additional: &[String]) -> Vec<String> {
    let mut known = additional
        .iter()
        .chain(&spec.task_template.container_spec.args);
    let timeout = known
        .find(|flag| is_same_flag(flag, READ_TIMEOUT))
        .and_then(|flag| flag.split_once('='))
        .map_or(DEFAULT_READ_TIMEOUT, |(_, time)| time);
    let mut flags = vec![format!("--providers.file.directory={DIRECTORY}")];
    flags.extend(FLAGS.into_iter().chain(PING).map(str::to_owned));
    flags.push(format!("{READ_TIMEOUT}={timeout}"));
    flags.extend(balancer::traefik_flags(spec, timeout));
    flags.extend(balancer::idle_flags(spec));
    flags.extend(metrics_flags(additional));
    flags.extend(label_network(spec).into_iter().flat_map(label_flags));
    flags
}

/// Replaces the additional flags. One with the name of a default flag overrides that.
fn set_flags(spec: &mut ServiceSpec, additional: &[String]) {
    let mut flags = own_flags(spec, additional);
    flags.retain(|flag| !has_flag(additional, flag));
    flags.extend(additional.iter().filter(|flag| !flag.is_empty()).cloned());
    spec.task_template.container_spec.args = flags;
}

/// Adds the flags that a proxy lacks because an older release has created it.
pub fn add_new_flags(spec: &mut ServiceSpec) {
    let mut idle = balancer::idle_flags(spec);
    let flags = &mut spec.task_template.container_spec.args;
    idle.retain(|flag| !has_flag(flags, flag));
    flags.extend(idle);
    flags.extend(metrics_flags(flags));
}

/// What `flags` lack for the metrics of routes. The user's own flags for metrics keep their effect.
fn metrics_flags(flags: &[String]) -> Vec<String> {
    let has_prefix = |prefix: &str| {
        flags
            .iter()
            .any(|flag| flag.to_lowercase().starts_with(prefix))
    };
    if has_flag(flags, ROUTER_METRICS) || has_prefix(&format!("{METRICS_FLAG}=false")) {
        return Vec::new();
    }
    let mut missing = vec![ROUTER_METRICS.to_owned()];
    if !has_prefix(METRICS_FLAG) {
        missing.extend(PRIVATE_METRICS.map(str::to_owned));
    }
    missing
}

/// Makes it read `traefik.*` labels, and joins the network with this name and ID.
pub fn follow_labels(spec: &mut ServiceSpec, name: &str, id: &str) {
    attach(spec, id);
    let task = &mut spec.task_template;
    if !task
        .placement
        .constraints
        .iter()
        .any(|constraint| constraint == ON_MANAGERS)
    {
        task.placement.constraints.push(ON_MANAGERS.to_owned());
    }
    let container = &mut task.container_spec;
    container.args.retain(|flag| {
        flag.strip_prefix(SWARM_NETWORK)
            .is_none_or(|old| old == name)
    });
    for flag in label_flags(name) {
        if !has_flag(&container.args, &flag) {
            container.args.push(flag);
        }
    }
    container
        .labels
        .insert(API_ROLE.to_owned(), "viewer".to_owned());
    if !container.mounts.iter().any(|mount| mount.target == SOCKET) {
        container.mounts.push(Mount {
            kind: "bind".to_owned(),
            source: SOCKET.to_owned(),
            target: SOCKET.to_owned(),
            read_only: true,
            ..Mount::default()
        });
    }
}

/// Undoes [`follow_labels`], except for the network.
pub fn ignore_labels(spec: &mut ServiceSpec) {
    if !follows_labels(spec) {
        return;
    }
    let task = &mut spec.task_template;
    task.placement
        .constraints
        .retain(|constraint| constraint != ON_MANAGERS);
    let container = &mut task.container_spec;
    container.args.retain(|flag| !is_for_labels(flag));
    container.mounts.retain(|mount| mount.target != SOCKET);
    container.labels.remove(API_ROLE);
}

/// Takes it off a network.
pub fn detach(spec: &mut ServiceSpec, target: &str) {
    spec.task_template
        .networks
        .retain(|network| network.target != target);
}

fn attach(spec: &mut ServiceSpec, target: &str) {
    let networks = &mut spec.task_template.networks;
    if !networks.iter().any(|network| network.target == target) {
        networks.push(NetworkAttachment {
            target: target.to_owned(),
            ..NetworkAttachment::default()
        });
    }
}

fn label_flags(network: &str) -> [String; 2] {
    [SWARM_OPT_IN.to_owned(), format!("{SWARM_NETWORK}{network}")]
}

/// Whether a flag turns on the provider that reads `traefik.*` labels.
fn is_for_labels(flag: &str) -> bool {
    flag.to_lowercase().starts_with(SWARM_PROVIDER)
}

fn has_flag(flags: &[String], flag: &str) -> bool {
    flags.iter().any(|other| is_same_flag(other, flag))
}

/// Traefik ignores the case of flags' names.
fn is_same_flag(one: &str, other: &str) -> bool {
    let name = |flag: &str| flag.split('=').next().map(str::to_lowercase);
    name(one) == name(other)
}

#[cfg(test)]
mod tests;
