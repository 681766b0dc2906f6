//! Checks of service specs.

use std::collections::BTreeSet;

use super::{Verdict, container, invalid, namespaces, unimplemented};
use crate::base::ids::NetworkId;
use crate::objects::options::container::NO_NETWORK;
use crate::objects::options::cron::{self};
use crate::objects::options::policy;
use crate::objects::options::primary::PRIMARY;
use crate::objects::options::sleep::AFTER;
use crate::objects::options::update::CANARY;
use crate::objects::options::volumes::Consistency;
use crate::objects::schedule::Schedule;
use crate::objects::service::{PublishMode, ServiceMode, UpdateConfig};
use crate::objects::task::{NetworkAttachmentConfig, Placement, ResourceAmounts, Resources};
use crate::objects::{ServiceSpec, TaskSpec};

/// Length of a DNS label.
const MAX_NAME_LEN: usize = 63;
/// More tasks than this would not find addresses in any network.
const MAX_REPLICAS: u64 = 65_536;
/// No host has tables for more. A new service can have fewer:
/// [`crate::networking::allocate::check_ports`]. But one that already has more than that must stay
/// changeable.
const MAX_PORTS: usize = 4_096;
const MIN_NANO_CPUS: u64 = 1_000_000;
const MIN_MEMORY_BYTES: u64 = 4 << 20;
const MILLION: u32 = 1_000_000;

/// Checks a service before it is created or changed.
pub fn service_spec(spec: &ServiceSpec) -> Verdict {
    name(&spec.name)?;
    task_spec(&spec.task)?;
    networks(&spec.task.networks)?;
    networks(&spec.networks)?;
    namespaces::check(spec)?;
    on_host(spec)?;
    without_network(spec)?;
    mode(spec)?;
    super::fixed_address::check(spec)?;
    super::link::check(spec)?;
    super::size::check(spec)?;
    if let Some(update) = &spec.update {
        if spec.mode.is_job() {
            return invalid("a job cannot have an update config: an update reruns the whole job");
        }
        update_config(update)?;
    }
    if let Some(rollback) = &spec.rollback {
        update_config(rollback)?;
    }
    canary(spec)?;
    routes(spec)?;
    primary(spec)?;
    sleep(spec)?;
    endpoint(spec)
}

fn without_network(spec: &ServiceSpec) -> Verdict {
    let needs_network = !spec.networks().is_empty() || !spec.endpoint.ports.is_empty();
    match needs_network && spec.task.container.options().no_network {
        true => invalid(format!(
            "a service with {NO_NETWORK} cannot have networks or ports"
        )),
        false => Ok(()),
    }
}

fn routes(spec: &ServiceSpec) -> Verdict {
    match !spec.options().http.is_empty() && (spec.mode.is_job() || !spec.needs_network()) {
        true => invalid(
            "orch.http labels need a service that is not a job and is on an overlay network",
        ),
        false => Ok(()),
    }
}

fn sleep(spec: &ServiceSpec) -> Verdict {
    let mut ports = spec.endpoint.ports.iter();
    let obstacle = if spec.sleep_group().is_none() {
        return Ok(());
    } else if spec.mode == ServiceMode::Global {
        "a global service"
    } else if spec.is_on_host() || ports.any(|port| port.mode == PublishMode::Host) {
        "host-mode ports or the host network: their connections cannot be held"
    } else if spec.options().volumes.method.consistency == Consistency::Hook {
        "a backup hook, which needs a running task: use the consistency \"pause\""
    } else {
        return Ok(());
    };
    invalid(format!("label {AFTER} cannot be used with {obstacle}"))
}

fn primary(spec: &ServiceSpec) -> Verdict {
    let mut ports = spec.endpoint.ports.iter();
    let obstacle = if !spec.labels.contains_key(PRIMARY) {
        return Ok(());
    } else if spec.mode.is_job() {
        "a job"
    } else if spec.is_on_host() || ports.any(|port| port.mode == PublishMode::Host) {
        "host-mode ports or the host network: their connections are not load balanced"
    } else if !spec.needs_network() {
        "a service that has no network"
    } else if spec.labels.contains_key(CANARY) {
        "a canary, which needs a share of the clients"
    } else {
        return Ok(());
    };
    invalid(format!("label {PRIMARY} cannot be used with {obstacle}"))
}

