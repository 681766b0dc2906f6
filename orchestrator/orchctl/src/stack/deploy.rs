//! `deploy`: where a service runs, how many tasks it has, and how they are replaced.

use orch_api_types::{
    GenericResource, Job, Mode, Nothing, Placement, Preference, Replicated, ResourceAmounts,
    Resources, RestartPolicy, ServiceSpec, UpdateConfig,
};
use orch_stack_file::{Diagnostic, Fields};

use crate::container_options::{nanos, owned};
use crate::flags::{Bytes, NanoCpus, SwapBytes};

/// The labels of a service.
type Labels<'a> = Vec<(&'a str, Option<&'a str>)>;

/// Writes `deploy` into a spec; returns the service's labels. With `ends`, other services wait
/// until this one has ended, so it is a job unless the file says otherwise.
pub(super) fn apply<'a>(
    spec: &mut ServiceSpec,
    service: &mut Fields<'a>,
    ends: bool,
) -> Result<Labels<'a>, Diagnostic> {
    let restart = restart(service)?;
    let scale = service.parsed("scale")?;
    let mut deploy = service.section("deploy")?;
    spec.mode = mode(&mut deploy, scale, ends)?;
    let endpoint_mode = deploy.word("endpoint_mode", &["vip", "dnsrr"])?;
    endpoint_mode
        .unwrap_or("vip")
        .clone_into(&mut spec.endpoint_spec.mode);
    let task = &mut spec.task_template;
    task.restart_policy = match deploy.fields("restart_policy")? {
        Some(policy) => Some(restart_policy(policy)?),
        None => restart,
    };
    if let Some(fields) = deploy.fields("update_config")? {
        if spec.mode.is_job() {
            let words = "is not supported for jobs, including services whose completion others \
                 wait for: remove it";
            return Err(deploy.fault_in("update_config", words));
        }
        spec.update_config = Some(rollout(fields)?);
    }
    if let Some(fields) = deploy.fields("rollback_config")? {
        spec.rollback_config = Some(rollout(fields)?);
    }
    task.placement = placement(&mut deploy)?;
    task.resources = resources(&mut deploy)?;
    let labels = deploy.pairs("labels")?;
    deploy.end()?;
    Ok(labels)
}

fn mode(deploy: &mut Fields<'_>, scale: Option<u64>, ends: bool) -> Result<Mode, Diagnostic> {
    let modes = ["replicated", "global", "replicated-job", "global-job"];
    let usual = if ends { "replicated-job" } else { "replicated" };
    let given = deploy.parsed::<u64>("replicas")?;
    let replicas = given.or(scale).or(Some(1));
    let name = deploy.word("mode", &modes)?.unwrap_or(usual);
    let mut mode = Mode::default();
    match name {
        "global" | "global-job" if given.is_some() => {
            let words = "is for replicated services and jobs only";
            return Err(deploy.fault_in("replicas", words));
        }
        "global" => mode.global = Some(Nothing {}),
        "global-job" => mode.global_job = Some(Nothing {}),
        "replicated-job" => {
            mode.replicated_job = Some(Job {
                max_concurrent: replicas,
                total_completions: replicas,
            });
        }
        _ => mode.replicated = Some(Replicated { replicas }),
    }
    Ok(mode)
}

/// `restart`, as for a single host: `no`, `always`, `unless-stopped`, `on-failure[:ATTEMPTS]`.
fn restart(service: &mut Fields<'_>) -> Result<Option<RestartPolicy>, Diagnostic> {
    let Some(text) = service.filled("restart")? else {
        return Ok(None);
    };
    let (policy, attempts) = match text.split_once(':') {
        Some((policy, attempts)) => (policy, attempts.parse().ok()),
        None => (text, Some(0_u64)),
    };
    let (condition, max_attempts) = match (policy, attempts) {
        ("no" | "false", Some(0)) => ("none", 0),
        ("always" | "unless-stopped", Some(0)) => ("any", 0),
        ("on-failure", Some(attempts)) => ("on-failure", attempts),
        _ => {
            let words = "which is not one of no, always, unless-stopped or on-failure[:ATTEMPTS]";
            return Err(service.fault_in("restart", format!("is \"{text}\", {words}")));
        }
    };
    Ok(Some(RestartPolicy {
        condition: condition.to_owned(),
        max_attempts,
        ..RestartPolicy::default()
    }))
}

