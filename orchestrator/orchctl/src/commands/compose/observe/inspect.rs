//! `compose ps`, `ls`, `port`, `top`, `cp` and `version`: commands that change no service.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use orch_common::labels::placement::FAILOVER;
use serde_json::json;

use crate::args::{ComposePort, ComposePs, Cp, ProjectFlags};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::replicas::{Snapshot, slot_of};
use crate::commands::compose::tool::Tool;
use crate::commands::compose::{deployed, lifecycle};
use crate::commands::{cp, task};
use crate::copy::{Location, Side};
use crate::model::{Node, Service, Task};
use crate::progress::sleep;
use crate::project::{ONE_OFF, cluster_name};
use crate::spec::endpoint_options::addresses;
use crate::stack::NAMESPACE;
use crate::{output, view};

pub async fn ps(
    cluster: &Cluster,
    services: BTreeMap<String, Service>,
    args: &ComposePs,
) -> Result<()> {
    let nodes: Vec<Node> = cluster.client.get("/nodes").json().await?;
    let snapshot = Snapshot::of(cluster, services).await?;
    let (mut keys, mut lines, now) = (Vec::new(), Vec::new(), Timestamp::now());
    let states = Vec::from_iter(args.status.iter().chain(&args.filter).map(String::as_str));
    let shows_all = args.all || !states.is_empty();
    for (key, service) in &snapshot.services {
        let mut tasks = Vec::from_iter(snapshot.replicas(service).into_iter().map(Some));
        if tasks.is_empty() && shows_all && !args.quiet && service.stopped {
            tasks.push(None);
        }
        let group = sleep::group_of(&cluster.client, service).await?;
        for task in tasks {
            let has_slept = task.is_some_and(|task| {
                task.status.state == "shutdown" && task.desired_state != "remove"
            });
            let sleep = group
                .as_ref()
                .filter(|sleep| has_slept && sleep.phase.is_stopped());
            if shows_all || sleep.is_some() || task.is_some_and(|task| !task.is_over()) {
                let node = task.and_then(|task| nodes.iter().find(|node| node.id == task.node_id));
                let replica = view::Replica {
                    key,
                    service,
                    task,
                    node,
                    sleep,
                };
                if states.is_empty() || states.iter().any(|state| replica.has_state(state, now)) {
                    keys.push(key);
                    lines.push(replica.line(now));
                }
            }
        }
    }
    if args.only_services {
        keys.dedup();
        return Ok(keys.iter().try_for_each(|key| output::line(key))?);
    }
    Ok(output::list(&view::REPLICAS.render(
        &lines,
        args.format.as_deref(),
        args.quiet,
    )?)?)
}

/// Lists the projects: the stacks whose services `up` has given the label `orch.failover`.
pub async fn ls(cluster: &Cluster, all: bool, format: Option<&str>, quiet: bool) -> Result<()> {
    let filters = json!({"label": [FAILOVER]}).to_string();
    let call = cluster
        .client
        .get("/services")
        .query("status", "true")
        .query("filters", &filters);
    let mut projects: BTreeMap<String, [u64; 3]> = BTreeMap::new();
    for service in call.json::<Vec<Service>>().await? {
        if let Some(project) = service
            .spec
            .labels
            .get(NAMESPACE)
            .filter(|_| !service.spec.labels.contains_key(ONE_OFF))
        {
            let [asleep, exited, running] = projects.entry(project.clone()).or_default();
            let status = service.service_status.unwrap_or_default();
            *asleep += u64::from(status.asleep);
            *exited += u64::from(status.running_tasks == 0 && !status.asleep);
            *running += status.running_tasks;
        }
    }
    let rows = projects
        .into_iter()
        .filter(|(_, [asleep, _, running])| all || asleep + running > 0)
        .map(|(name, [asleep, exited, running])| {
            let counts = [("asleep", asleep), ("exited", exited), ("running", running)]
                .into_iter()
                .filter(|(_, count)| *count > 0);
            let status = Vec::from_iter(counts.map(|(state, count)| format!("{state}({count})")));
            vec![name, status.join(", ")]
        });
    Ok(output::list(&view::PROJECTS.render(
        &Vec::from_iter(rows),
        format,
        quiet,
    )?)?)
}

