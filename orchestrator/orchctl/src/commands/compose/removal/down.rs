//! `compose down`, `compose rm`, and `stack rm` for a project.

use anyhow::{Result, ensure};
use orch_api_types::orch::NodeVolume;
use orch_common::labels::placement::FAILOVER;
use orch_project::Names;
use orch_project::graph::Graph;
use orch_project::labels::{ANONYMOUS, PROJECT, is_of_replica, owner_of_anonymous};
use orch_project::record::OwnedVolume;
use orch_project::request::{Operation, Removal};
use orch_project::selection::Selection;
use orch_project::teardown::Teardown;

use super::teardown::{self, BuiltImages, image_of, may_mount, pushed_images};
use crate::args::{ComposeDown, ComposeRm, ProjectFlags, RemovedImages};
use crate::client::{self, Client};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::deploy::{dry_run, orphans};
use crate::commands::compose::lifecycle;
use crate::commands::compose::plans::{self, Submission};
use crate::commands::compose::stored::StoredProject;
use crate::commands::compose::target::Target;
use crate::commands::compose::tool::{self, Tool};
use crate::commands::stack::objects::objects;
use crate::model::Service;
use crate::progress::sleep;
use crate::{input, output};

pub(crate) async fn down(
    cluster: &Cluster,
    flags: &ProjectFlags,
    args: &ComposeDown,
    is_dry_run: bool,
) -> Result<()> {
    let client = &cluster.client;
    if args.all {
        return Box::pin(down_all(client, flags, args, is_dry_run)).await;
    }
    let mut target = Target::find(flags, &args.services, args.remove_orphans)?;
    if !args.remove_orphans
        && target.selection.files.is_some()
        && Tool::find(flags)?.is_enabled(&target.project, orphans::REMOVE)?
    {
        target = Target::find(flags, &args.services, true)?;
    }
    let prepare = async || {
        let mut project = target.read(client).await?;
        let mut removal = target.selection.removal(&project.record);
        removal.services.extend(project.upcoming(&target.selection));

        if args.volumes {
            let copies = project.ask_nodes(client).await?.volumes;
            removal.volumes = selected_volumes(flags, &target.selection, &project, &copies);
            for name in spare_used_volumes(client, &mut removal).await? {
                output::diagnostic(&format!("Keeping volume {name}: a service still uses it"));
            }
        }
        if let Some(kind) = args.rmi {
            let names = match &target.selection.files {
                Some(_) => declared_images(flags, &args.services, kind)?,
                None => recorded_images(&project, &target.selection, kind),
            };
            removal.images = &names & &pushed_images(client).await?;
        }
        if args.services.is_empty() {
            mention_rest(&project, &removal);
        }
        let submission = Submission::new(
            project,
            Operation::Remove(removal),
            target.selection.dependencies(),
        );
        Ok(submission.with_stop_timeout(args.timeout.timeout))
    };
    if is_dry_run {
        return dry_run::print(client, &prepare().await?).await;
    }
    plans::run(client, prepare).await
}

/// `down --all`
async fn down_all(
    client: &Client,
    flags: &ProjectFlags,
    args: &ComposeDown,
    is_dry_run: bool,
) -> Result<()> {
    let name = Target::project_name(flags)?;
    let (project, listed) = find_all(client, flags, &name).await?;
    let built = BuiltImages::find(client, &name, &listed.removal.images).await?;
    let mut lines = teardown::lines(&listed);
    lines.extend(built.lines());
    teardown::mention_kept(&listed);
    if lines.is_empty() && project.record.id.is_none() {
        output::diagnostic(&format!("Nothing found in stack: {name}"));
        return Ok(());
    }
    lines.push("  its history, with the images and files of earlier versions".to_owned());
    let verb = if is_dry_run { "Would" } else { "Going to" };
    output::line(&format!(
        "{verb} remove project {name}:\n{}",
        lines.join("\n")
    ))?;
    if is_dry_run {
        return Ok(());
    }
    ensure!(
        args.yes || input::agreed("Remove all of these? [y/N] ")?,
        "nothing was removed; to remove without a prompt, add --yes"
    );
    let prepare = async || {
        // The question may have been open for hours.
        let (project, current) = find_all(client, flags, &name).await?;
        ensure!(
            args.yes
                || teardown::lines(&current)
                    .iter()
                    .all(|line| lines.contains(line)),
            "nothing was removed, because project {name} has changed: run the command again"
        );
        let submission = Submission::new(
            project,
            Operation::Remove(current.removal),
            Graph::default(),
        );
        Ok(submission.with_stop_timeout(args.timeout.timeout))
    };
    let outcome = plans::run(client, prepare).await;
    // Even after a failure: a second attempt would not know the names that the cluster has removed.
    let images = &listed.removal.images;
    let has_removed = |pushed: Names| !images.is_empty() && pushed.is_disjoint(images);
    if outcome.is_ok() || pushed_images(client).await.is_ok_and(has_removed) {
        return outcome.and(built.remove().await);
    }
    outcome
}