fn restart_policy(mut fields: Fields<'_>) -> Result<RestartPolicy, Diagnostic> {
    let condition = fields.word("condition", &["none", "on-failure", "any"])?;
    let policy = RestartPolicy {
        condition: condition.unwrap_or_default().to_owned(),
        delay: nanos(&mut fields, "delay")?,
        max_attempts: fields.parsed("max_attempts")?.unwrap_or_default(),
        window: nanos(&mut fields, "window")?.unwrap_or_default(),
    };
    fields.end()?;
    Ok(policy)
}

fn rollout(mut fields: Fields<'_>) -> Result<UpdateConfig, Diagnostic> {
    let action = fields.word("failure_action", &["pause", "continue", "rollback"])?;
    let order = fields.word("order", &["start-first", "stop-first"])?;
    let config = UpdateConfig {
        parallelism: fields.parsed("parallelism")?.unwrap_or(1),
        delay: nanos(&mut fields, "delay")?.unwrap_or_default(),
        failure_action: action.unwrap_or_default().to_owned(),
        monitor: nanos(&mut fields, "monitor")?.unwrap_or_default(),
        max_failure_ratio: fields.parsed("max_failure_ratio")?.unwrap_or_default(),
        order: order.unwrap_or_default().to_owned(),
    };
    fields.end()?;
    Ok(config)
}

fn placement(deploy: &mut Fields<'_>) -> Result<Placement, Diagnostic> {
    let mut placement = Placement::default();
    let Some(mut fields) = deploy.fields("placement")? else {
        return Ok(placement);
    };
    placement.constraints = owned(fields.texts("constraints")?);
    let most = fields.parsed("max_replicas_per_node")?;
    placement.max_replicas = most.unwrap_or_default();
    for mut preference in fields.items("preferences")? {
        let spread = Preference::spread_over(preference.needed("spread")?);
        preference.end()?;
        placement.preferences.push(spread);
    }
    fields.end()?;
    Ok(placement)
}

fn resources(deploy: &mut Fields<'_>) -> Result<Resources, Diagnostic> {
    let mut resources = Resources::default();
    let Some(mut given) = deploy.fields("resources")? else {
        return Ok(resources);
    };
    if let Some(mut fields) = given.fields("limits")? {
        resources.limits = amounts(&mut fields)?;
        resources.limits.pids = fields.parsed("pids")?.unwrap_or_default();
        fields.end()?;
    }
    if let Some(mut fields) = given.fields("reservations")? {
        resources.reservations = amounts(&mut fields)?;
        resources.reservations.generic_resources = generic(&mut fields)?;
        fields.end()?;
    }
    resources.swap_bytes = given.parsed("swap")?.map(|SwapBytes(bytes)| bytes);
    given.end()?;
    Ok(resources)
}

fn amounts(fields: &mut Fields<'_>) -> Result<ResourceAmounts, Diagnostic> {
    let cpus: Option<NanoCpus> = match fields.filled("cpus")? {
        Some(_) => fields.parsed("cpus")?,
        None => None,
    };
    let memory: Option<Bytes> = fields.parsed("memory")?;
    Ok(ResourceAmounts {
        nano_cpus: cpus.map_or(0, |cpus| cpus.0),
        memory_bytes: memory.map_or(0, |bytes| bytes.0),
        ..ResourceAmounts::default()
    })
}

fn generic(reservations: &mut Fields<'_>) -> Result<Vec<GenericResource>, Diagnostic> {
    if !reservations.skip(&["devices"]).is_empty() {
        let words = "are not supported in a cluster: use generic_resources, which nodes advertise";
        return Err(reservations.fault_in("devices", words));
    }
    let mut wanted = Vec::new();
    for mut fields in reservations.items("generic_resources")? {
        let spec = fields.fields("discrete_resource_spec")?;
        let mut spec = spec.ok_or_else(|| fields.fault("has no \"discrete_resource_spec\""))?;
        let (kind, value) = (spec.needed("kind")?, spec.parsed("value")?);
        wanted.push(GenericResource::counted(kind, value.unwrap_or(1)));
        spec.end()?;
        fields.end()?;
    }
    Ok(wanted)
}