/// A canary runs beside the stable task of its slot, possibly on the same node.
fn canary(spec: &ServiceSpec) -> Verdict {
    let mut ports = spec.endpoint.ports.iter();
    let obstacle = if !spec.labels.contains_key(CANARY) {
        return Ok(());
    } else if spec.mode.is_job() || cron::is_for_add_on(&spec.labels) {
        "a job, which has no rolling updates"
    } else if spec.task.is_stateful() {
        "a writable volume or bind mount: two versions would write to the same data"
    } else if spec.is_on_host() || ports.any(|port| port.mode == PublishMode::Host) {
        "host-mode ports or the host network: their connections are not load balanced"
    } else {
        return Ok(());
    };
    invalid(format!("label {CANARY} cannot be used with {obstacle}"))
}

/// Checks orchd's own labels of a schedule. Faults in those of swarm-cronjob are only warned of,
/// because earlier releases accept any.
pub fn schedule(spec: &ServiceSpec) -> Verdict {
    if !cron::has_options(&spec.labels) {
        return Ok(());
    }
    let found = match Schedule::of(spec) {
        Ok(Some(found)) => found,
        Ok(None) => return invalid("schedule options require --schedule (label orch.cron)"),
        Err(error) => return invalid(error.to_string()),
    };
    if !found.mode.is_job() {
        let mode = if spec.replicas().is_some() {
            "replicated-job"
        } else {
            "global-job"
        };
        return invalid(format!(
            "only a job can have a schedule: create the service with --mode {mode}"
        ));
    }
    Ok(())
}

fn mode(spec: &ServiceSpec) -> Verdict {
    let (what, number) = match spec.mode {
        ServiceMode::Replicated { replicas } => ("replicas", replicas),
        ServiceMode::ReplicatedJob {
            total_completions,
            max_concurrent,
        } => ("completions", total_completions.max(max_concurrent)),
        ServiceMode::Global | ServiceMode::GlobalJob => return Ok(()),
    };
    if number > MAX_REPLICAS {
        return invalid(format!(
            "invalid number of {what} {number}: at most {MAX_REPLICAS}"
        ));
    }
    Ok(())
}

/// Fails if an update changes something that it must not change.
pub fn service_update(old: &ServiceSpec, new: &ServiceSpec) -> Verdict {
    if std::mem::discriminant(&old.mode) != std::mem::discriminant(&new.mode) {
        return unimplemented("service mode change is not allowed");
    }
    if old.name != new.name {
        return unimplemented("renaming services is not supported");
    }
    if old.networks != new.networks
        && (old.task.networks.is_empty() || new.task.networks.is_empty())
    {
        return unimplemented("changing network in service is not supported");
    }
    Ok(())
}

/// `^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$`, which is: letters, digits, `-` and `_`, with a letter
/// or digit at both ends.
fn name(name: &str) -> Verdict {
    if name.is_empty() {
        return invalid("meta: name must be provided");
    }
    if name.len() > MAX_NAME_LEN {
        return invalid("name must be 63 characters or fewer");
    }
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    if !name.chars().all(inner) || !ends(name.chars().next()) || !ends(name.chars().last()) {
        return invalid(format!(
            "name must be valid as a DNS name component, which \"{name}\" is not: letters, digits, \
             - and _, with a letter or digit at both ends"
        ));
    }
    Ok(())
}

fn task_spec(spec: &TaskSpec) -> Verdict {
    container::container_spec(&spec.container)?;
    resources(&spec.resources.limits)?;
    resources(&spec.resources.reservations)?;
    swap(&spec.resources)?;
    if spec.resources.reservations.pids != 0 {
        return invalid("processes can be limited but not reserved");
    }
    placement(&spec.placement)
}