async fn find_all(
    client: &Client,
    flags: &ProjectFlags,
    name: &str,
) -> Result<(StoredProject, Teardown)> {
    let (mut project, whole) = (
        StoredProject::read(client, name).await?,
        Selection::default(),
    );
    let found = project.ask_nodes(client).await?;
    found
        .errors
        .iter()
        .for_each(|error| output::warn_once(error));
    // As for `--volumes`, local files can add restored volumes, and declare others as external.
    let recorded = whole.volumes(&project.record);
    let selected = selected_volumes(flags, &whole, &project, &found.volumes);
    for volume in &recorded - &selected {
        project.record.volumes.insert(volume, OwnedVolume::External);
    }
    for volume in &selected - &recorded {
        project
            .record
            .volumes
            .insert(volume.clone(), OwnedVolume::Named(volume));
    }
    let mut teardown = teardown::find(client, &project, &found).await?;
    teardown.removal.services.extend(project.upcoming(&whole));
    Ok((project, teardown))
}

/// The volumes of `--volumes`. Those that were restored for the project, and never mounted, are not
/// in its record: only its files name them.
fn selected_volumes(
    flags: &ProjectFlags,
    selection: &Selection,
    project: &StoredProject,
    copies: &[NodeVolume],
) -> Names {
    let (mut volumes, mut files) = (selection.volumes(&project.record), selection.files.clone());
    // `-p NAME` works without the local files, even with invalid ones, but heeds what they say.
    if files.is_none()
        && tool::first_file(flags).is_some()
        && let Ok(local) = Tool::find(flags).and_then(|tool| tool.declared(&[]))
    {
        volumes = &volumes - &local.external_volumes();
        files = Some(local.declared());
    }
    let files = files.unwrap_or_default();
    for NodeVolume { name, labels, .. } in copies {
        let is_declared = if labels.contains_key(ANONYMOUS) {
            owner_of_anonymous(name, &project.name)
                .is_some_and(|key| files.services.contains(key) && selection.includes(key))
        } else {
            selection.named.is_empty()
                && files
                    .volumes
                    .iter()
                    .any(|declared| declared == name || is_of_replica(name, declared))
        };
        if is_declared && !project.record.volumes.contains_key(name) {
            volumes.insert(name.clone());
        }
    }
    volumes
}

fn mention_rest(project: &StoredProject, removal: &Removal) {
    let names = project.services.keys().map(String::as_str);
    let rest = Vec::from_iter(names.filter(|name| !removal.services.contains(*name))).join(", ");
    if !rest.is_empty() {
        output::diagnostic(&format!(
            "Keeping {rest}: not in these files or their active profiles"
        ));
    } else if *removal == Removal::default() {
        output::diagnostic(&format!("Nothing found in stack: {}", project.name));
    }
}

