//! Combines a service's earlier container with today's data, secrets and protections.

use std::collections::BTreeSet;

use orch_common::labels::endpoint::OPTION_PREFIX;
use orch_common::labels::files::{FILES_MODE, FILES_SYNC};
use orch_common::labels::http::PREFIX;
use orch_project::Names;
use orch_project::labels::OF_IMAGE;

use crate::control::networking::confinement::is_for_proxy;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::options::files::FilesMode;
use crate::objects::task::ContainerSpec;
use crate::objects::{FileKind, FileMount, Labels, Service, ServiceSpec, TaskSpec};
use crate::store::State;
use crate::tasks::references::check_networks;

/// The spec that rolls a service back to `old`, or the reason why there is none.
pub(super) fn spec(
    state: &State,
    service: &Service,
    old: &ServiceSpec,
) -> Result<ServiceSpec, String> {
    let today = &service.spec;
    let mut spec = ServiceSpec {
        task: old.task.clone(),
        ..today.clone()
    };
    spec.task.container.mounts = mounts(&today.task, &old.task)?;
    for mount in &mut spec.task.container.files {
        link_file(state, &today.task, mount)?;
    }
    spec.task.force_update = today.task.force_update;
    if today.task.is_stateful() {
        // The data is where the last version has served.
        let served = service.stable_spec().unwrap_or(today);
        spec.task.placement.constraints = served.task.placement.constraints.clone();
    }
    if check_networks(state, &spec).is_err() {
        spec.task.networks.clone_from(&today.task.networks);
    }
    copy_labels(&old.labels, &mut spec.labels, |key| OF_IMAGE.contains(&key));
    let labels = &mut spec.task.container.labels;
    copy_labels(&today.task.container.labels, labels, is_for_proxy);
    restore_backends(&old.task.container.labels, labels);
    restore_backends(&old.labels, &mut spec.labels);
    restore_routes(today, old, &mut spec)?;
    restore_ports(today, old, &mut spec)?;
    Ok(spec)
}

/// The names of the variables that only one container has, or that have different values.
pub(super) fn differing_variables(today: &ContainerSpec, earlier: &ContainerSpec) -> Names {
    let (now, then) = (today.variables(), earlier.variables());
    let names = now.keys().chain(then.keys());
    let differing = names.filter(|name| now.get(*name) != then.get(*name));
    differing.map(|name| (*name).to_owned()).collect()
}

/// Gives the `earlier` container today's entries with these names.
pub(super) fn keep_variables(today: &ContainerSpec, earlier: &mut ContainerSpec, names: &Names) {
    if names.is_empty() {
        return;
    }
    let is_kept = |entry: &String| entry.split('=').next().is_some_and(|it| names.contains(it));
    earlier.env.retain(|entry| !is_kept(entry));
    earlier
        .env
        .extend(today.env.iter().filter(|it| is_kept(it)).cloned());
    // Another order alone would replace the tasks.
    if differing_variables(today, earlier).is_empty() {
        earlier.env.clone_from(&today.env);
    }
}

/// Leads such a proxy to the port and scheme of the earlier container.
fn restore_backends(old: &Labels, labels: &mut Labels) {
    for (key, value) in labels.iter_mut().filter(|(key, _)| is_for_proxy(key)) {
        let is_backend =
            key.to_lowercase().contains(".loadbalancer.server.") || key.ends_with(".reverse_proxy");
        if is_backend && let Some(former) = old.get(key) {
            value.clone_from(former);
        }
    }
}

/// The ports that have got routes since, beside those of `old`. The earlier container would never
/// be ready if it had to listen on them.
pub(super) fn added_routes(today: &ServiceSpec, old: &ServiceSpec) -> Vec<u16> {
    let (kept, added): (Vec<u16>, Vec<u16>) = today.options().http.keys().partition(|port| {
        old.options().http.contains_key(port) || today.route_moved_from(old, **port).is_some()
    });
    if kept.is_empty() { Vec::new() } else { added }
}

/// Makes the selected labels of `target` equal to those of `source`.
fn copy_labels(source: &Labels, target: &mut Labels, is_selected: impl Fn(&str) -> bool) {
    target.retain(|key, _| !is_selected(key));
    let selected = source.iter().filter(|(key, _)| is_selected(key));
    target.extend(selected.map(|(key, value)| (key.clone(), value.clone())));
}

/// Leads today's routes to where the earlier container listens.
fn restore_routes(
    today: &ServiceSpec,
    old: &ServiceSpec,
    spec: &mut ServiceSpec,
) -> Result<(), String> {
    for port in today.options().http.keys() {
        let Some(former) = today.route_moved_from(old, *port) else {
            continue;
        };
        if spec.options().http.contains_key(&former) {
            return Err(format!(
                "the routes of port {former} have been split over several ports since"
            ));
        }
        rename_labels(
            &mut spec.labels,
            &format!("{PREFIX}{port}."),
            &format!("{PREFIX}{former}."),
        );
    }
    for port in added_routes(today, old) {
        spec.labels
            .retain(|key, _| !key.starts_with(&format!("{PREFIX}{port}.")));
    }
    Ok(())
}

