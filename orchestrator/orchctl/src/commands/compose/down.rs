//! `compose down` and `compose rm`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use orch_api_types::orch::{NodeVolume, StackVolumes};

use super::tool::Tool;
use super::{Cluster, host, lifecycle, removed};
use crate::args::{ComposeDown, ComposeRm, ProjectFlags, RemovedImages};
use crate::client::segment;
use crate::commands::stack::started::task::until_stopped;
use crate::commands::stack::{self, remove_one};
use crate::commands::{fail_with, image};
use crate::model::Service;
use crate::progress::sleep;
use crate::project::{ANONYMOUS, Project, is_anonymous_of};
use crate::stack::NAMESPACE;
use crate::{input, output};

pub async fn down(
    cluster: &Cluster,
    flags: &ProjectFlags,
    args: &ComposeDown,
    dry_run: bool,
) -> Result<()> {
    let name = Tool::project_name(flags)?;
    let needs_files = args.volumes || args.rmi.is_some();
    let project = needs_files
        .then(|| Tool::find(flags)?.load(&args.services))
        .transpose()?;
    let services = cluster.selected(flags, &name, &args.services).await?;
    let (mut volumes, mut images) = (BTreeSet::new(), Vec::new());
    if let Some(project) = &project {
        if args.volumes {
            volumes = anonymous_volumes(cluster, &name, &args.services).await?;
            if args.services.is_empty() {
                let names = Vec::from_iter(project.services.keys().cloned());
                volumes.extend(anonymous_volumes(cluster, &name, &names).await?);
            }
            let declared = project
                .volumes()
                .filter(|(_, is_external)| !is_external && args.services.is_empty());
            for (volume, _) in declared {
                volumes.extend(of_all_replicas(cluster, &name, volume).await?);
            }
        }
        images = pushed_images(cluster, project, args).await?;
    }
    if dry_run {
        let services = services
            .values()
            .map(|service| format!("service {}", service.spec.name));
        let volumes = volumes.iter().map(|name| format!("volume {name}"));
        let mut all = services
            .chain(volumes)
            .chain(images.iter().map(|name| format!("image {name}")));
        return Ok(all.try_for_each(|object| output::line(&format!("Would remove {object}")))?);
    }
    if args.timeout.timeout.is_some() || !args.services.is_empty() {
        // Stopping a sleeping service would wake its stack.
        let running = lifecycle::with_tasks(cluster, services.values().cloned().collect()).await?;
        lifecycle::stop(cluster, running, args.timeout.timeout).await?;
    }
    match args.services.is_empty() {
        true => remove_project(cluster, &name, services).await?,
        false => remove_services(cluster, &name, &services).await?,
    }
    for image in images {
        remove_image(cluster, &image).await?;
    }
    remove_volumes(cluster, &name, volumes).await
}

pub async fn rm(
    cluster: &Cluster,
    project: &str,
    mut services: BTreeMap<String, Service>,
    args: &ComposeRm,
) -> Result<()> {
    if args.stop {
        lifecycle::stop(cluster, lifecycle::in_order(services.clone()), None).await?;
    }
    for (name, service) in services.clone() {
        if !lifecycle::live_tasks(cluster, &service).await?.is_empty()
            || (!lifecycle::is_stopped(&service.spec)
                && sleep::is_resting(&cluster.client, &service).await?)
        {
            services.remove(&name);
        }
    }
    if services.is_empty() {
        return Ok(output::line("No stopped services")?);
    }
    let names = Vec::from_iter(services.keys().cloned());
    let question = format!("Going to remove {}. Continue? [y/N] ", names.join(", "));
    ensure!(
        args.force || input::agreed(&question)?,
        "nothing was removed"
    );
    let mut volumes = BTreeSet::new();
    if args.volumes {
        volumes = anonymous_volumes(cluster, project, &names).await?;
        // Those of earlier generations stay until `down -v`.
        volumes.retain(|volume| services.values().any(|service| mounts(service, volume)));
    }
    remove_services(cluster, project, &services).await?;
    remove_volumes(cluster, project, volumes).await
}

/// Whether an anonymous volume is that of one of a service's replicas.
fn mounts(service: &Service, volume: &str) -> bool {
    let template = volume
        .trim_end_matches(|character: char| character.is_ascii_digit())
        .to_owned()
        + "{{.Task.Slot}}";
    let mut mounts = service.spec.task_template.container_spec.mounts.iter();
    mounts.any(|mount| {
        mount.source.contains(&template) || mount.source.contains(&format!("}}}}{volume}{{{{"))
    })
}

async fn remove_project(
    cluster: &Cluster,
    project: &str,
    services: BTreeMap<String, Service>,
) -> Result<()> {
    removed::remember(&cluster.client, project, &services).await;
    removed::await_tracking(&cluster.client, &lifecycle::in_order(services)).await;
    stack::remove(&cluster.client, project, true).await?;
    until_stopped(&cluster.client, project, |_| true).await
}

/// Returns when their tasks have ended.
async fn remove_services(
    cluster: &Cluster,
    project: &str,
    services: &BTreeMap<String, Service>,
) -> Result<()> {
    removed::remember(&cluster.client, project, services).await;
    for service in services.values() {
        remove_one(
            &cluster.client,
            ("service", "/services"),
            &service.spec.name,
            &service.id,
        )
        .await?;
        until_stopped(&cluster.client, project, |task| {
            task.service_id == service.id
        })
        .await?;
    }
    Ok(())
}

