//! `service update` and `service scale`: flags applied to the spec that the daemon has.

use orch_api_types::{
    ContainerSpec, GenericResource, Labels, LogDriver, Port, ServiceSpec, TaskSpec, edit,
};
use serde_json::Value;

use super::{
    Resolved, SpecError, common,
    create::{put_env, with_tag},
    endpoint_options, labels, schedule,
};
use crate::{
    args::{ServiceUpdate, UpdateLists},
    container_options::split_words,
    flags::{HostMapping, LabelEntry, PublishedPort},
};

/// Applies every typed flag of `service update` to `spec`.
pub fn update(
    mut spec: Value,
    args: &ServiceUpdate,
    resolved: &Resolved,
) -> Result<Value, SpecError> {
    edit(&mut spec, |spec: &mut ServiceSpec| {
        let lists = &args.lists;
        let task = &mut spec.task_template;
        if let Some(image) = &args.image {
            task.container_spec.image = with_tag(image);
        }
        if let Some(command) = &args.args {
            task.container_spec.args = split_words("--args", command)?;
        }
        if args.force {
            task.force_update = task.force_update.wrapping_add(1);
        }
        update_log_options(task, args);
        update_mode(spec, args)?;
        common::apply(spec, &args.shared)?;
        update_entries(&mut spec.labels, &lists.label_add, &lists.label_rm);
        schedule::put(&mut spec.labels, &args.shared.schedule);
        update_container(&mut spec.task_template.container_spec, lists, resolved)?;
        update_placement(&mut spec.task_template, lists);
        update_networks(&mut spec.task_template, lists, resolved)?;
        update_ports(&mut spec.endpoint_spec.ports, lists);
        update_endpoint_options(spec, args)
    })?;
    Ok(spec)
}

/// Names the image by its tag only, so that the tag is resolved again.
pub fn without_digest(spec: &mut Value) {
    let image = &mut spec["TaskTemplate"]["ContainerSpec"]["Image"];
    let tag = image.as_str().and_then(|text| text.split_once('@'));
    // Without a tag, the name would mean `latest`.
    let tag = tag.filter(|(name, _)| name.rfind(':') > name.rfind('/'));
    if let Some(tag) = tag.map(|(tag, _)| tag.to_owned()) {
        *image = tag.into();
    }
}

/// Sets the number of tasks of a replicated service or job.
pub fn scale(mut spec: Value, replicas: u64) -> Result<Value, SpecError> {
    edit(&mut spec, |spec: &mut ServiceSpec| {
        set_replicas(spec, replicas, "scale")
    })?;
    Ok(spec)
}

fn set_replicas(spec: &mut ServiceSpec, replicas: u64, what: &str) -> Result<(), SpecError> {
    let mode = &mut spec.mode;
    match (&mut mode.replicated, &mut mode.replicated_job) {
        (Some(replicated), _) => replicated.replicas = Some(replicas),
        (None, Some(job)) => job.total_completions = Some(replicas),
        (None, None) => {
            return Err(SpecError::new(format!(
                "{what} can only be used with replicated or replicated-job mode"
            )));
        }
    }
    Ok(())
}

fn update_mode(spec: &mut ServiceSpec, args: &ServiceUpdate) -> Result<(), SpecError> {
    if let Some(replicas) = args.shared.replicas {
        set_replicas(spec, replicas, "replicas")?;
    }
    let Some(concurrent) = args.shared.max_concurrent else {
        return Ok(());
    };
    let job = spec.mode.replicated_job.as_mut();
    let job = job.ok_or_else(|| {
        SpecError::new("max-concurrent can only be used with replicated-job mode")
    })?;
    job.max_concurrent = Some(concurrent);
    Ok(())
}

/// `--log-opt` without `--log-driver` keeps the driver and replaces its options.
fn update_log_options(task: &mut TaskSpec, args: &ServiceUpdate) {
    if args.shared.log_driver.is_none() && !args.shared.log_opt.is_empty() {
        let driver = task.log_driver.get_or_insert_with(LogDriver::default);
        driver.options = labels(&args.shared.log_opt);
    }
}

fn update_entries(map: &mut Labels, add: &[LabelEntry], rm: &[String]) {
    map.retain(|key, _| !rm.contains(key));
    map.extend(labels(add));
}