pub async fn port(cluster: &Cluster, project: &str, args: &ComposePort) -> Result<()> {
    let (target, protocol) = (args.port, &args.protocol);
    let services = cluster
        .named(project, std::slice::from_ref(&args.service))
        .await?;
    let service = &services[&args.service];
    let mut tasks = lifecycle::live_tasks(cluster, service).await?;
    tasks.retain(|task| args.index.is_none_or(|index| task.slot == index));
    let of_tasks = tasks.iter().flat_map(|task| &task.status.port_status.ports);
    let port = of_tasks.chain(&service.endpoint.ports).find(|port| {
        port.target_port == u32::from(target)
            && port.protocol == *protocol
            && port.published_port != 0
    });
    let port = port.with_context(|| {
        format!(
            "service {} does not publish port {target}/{protocol}",
            args.service
        )
    })?;
    let first = addresses(&service.spec.labels, port).pop_first().flatten();
    let address = match first.unwrap_or(Ipv4Addr::UNSPECIFIED.into()) {
        IpAddr::V4(ipv4) => ipv4.to_string(),
        IpAddr::V6(ipv6) => format!("[{ipv6}]"),
    };
    Ok(output::line(&format!("{address}:{}", port.published_port))?)
}

pub async fn top(cluster: &Cluster, services: BTreeMap<String, Service>) -> Result<()> {
    for service in services.into_values() {
        for running in running_tasks(cluster, &service).await? {
            output::line(&format!("{}.{}", service.spec.name, running.slot))?;
            task::processes(&cluster.client, &running.id, &[]).await?;
            output::line("")?;
        }
    }
    Ok(())
}

async fn running_tasks(cluster: &Cluster, service: &Service) -> Result<Vec<Task>> {
    let mut tasks = lifecycle::live_tasks(cluster, service).await?;
    tasks.retain(|task| task.status.is_up());
    tasks.sort_by_key(|task| task.slot);
    Ok(tasks)
}

/// As in Compose, files are copied to all replicas and from the first one, running or not.
pub async fn cp(cluster: &Cluster, project: &str, index: Option<u64>, args: &Cp) -> Result<()> {
    let (service, path, is_upload) = match (Side::of(&args.source), Side::of(&args.target)) {
        (Side::Task(service, path), Side::Local(_)) => (service, path, false),
        (Side::Local(_), Side::Task(service, path)) => (service, path, true),
        _ => anyhow::bail!("either the source or the target must be SERVICE:PATH"),
    };
    let services = cluster.named(project, &[service.to_owned()]).await?;
    sleep::wake_for(&cluster.client, &services[service].spec.name).await?;
    let slot = slot_of(&services[service], index);
    let is_chosen = |task: &Task| slot.is_none_or(|slot| task.slot == slot);
    let mut tasks = running_tasks(cluster, &services[service]).await?;
    tasks.retain(is_chosen);
    if tasks.is_empty() {
        let mut snapshot = Snapshot::of(cluster, services).await?;
        // Not a successor that waits, as a sidecar's does while its owner is stopped.
        snapshot.tasks.retain(|task| {
            is_chosen(task) && task.is_over() && task.status.container_status.is_some()
        });
        let ended = snapshot.replicas(&snapshot.services[service]);
        tasks.extend(ended.into_iter().cloned());
    }
    let name = cluster_name(project, service);
    ensure!(
        !tasks.is_empty(),
        "service {name} has no such task to copy with: start the service first"
    );
    ensure!(
        !is_upload
            || tasks
                .iter()
                .all(|task| !task.is_over() || outlasts(task, path)),
        "service {name} is not running, and its next task would not have {path}: start the \
         service first, or stop it and copy into one of its volumes"
    );
    // Standard input can be read only once.
    tasks.truncate(if is_upload && args.source != "-" {
        usize::MAX
    } else {
        1
    });
    let is_stopped = tasks.iter().any(Task::is_over);
    for task in tasks {
        let mut args = args.clone();
        *(if is_upload {
            &mut args.target
        } else {
            &mut args.source
        }) = format!("{}:{path}", task.id);
        cp::run(&cluster.client, &args).await?;
    }
    if is_upload && is_stopped {
        // A directory may have turned into data, which a drain must not leave behind.
        deployed::report_writes(&cluster.client, project).await?;
    }
    Ok(())
}

/// Whether what is copied to a path of an ended task reaches its successor. Only the kept task of a
/// stopped service is sure to be on the node that has its volumes.
fn outlasts(task: &Task, path: &str) -> bool {
    let path = Location::in_task(path).path;
    let mounts = task.spec.container_spec.mounts.iter();
    let innermost = mounts
        .filter(|mount| path.starts_with(&mount.target))
        .max_by_key(|mount| mount.target.len());
    task.desired_state == "remove"
        && innermost.is_some_and(|mount| mount.kind != "tmpfs" && !mount.source.is_empty())
}

pub fn version(flags: &ProjectFlags, short: bool) -> Result<()> {
    let (own, compose) = (env!("CARGO_PKG_VERSION"), Tool::find(flags)?.version()?);
    Ok(output::line(&match short {
        true => compose,
        false => format!("Docker Compose version {compose}, with orchctl {own}"),
    })?)
}