/// The same for published ports.
fn restore_ports(
    today: &ServiceSpec,
    old: &ServiceSpec,
    spec: &mut ServiceSpec,
) -> Result<(), String> {
    for port in spec
        .endpoint
        .ports
        .iter_mut()
        .filter(|port| port.published.is_some())
    {
        let mut earlier = old.endpoint.ports.iter();
        let same =
            earlier.find(|old| (old.published, old.protocol) == (port.published, port.protocol));
        let Some(former) = same
            .map(|same| same.target)
            .filter(|former| *former != port.target)
        else {
            continue;
        };
        // Allowlists name the container's port, so they must go with it.
        let [from, to] = [port.target, former]
            .map(|target| format!("{OPTION_PREFIX}publish.{target}/{}.", port.protocol));
        let ports = today.endpoint.ports.iter();
        let is_shared = ports
            .filter(|other| [port.target, former].contains(&other.target))
            .count()
            > 1;
        if is_shared && today.labels.keys().any(|key| key.starts_with(&from)) {
            return Err(format!(
                "the options of its port {} cannot go back to port {former}",
                port.target
            ));
        }
        rename_labels(&mut spec.labels, &from, &to);
        port.target = former;
    }
    Ok(())
}

fn rename_labels(labels: &mut Labels, old_prefix: &str, new_prefix: &str) {
    let rename = |(key, value): (String, String)| match key.strip_prefix(old_prefix) {
        Some(option) => (format!("{new_prefix}{option}"), value),
        None => (key, value),
    };
    *labels = std::mem::take(labels).into_iter().map(rename).collect();
}

/// Where a mount's data is, and where the container sees it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DataMount<'a> {
    target: &'a str,
    source: Option<&'a str>,
    subpath: Option<&'a str>,
}

fn data_mount(mount: &Mount) -> Option<DataMount<'_>> {
    let is_shipped = mount
        .files()
        .is_some_and(|files| files.mode == FilesMode::ReadOnly);
    let (source, subpath) = match &mount.source {
        MountSource::Volume { name, subpath, .. } if !is_shipped => {
            (name.as_deref(), subpath.as_deref())
        }
        MountSource::Bind { path, .. } if mount.holds_state() => (Some(path.as_str()), None),
        MountSource::Volume { .. } | MountSource::Bind { .. } | MountSource::Tmpfs { .. } => {
            return None;
        }
    };
    Some(DataMount {
        target: &mount.target,
        source,
        subpath,
    })
}

fn mounts(today: &TaskSpec, old: &TaskSpec) -> Result<Vec<Mount>, String> {
    let (today, old) = (&today.container.mounts, &old.container.mounts);
    let [now, then] =
        [today, old].map(|mounts| BTreeSet::from_iter(mounts.iter().filter_map(data_mount)));
    if let Some(changed) = now.symmetric_difference(&then).next() {
        return Err(format!(
            "its data mount at {} has changed since",
            changed.target
        ));
    }
    let restore = |old: &Mount| match today.iter().find(|mount| mount.target == old.target) {
        Some(current) if data_mount(old).is_some() => Mount {
            source: data_source(current, old),
            ..old.clone()
        },
        Some(_) | None => old.clone(),
    };
    Ok(old.iter().map(restore).collect())
}

/// A directory that follows the project's files gets the earlier ones. It keeps today's mode and
/// `--sync` count, so the node overwrites nothing that `up` would not.
fn data_source(current: &Mount, old: &Mount) -> MountSource {
    let follows_files = |mount: &Mount| {
        mount
            .files()
            .is_some_and(|files| files.mode != FilesMode::Data)
    };
    let mut source = old.source.clone();
    match (&mut source, &current.source) {
        (MountSource::Volume { labels, .. }, MountSource::Volume { labels: today, .. })
            if follows_files(current) && follows_files(old) =>
        {
            copy_labels(today, labels, |key| [FILES_MODE, FILES_SYNC].contains(&key));
            source
        }
        _ => current.source.clone(),
    }
}

/// A config keeps its earlier content. A secret gets today's, also if it was rotated by a new name.
fn link_file(state: &State, today: &TaskSpec, mount: &mut FileMount) -> Result<(), String> {
    let mut mounted = today.container.files.iter();
    if mount.kind == FileKind::Secret {
        if let Some(current) =
            mounted.find(|current| current.kind == mount.kind && current.path() == mount.path())
        {
            mount.source.clone_from(&current.source);
        }
        if let Some(current) = state.file_by_name(mount.kind, &mount.source) {
            mount.file = current.id.clone();
            return Ok(());
        }
    } else if state.file(&mount.file).is_some() {
        return Ok(());
    }
    Err(format!(
        "{} {} has been removed since",
        mount.kind.as_str(),
        mount.source
    ))
}