fn swap(resources: &Resources) -> Verdict {
    match (resources.swap_bytes, resources.memory_swappiness) {
        (Some(bytes), _) if bytes < -1 => invalid("SwapBytes: use -1 for no limit"),
        (Some(_), _) if resources.limits.memory_bytes == 0 => {
            invalid("a swap limit requires a memory limit: --limit-memory")
        }
        (_, Some(readiness)) if !(-1..=100).contains(&readiness) => invalid(format!(
            "MemorySwappiness {readiness} must be between -1 and 100"
        )),
        _ => Ok(()),
    }
}

fn resources(amounts: &ResourceAmounts) -> Verdict {
    if amounts.nano_cpus != 0 && amounts.nano_cpus < MIN_NANO_CPUS {
        let cpus = amounts.nano_cpus as f64 / 1e9;
        return invalid(format!("invalid cpu value {cpus}: Must be at least 0.001"));
    }
    if amounts.memory_bytes != 0 && amounts.memory_bytes < MIN_MEMORY_BYTES {
        return invalid(format!(
            "invalid memory value {}: Must be at least 4MiB",
            amounts.memory_bytes
        ));
    }
    Ok(())
}

fn placement(placement: &Placement) -> Verdict {
    if let Err(error) = placement.constraints.check() {
        return invalid(error.to_string());
    }
    Ok(())
}

/// Checks that a task on the host's network has no other networks and no ingress ports.
fn on_host(spec: &ServiceSpec) -> Verdict {
    if spec.networks.iter().any(|n| n.target == NetworkId::HOST) {
        return invalid("the host network can only be specified in the task's networks");
    }
    if !spec.is_on_host() {
        return Ok(());
    }
    if spec.task.networks.len() > 1 {
        return invalid("a task on the host network cannot join other networks");
    }
    if spec
        .endpoint
        .ports
        .iter()
        .any(|port| port.mode == PublishMode::Ingress)
    {
        return invalid(
            "a task on the host's network listens on the host's own ports: publish none, or \
             only with mode=host",
        );
    }
    Ok(())
}

fn networks(networks: &[NetworkAttachmentConfig]) -> Verdict {
    let mut seen = BTreeSet::new();
    for network in networks {
        if !seen.insert(&network.target) {
            return invalid(format!("network {} is specified twice", network.target));
        }
        if let Some(alias) = network.aliases.iter().find(|a| !is_dns_name(a)) {
            return invalid(format!("network alias \"{alias}\" is not a DNS name"));
        }
    }
    Ok(())
}

/// Whether a name can be looked up: DNS labels, also with `_`, separated by dots.
pub(crate) fn is_dns_name(name: &str) -> bool {
    const MAX_DNS_NAME_LEN: usize = 253;
    let label = |l: &str| {
        !l.is_empty()
            && l.len() <= MAX_NAME_LEN
            && l.chars()
                .all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
    };
    name.len() <= MAX_DNS_NAME_LEN && name.split('.').all(label)
}

fn update_config(config: &UpdateConfig) -> Verdict {
    if config.max_failure_millionths > MILLION {
        return invalid("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1");
    }
    Ok(())
}

fn endpoint(spec: &ServiceSpec) -> Verdict {
    if spec.is_on_host()
        && policy::LABELS
            .iter()
            .any(|it| spec.labels.contains_key(*it))
    {
        return invalid(
            "network policy does not apply to the host network: use an overlay network",
        );
    }
    let options = spec.labels.check().map(|options| &options.endpoint);
    let options = options.or_else(|error| invalid(error.to_string()))?;
    if let Err(error) = options.check_ports(&spec.endpoint) {
        return invalid(error.to_string());
    }
    let count = spec.endpoint.ports.len();
    if count > MAX_PORTS {
        return invalid(format!(
            "{count} published ports are too many: no host can publish more than {MAX_PORTS}. \
             With --network host, tasks can use any host port"
        ));
    }
    for (index, port) in spec.endpoint.ports.iter().enumerate() {
        if port.target == 0 {
            return invalid("EndpointSpec: a published port needs a target port");
        }
        if port.published == Some(0) {
            return invalid("EndpointSpec: 0 is not a port; omit it to have one assigned");
        }
        let before = spec.endpoint.ports.iter().take(index);
        if before
            .into_iter()
            .any(|other| options.clash(other, options, port))
        {
            return invalid("EndpointSpec: duplicate published ports provided");
        }
    }
    Ok(())
}