pub(crate) async fn rm(cluster: &Cluster, target: &Target, args: &ComposeRm) -> Result<()> {
    let client = &cluster.client;
    if args.stop {
        lifecycle::stop(cluster, target, None).await?;
    }
    let prepare = async || {
        let (mut project, mut removal) = (target.read(client).await?, Removal::default());
        for name in target.selection.with_one_offs(&project.record) {
            let (service, member) = (&project.services[&name], &project.record.services[&name]);
            let may_wake = !member.is_stopped && sleep::is_resting(client, service).await?;
            if !may_wake && lifecycle::live_tasks(cluster, service).await?.is_empty() {
                removal.services.insert(name);
            }
        }
        let keys = Vec::from_iter(project.by_key(&removal.services).into_keys());
        if keys.is_empty() {
            output::line("No stopped services")?;
        } else {
            let question = format!("Going to remove {}. Continue? [y/N] ", keys.join(", "));
            ensure!(
                args.force || input::agreed(&question)?,
                "nothing was removed"
            );
        }
        if args.volumes {
            project.ask_nodes(client).await?;
            removal.volumes = mounted_anonymous_volumes(&project, &removal.services);
            spare_used_volumes(client, &mut removal).await?;
        }
        Ok(Submission::new(
            project,
            Operation::Remove(removal),
            target.selection.dependencies(),
        ))
    };
    plans::run(client, prepare).await
}

/// Those of earlier generations stay until `down -v`.
fn mounted_anonymous_volumes(project: &StoredProject, services: &Names) -> Names {
    let mut volumes = Names::new();
    for name in services {
        let (service, member) = (&project.services[name], &project.record.services[name]);
        let own = OwnedVolume::Anonymous(member.key.clone());
        for (volume, kind) in &project.record.volumes {
            if *kind == own && (member.volumes.contains(volume) || may_mount(service, volume)) {
                volumes.insert(volume.clone());
            }
        }
    }
    volumes
}

/// Removes a stack as `down` does, if `compose up` has deployed it. Returns whether it has.
pub async fn remove_if_project(client: &Client, name: &str) -> Result<bool> {
    let mut is_project = false;
    for service in objects(client, "/services", name).await?.into_values() {
        let spec = client::from_value::<Service>(service)?.spec;
        is_project |= spec.labels.contains_key(FAILOVER)
            && spec
                .task_template
                .container_spec
                .labels
                .contains_key(PROJECT);
    }
    if is_project {
        let prepare = async || {
            let project = StoredProject::read(client, name).await?;
            let removal = Selection::default().removal(&project.record);
            Ok(Submission::new(
                project,
                Operation::Remove(removal),
                Graph::default(),
            ))
        };
        plans::run(client, prepare).await?;
    }
    Ok(is_project)
}

/// Takes the volumes that remaining services mount out of a removal, and returns them. The manager
/// also spares those of services that the caller does not see.
async fn spare_used_volumes(client: &Client, removal: &mut Removal) -> Result<Names> {
    let mut remaining: Vec<Service> = client.get("/services").json().await?;
    remaining.retain(|service| !removal.services.contains(&service.spec.name));
    let is_used = |volume: &String| remaining.iter().any(|service| may_mount(service, volume));
    let (used, free) = std::mem::take(&mut removal.volumes)
        .into_iter()
        .partition(is_used);
    removal.volumes = free;
    Ok(used)
}

fn declared_images(flags: &ProjectFlags, named: &[String], kind: RemovedImages) -> Result<Names> {
    let project = Tool::find(flags)?.load_unchecked(named)?;
    let selected = project.select(named, false)?;
    let services = selected.iter().map(|key| &project.services[key]);
    let services = services.filter(|service| kind == RemovedImages::All || !service.has_image_key);
    Ok(services.map(|service| service.image.clone()).collect())
}

/// Without files, an image is local if it has the name that Compose gives a built one.
fn recorded_images(project: &StoredProject, selection: &Selection, kind: RemovedImages) -> Names {
    let services = selection.services(&project.record).into_iter();
    let mut images =
        Names::from_iter(services.map(|name| image_of(&project.services[&name]).to_owned()));
    if selection.named.is_empty() {
        images.extend(project.record.images.iter().cloned());
    }
    if kind == RemovedImages::Local {
        let prefix = format!("{}-", project.name);
        images.retain(|name| name.starts_with(&prefix) && name.ends_with(":latest"));
    }
    images
}