/// Adds what is not there yet and removes others; sorted, if anything was typed.
fn update_texts(list: &mut Vec<String>, add: &[String], rm: &[String]) {
    if add.is_empty() && rm.is_empty() {
        return;
    }
    for item in add {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
    list.retain(|item| !rm.contains(item));
    list.sort();
}

/// Replaces or appends the items of a list in which each has a name, and removes others.
fn update_named<T>(list: &mut Vec<T>, name: impl Fn(&T) -> &str, add: Vec<T>, rm: &[String]) {
    if add.is_empty() && rm.is_empty() {
        return;
    }
    for item in add {
        list.retain(|existing| name(existing) != name(&item));
        list.push(item);
    }
    list.retain(|item| !rm.iter().any(|removed| removed == name(item)));
    list.sort_by(|a, b| name(a).cmp(name(b)));
}

fn update_container(
    spec: &mut ContainerSpec,
    lists: &UpdateLists,
    resolved: &Resolved,
) -> Result<(), SpecError> {
    let (add, rm) = (&lists.container_label_add, &lists.container_label_rm);
    update_entries(&mut spec.labels, add, rm);
    update_entries(&mut spec.sysctls, &lists.sysctl_add, &lists.sysctl_rm);
    update_texts(&mut spec.groups, &lists.group_add, &lists.group_rm);
    let dns = &mut spec.dns_config;
    let servers: Vec<String> = lists.dns_add.iter().map(ToString::to_string).collect();
    update_texts(&mut dns.nameservers, &servers, &lists.dns_rm);
    let (add, rm) = (&lists.dns_option_add, &lists.dns_option_rm);
    update_texts(&mut dns.options, add, rm);
    let (add, rm) = (&lists.dns_search_add, &lists.dns_search_rm);
    update_texts(&mut dns.search, add, rm);

    let added = lists.env_add.iter().filter_map(|entry| entry.0.clone());
    added.for_each(|entry| put_env(&mut spec.env, entry));
    let is_removed = |entry: &String| {
        let name = entry.split('=').next().unwrap_or_default();
        lists.env_rm.iter().any(|removed| removed == name)
    };
    spec.env.retain(|entry| !is_removed(entry));
    let is_removed = |entry: &String| lists.host_rm.iter().any(|removed| removes(removed, entry));
    spec.hosts.retain(|entry| !is_removed(entry));
    let added = lists.host_add.iter().filter_map(HostMapping::to_entry);
    spec.hosts.extend(added);

    let mounts = lists.mount_add.iter().map(|mount| mount.0.clone());
    update_named(
        &mut spec.mounts,
        |mount| &mount.target,
        mounts.collect(),
        &lists.mount_rm,
    );
    let ulimits = lists.ulimit_add.iter().map(|ulimit| ulimit.to_api());
    update_named(
        &mut spec.ulimits,
        |ulimit| &ulimit.name,
        ulimits.collect(),
        &lists.ulimit_rm,
    );
    update_files(spec, lists, resolved)
}

/// Whether a `--host-rm` names this `ip host...` entry.
fn removes(removed: &HostMapping, entry: &str) -> bool {
    let mut words = entry.split_whitespace();
    let address = words.next().unwrap_or_default();
    let named = words.any(|host| host == removed.host);
    named
        && removed
            .address
            .as_ref()
            .is_none_or(|removed| removed == address)
}

fn update_files(
    spec: &mut ContainerSpec,
    lists: &UpdateLists,
    resolved: &Resolved,
) -> Result<(), SpecError> {
    let secrets = lists.secret_add.iter();
    let secrets = secrets.map(|secret| Ok(secret.to_secret(resolved.secret(&secret.source)?)));
    let secrets = secrets.collect::<Result<_, SpecError>>()?;
    update_named(
        &mut spec.secrets,
        |secret| &secret.secret_name,
        secrets,
        &lists.secret_rm,
    );
    let configs = lists.config_add.iter();
    let configs = configs.map(|config| Ok(config.to_config(resolved.config(&config.source)?)));
    let configs = configs.collect::<Result<_, SpecError>>()?;
    update_named(
        &mut spec.configs,
        |config| &config.config_name,
        configs,
        &lists.config_rm,
    );
    Ok(())
}

fn update_placement(task: &mut TaskSpec, lists: &UpdateLists) {
    let placement = &mut task.placement;
    let (add, rm) = (&lists.constraint_add, &lists.constraint_rm);
    update_texts(&mut placement.constraints, add, rm);
    let removed: Vec<_> = lists.placement_pref_rm.iter().map(|p| p.to_api()).collect();
    placement
        .preferences
        .retain(|preference| !removed.contains(preference));
    let added = lists.placement_pref_add.iter();
    placement.preferences.extend(added.map(|p| p.to_api()));

    let resources = &mut task.resources.reservations.generic_resources;
    let kind = |resource: &GenericResource| {
        let counted = resource.discrete_resource_spec.as_ref();
        counted.map(|counted| counted.kind.clone())
    };
    for added in &lists.generic_resource_add {
        resources.retain(|resource| kind(resource).as_ref() != Some(&added.kind));
        resources.push(added.to_api());
    }
    let is_removed =
        |kind: Option<String>| kind.is_some_and(|kind| lists.generic_resource_rm.contains(&kind));
    resources.retain(|resource| !is_removed(kind(resource)));
}

fn update_networks(
    task: &mut TaskSpec,
    lists: &UpdateLists,
    resolved: &Resolved,
) -> Result<(), SpecError> {
    if lists.network_add.is_empty() && lists.network_rm.is_empty() {
        return Ok(());
    }
    let removed = lists.network_rm.iter().map(|name| resolved.network(name));
    let removed: Vec<&str> = removed.collect();
    let networks = &mut task.networks;
    networks.retain(|network| !removed.contains(&network.target.as_str()));
    for attachment in &lists.network_add {
        let id = resolved.network(&attachment.target);
        if networks.iter().any(|network| network.target == id) {
            return Err(SpecError::new(format!(
                "service is already attached to network {}",
                attachment.target
            )));
        }
        networks.push(attachment.to_api(id));
    }
    networks.sort_by(|a, b| a.target.cmp(&b.target));
    Ok(())
}

fn update_ports(ports: &mut Vec<Port>, lists: &UpdateLists) {
    if lists.publish_add.is_empty() && lists.publish_rm.is_empty() {
        return;
    }
    for removed in lists.publish_rm.iter().flat_map(|spec| &spec.0) {
        ports.retain(|port| !is_meant(port, removed));
    }
    for added in lists.publish_add.iter().flat_map(|spec| &spec.0) {
        let added = added.to_api();
        if !ports.iter().any(|port| port_key(port) == port_key(&added)) {
            ports.push(added);
        }
    }
    ports.sort_by(|a, b| port_key(a).cmp(&port_key(b)));
}

/// Changes options of the endpoint, after the ports: the options of a removed port are removed too.
fn update_endpoint_options(spec: &mut ServiceSpec, args: &ServiceUpdate) -> Result<(), SpecError> {
    let lists = &args.lists;
    for removed in lists.publish_rm.iter().flat_map(|spec| &spec.0) {
        let has_target = |port: &Port| {
            let (_, target, protocol, _) = port_key(port);
            target == u32::from(removed.target) && protocol == removed.protocol
        };
        if !spec.endpoint_spec.ports.iter().any(has_target) {
            endpoint_options::remove_of_port(&mut spec.labels, removed);
        }
    }
    for key in &lists.endpoint_opt_rm {
        spec.labels.remove(&endpoint_options::label(key));
    }
    let added: Vec<_> = lists.publish_add.iter().flat_map(|spec| &spec.0).collect();
    endpoint_options::put_addresses(&mut spec.labels, &added)?;
    endpoint_options::put(&mut spec.labels, &args.shared);
    Ok(())
}

/// Published port, target port, protocol, mode: what makes two entries the same; also the order,
/// so that an update without a change stays one.
fn port_key(port: &Port) -> (u32, u32, &str, &str) {
    (
        port.published_port,
        port.target_port,
        or(&port.protocol, "tcp"),
        or(&port.publish_mode, "ingress"),
    )
}

fn or<'a>(text: &'a str, default: &'a str) -> &'a str {
    match text {
        "" => default,
        text => text,
    }
}

/// `--publish-rm` goes by target port, protocol and mode; a published port narrows it.
fn is_meant(port: &Port, removed: &PublishedPort) -> bool {
    let (published, target, protocol, mode) = port_key(port);
    target == u32::from(removed.target)
        && protocol == removed.protocol
        && mode == removed.mode.to_string()
        && (removed.published == 0 || published == u32::from(removed.published))
}

#[cfg(test)]
mod tests;