fn volumes_path(project: &str) -> String {
    format!("/orch/stacks/{}/volumes", segment(project))
}

/// The project's volumes, and those that were restored under a name with its prefix.
async fn volumes_and_copies(cluster: &Cluster, project: &str) -> Result<StackVolumes> {
    let call = cluster.client.get(&volumes_path(project));
    Ok(call.query("copies", "1").json().await?)
}

/// Whether a volume is an anonymous one of these services, or if none is named, of any that the
/// project has had. Its labels are not enough: copies under other names may have them too.
fn is_anonymous(volume: &NodeVolume, project: &str, services: &[String]) -> bool {
    let is_of = |service: &str| is_anonymous_of(&volume.name, project, service);
    if !volume.labels.contains_key(ANONYMOUS) {
        return false;
    } else if !services.is_empty() {
        return services.iter().any(|service| is_of(service));
    }
    let rest = volume.name.get(project.len() + 1..).unwrap_or_default();
    volume
        .labels
        .get(NAMESPACE)
        .is_some_and(|owner| owner == project)
        && rest.match_indices('_').any(|(end, _)| is_of(&rest[..end]))
}

/// The volumes that a declared name stands for: itself, or one for each replica.
async fn of_all_replicas(cluster: &Cluster, project: &str, name: &str) -> Result<Vec<String>> {
    if !name.contains("{{.Task.Slot}}") {
        return Ok(vec![name.to_owned()]);
    }
    let found = volumes_and_copies(cluster, project).await?;
    let names = found.volumes.into_iter().map(|volume| volume.name);
    Ok(names.filter(|found| is_of_replica(found, name)).collect())
}

/// Whether a volume has the name that a template gives to some replica.
pub fn is_of_replica(volume: &str, template: &str) -> bool {
    let parts = template.split_once("{{.Task.Slot}}");
    let slot = parts.and_then(|(prefix, suffix)| volume.strip_prefix(prefix)?.strip_suffix(suffix));
    slot.is_some_and(|slot| slot.parse::<u64>().is_ok())
}

/// The anonymous volumes of these services; those of the whole project, if none is named.
async fn anonymous_volumes(
    cluster: &Cluster,
    project: &str,
    services: &[String],
) -> Result<BTreeSet<String>> {
    let found = volumes_and_copies(cluster, project).await?;
    let anonymous = found
        .volumes
        .into_iter()
        .filter(|volume| is_anonymous(volume, project, services));
    let deployed = cluster.services(project).await?.into_iter();
    let specs = deployed
        .map(|(name, service)| (name, service.spec))
        .collect();
    let mut adopted = host::ever_adopted(&cluster.client, project).await?;
    adopted.extend(host::owners(&host::taken_over(&specs)));
    adopted.retain(|_, owner| services.is_empty() || services.contains(owner));
    Ok(anonymous
        .map(|volume| volume.name)
        .chain(adopted.into_keys())
        .collect())
}

/// The names of the project's images in the cluster that `--rmi` removes.
async fn pushed_images(
    cluster: &Cluster,
    project: &Project,
    args: &ComposeDown,
) -> Result<Vec<String>> {
    let Some(removed) = args.rmi else {
        return Ok(Vec::new());
    };
    let artifacts = image::artifacts(&cluster.client).await?;
    let mut names = Vec::from_iter(artifacts.into_iter().flat_map(|artifact| artifact.names));
    let selected = project.select(&args.services, false)?;
    let services = selected.iter().map(|name| &project.services[name]);
    let services = Vec::from_iter(
        services.filter(|service| removed == RemovedImages::All || !service.has_image_key),
    );
    names.retain(|name| services.iter().any(|service| service.image == *name));
    Ok(names)
}

pub async fn remove_image(cluster: &Cluster, name: &str) -> Result<()> {
    output::line(&format!("Removing image {name}"))?;
    let call = cluster.client.delete("/orch/images").query("name", name);
    Ok(call.done().await?)
}

pub async fn remove_volumes(
    cluster: &Cluster,
    project: &str,
    names: BTreeSet<String>,
) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let call = cluster.client.delete(&volumes_path(project));
    let removed: StackVolumes = call
        .query("names", &Vec::from_iter(names).join(","))
        .json()
        .await?;
    for volume in removed.volumes {
        output::line(&format!(
            "Removed volume {} on {}",
            volume.name, volume.node
        ))?;
    }
    fail_with(Vec::from_iter(
        removed
            .errors
            .iter()
            .map(|error| format!("volumes may be left on {error}")),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_with_the_labels_of_an_anonymous_volume_is_none() {
        let labels = [(ANONYMOUS, "file"), (NAMESPACE, "main")];
        for (name, expected) in [
            ("main_db_anon-127f700f_1", true),
            ("main_old_db_anon-127f700f_19b7e2c41aa_12", true),
            ("keepsafe", false),
            ("main_keepsafe", false),
            ("main_db_20260101", false),
            ("main_db_anon-127f700f_1_bad", false),
            ("main_db_anon-127f700f_1_20260101", false),
            ("br_db_anon-127f700f_1", false),
        ] {
            let volume = NodeVolume {
                name: name.to_owned(),
                labels: labels
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .into(),
                ..NodeVolume::default()
            };
            assert_eq!(is_anonymous(&volume, "main", &[]), expected, "{name}");
        }
    }
}
