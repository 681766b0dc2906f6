//! Checks, builds and uploads a project, for `up`, `run` and `restart`.
//!
//! The leader tries the deployment before anything is built or sent. It tries it again with the
//! images, which bring their platforms and volumes, before files are uploaded or imported.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::LazyLock;

use anyhow::Result;
use jiff::Timestamp;
use orch_content::Digest;
use orch_project::Names;
use orch_project::branch::BranchRequest;

use super::check::Problems;
use super::draft::Draft;
use super::ending::Ending;
use super::host;
use super::options::{Purpose, load, orphan_handling, renewed_services, wishes};
use super::orphans::Orphans;
use super::outline::{changed_outline, empty_volumes};
use super::reading::{read_stack, read_valid_part};
use super::{branch, check};
use crate::args::{ComposeUp, ProjectFlags};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::data::comparison::Intent;
use crate::commands::compose::data::files::{self, Deployed, Files};
use crate::commands::compose::data::given_path::GivenPaths;
use crate::commands::compose::data::{import, volume_drivers};
use crate::commands::compose::deployed;
use crate::commands::compose::images::{self, Images};
use crate::commands::compose::stored::StoredProject;
use crate::commands::compose::tool::Tool;
use crate::commands::compose::tool::sources::Sources;
use crate::commands::{fail_with, image, warn};
use crate::model::{Node, Service};
use crate::output;
use crate::project::directory::{Mode, shown};
use crate::project::{Exposure, PinnedImage, Plan, Project, data_apart};
use crate::stack::Stack;

/// The end of the names of the volumes that only this command uses.
static RUN_SUFFIX: LazyLock<String> =
    LazyLock::new(|| format!("-run-{:06x}", Timestamp::now().as_microsecond() & 0xff_ffff));

/// A project that has passed all checks.
pub struct Prepared {
    pub project: Project,
    pub stack: Stack,
    sources: Sources,
    /// What the cluster had of it before the checks.
    pub stored: StoredProject,
    /// The services to remove because its files do not define them, by their names in the cluster.
    pub orphans: Vec<String>,
    /// Set if it is a branch, or becomes one.
    pub branch: Option<BranchRequest>,
    /// The node's paths that `run --volume` mounts.
    pub given_paths: Option<GivenPaths>,
    /// The names of the networks that are internal after the deployment.
    pub internal_networks: Names,
    /// See [`Draft::one_off`].
    one_off: Option<String>,
    ended_imports: Names,
    pub files: Files,
    /// The directories of the selected services.
    directories: BTreeSet<PathBuf>,
    /// The home node, which the leader stores.
    pub home: Option<Node>,
    /// What the cluster gives it; empty if that has not changed.
    outline: Vec<String>,
    /// The images and files that this command has sent.
    pushed: BTreeSet<Digest>,
}

/// What the checks have found out about a project, before anything is built.
struct Survey<'a> {
    stored: StoredProject,
    branch: Option<BranchRequest>,
    deployed: Deployed,
    files: Files,
    plan: Plan,
    home: Option<Node>,
    orphans: Vec<String>,
    images: Images<'a>,
    internal_networks: Names,
    one_off: Option<String>,
    ended_imports: Names,
}

impl<'a> Survey<'a> {
    /// Adds to the `problems`, and fails only if it cannot go on.
    async fn of(
        cluster: &'a Cluster,
        args: &ComposeUp,
        purpose: Purpose,
        (tool, project): (&Tool, &mut Project),
        selected: &BTreeSet<String>,
        problems: &mut Problems,
    ) -> Result<Self> {
        problems.note(project.check(selected));
        problems.note(Ending::of(project, args));
        let mut stored = StoredProject::read(&cluster.client, &project.name).await?;
        let ended_imports = import::cleaned_up(cluster, project, &stored).await?;
        let mut deployed = deployed::read(cluster, project, &stored).await?;
        stored.take_up(&deployed.volumes);
        let existing_volumes = deployed.volumes.len();
        let branch =
            branch::prepare(&cluster.client, args, &stored, project, &mut deployed).await?;
        problems.extend(apply_settings(cluster, project, args, &stored, &deployed).await?);
        problems.extend(deployed.missing_volumes(project));
        let orphans = Orphans::find(tool, project, &deployed, orphan_handling(args, purpose))?;
        if problems.note(files::nest(project, &deployed)).is_some() {
            // Neither `restart` nor `run -v` takes a mount away.
            let drops_mounts = purpose != Purpose::Restart && args.volumes.is_empty();
            let orphans = drops_mounts.then_some(&orphans);
            problems.extend(lost_data(project, selected, &deployed, orphans));
        }
        if !args.detach {
            project.make_given_private(&RUN_SUFFIX, &|volume| deployed.usage_of(volume));
        }
        warn(&problems.note(project.check(selected)).unwrap_or_default());
        let directories = project.directories_of(selected);
        let intent = intent(args, purpose);
        let (both, request) = ((&*project, &deployed), (&args.sync[..], intent));
        let mut files = Files::read(&cluster.client, both, &directories, request).await?;
        deployed.volumes.truncate(existing_volumes);
        files.imports.retain(|_| purpose != Purpose::Restart);
        problems.extend(&files.problems);
        let renewed = renewed_services(project, args)?;
        let adopted = host::former_volumes(&cluster.client, &project.name, &stored.record);
        let adopted = problems.note(adopted.await).unwrap_or_default();
        let mut plan = first_plan(project, (&deployed, &files), adopted, &renewed);
        plan.generations = generations(project, &stored, &renewed);
        let home = choose_home(cluster, project, &stored, &mut plan).await;
        let home = problems.note(home).flatten();
        let stack = read_valid_part(project, &plan, selected, problems);
        let images = Images::new(cluster, &project.name, wishes(args, purpose)).await?;
        let mut survey = Self {
            stored,
            branch,
            deployed,
            files,
            plan,
            home,
            orphans: orphans.removed,
            images,
            internal_networks: Names::new(),
            ended_imports,
            one_off: (purpose == Purpose::OneOff).then(|| project.cluster_name(&args.services[0])),
        };
        if purpose != Purpose::Restart {
            problems.note(tool.check_env_files(selected));
            if let Some(stack) = stack.map(check::without_images) {
                let check = survey.check(cluster, purpose, project, stack, problems);
                check.await?;
            }
            let (images, services) = (&survey.images, &survey.deployed.services);
            problems.extend(images.refusals(project, selected, services).await?);
        }
        Ok(survey)
    }

    /// Compares the stack with what the cluster has and allows.
    async fn check(
        &mut self,
        cluster: &Cluster,
        purpose: Purpose,
        project: &Project,
        mut stack: Stack,
        problems: &mut Problems,
    ) -> Result<()> {
        let unexposed = stack.clone();
        self.internal_networks = check::internal_networks(&cluster.client, &stack).await?;
        exposure(&self.stored, &self.internal_networks).apply(project, &mut stack);
        let unrouted = branch::for_rights(stack.clone(), self.branch.as_ref());
        let rights = check::rights(cluster, project, &unrouted, &self.images).await;
        if problems.note(rights).is_none() {
            return Ok(());
        }
        let draft = Draft {
            project,
            stack: &stack,
            // The second check has them, and nothing is sent before that.
            sources: &Sources::default(),
            stored: &self.stored,
            orphans: &self.orphans,
            branch: self.branch.as_ref(),
            one_off: self.one_off.as_deref(),
            ended_imports: &self.ended_imports,
            home: self.home.as_ref(),
        };
        if let Some(findings) = problems.note(check::run(&cluster.client, &draft).await) {
            problems.extend(findings.refusals);
            self.internal_networks = findings.internal_networks;
        }
        stack = unexposed;
        let ports = exposure(&self.stored, &self.internal_networks).apply(project, &mut stack);
        if purpose != Purpose::OneOff {
            warn(&ports.notices);
            problems.extend(ports.refusals);
        }
        let conflicts = volume_drivers::conflicts(project, &stack, &self.deployed)?;
        // A one-off task is the way to get the data out of such a volume.
        if purpose == Purpose::OneOff {
            warn(&conflicts);
        } else {
            problems.extend(conflicts);
        }
        let specs = stack.services.iter().map(|service| &service.spec);
        problems.extend(data_apart(specs, &self.deployed.volumes));
        Ok(())
    }
}

impl Prepared {
    pub async fn new(
        cluster: &Cluster,
        flags: &ProjectFlags,
        args: &ComposeUp,
        purpose: Purpose,
    ) -> Result<Self> {
        let mut tool = Tool::find(flags)?;
        let reader = (purpose != Purpose::Restart).then(|| tool.clone());
        let sources = tokio::task::spawn_blocking(|| reader.map(|it| it.sources()).transpose());
        let mut project = load(&mut tool, args)?;
        let selected = project.select(&args.services, !args.start.no_deps)?;
        let mut problems = Problems::default();
        let survey = Survey::of(
            cluster,
            args,
            purpose,
            (&tool, &mut project),
            &selected,
            &mut problems,
        );
        let survey = Box::pin(survey).await;
        let Survey {
            stored,
            branch,
            deployed,
            files,
            mut plan,
            home,
            orphans,
            mut images,
            internal_networks,
            one_off,
            ended_imports,
        } = problems.finish(survey)?;
        if purpose != Purpose::Restart {
            let provided = images.provide((&tool, &project), &selected, &deployed.services);
            plan.images.extend(provided.await?);
        }
        let mut stack = read_stack(&project, &project.stack(&selected, &plan)?)?;
        exposure(&stored, &internal_networks).apply(&project, &mut stack);
        let directories = project.directories_of(&selected);
        let mut outline = changed_outline(&project, &stack, &plan, &deployed, home.as_ref());
        outline.extend(project.coverage(&plan).gaps(&selected));
        let mut unrestored = &selected - &stored.record.restored;
        unrestored.retain(|key| !stored.record.recovered.contains_key(key));
        outline.extend(empty_volumes(&unrestored, &plan, &deployed));
        let prepared = Self {
            given_paths: GivenPaths::find(&project, &stack, &plan, &deployed, home.as_ref()),
            project,
            stack,
            sources: sources.await??.unwrap_or_default(),
            stored,
            branch,
            files,
            directories,
            home,
            orphans,
            internal_networks,
            one_off,
            ended_imports,
            outline,
            pushed: images.pushed,
        };
        if purpose != Purpose::Restart {
            let checked = check::run(&cluster.client, &prepared.draft()).await?;
            fail_with(checked.refusals)?;
        }
        Ok(prepared)
    }

    pub fn draft(&self) -> Draft<'_> {
        Draft {
            project: &self.project,
            stack: &self.stack,
            sources: &self.sources,
            stored: &self.stored,
            orphans: &self.orphans,
            branch: self.branch.as_ref(),
            one_off: self.one_off.as_deref(),
            ended_imports: &self.ended_imports,
            home: self.home.as_ref(),
        }
    }

    /// Says what would happen to the project's data.
    pub fn describe(&self) -> Result<()> {
        for directory in &self.files.imports {
            output::line(&format!("Would import {}", shown(directory)))?;
        }
        warn(&self.outline);
        self.files.describe_data(&self.project, &[]);
        self.files.warn_of_left_out(&self.project);
        Ok(())
    }

    /// Uploads and imports the directories that the specs mount.
    pub async fn send(&mut self, cluster: &Cluster) -> Result<()> {
        self.files.warn_of_left_out(&self.project);
        self.pushed.extend(
            self.files
                .push(&cluster.client, &self.stored, &self.directories)
                .await?,
        );
        host::remove_former_networks(&cluster.client, &self.project.name).await?;
        for directory in &self.files.imports {
            import::run(cluster, (&self.project, &self.stack), directory).await?;
        }
        let mut shipments = self.files.shipments.values();
        if shipments.any(|shipment| shipment.mode != Mode::ReadOnly) {
            deployed::report_writes(&cluster.client, &self.project.name).await?;
        }
        Ok(())
    }

    /// Waits for the copies of what was sent, and says where the data lives.
    pub async fn finish(&self, cluster: &Cluster) -> Result<()> {
        image::await_copies(&cluster.client, &self.pushed).await?;
        warn(&self.outline);
        self.files.locate_data(cluster, &self.project).await?;
        (self.files.check_arrival(&cluster.client, &self.project)).await
    }
}

fn exposure<'a>(stored: &'a StoredProject, internal: &'a Names) -> Exposure<'a> {
    let deployed = stored.specs();
    Exposure { deployed, internal }
}

/// The refusals for data that would be replaced, and with `orphans` for data that would be left.
fn lost_data(
    project: &Project,
    selected: &BTreeSet<String>,
    deployed: &Deployed,
    orphans: Option<&Orphans>,
) -> BTreeSet<String> {
    let before = (&deployed.services, &deployed.removed);
    let swaps = project.swaps(selected, before, &deployed.volumes);
    match orphans {
        Some(orphans) if swaps.is_empty() => {
            let orphans = (&orphans.undefined, orphans.are_removed);
            project.abandoned(selected, before, orphans, &deployed.volumes)
        }
        Some(_) | None => swaps,
    }
}

/// The plan with the deployed images. The `renewed` services get new anonymous volumes.
fn first_plan(
    project: &Project,
    (deployed, files): (&Deployed, &Files),
    mut adopted: host::Adopted,
    renewed: &BTreeSet<String>,
) -> Plan {
    adopted.retain(|(owner, _), _| !renewed.contains(owner));
    Plan {
        directories: files.shipments.clone(),
        adopted,
        images: deployed_images(project, deployed),
        ..Plan::default()
    }
}

/// See [`Plan::generations`].
fn generations(
    project: &Project,
    stored: &StoredProject,
    renewed: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let generation = |key: &String| {
        let generation = stored.record.generation(key, renewed.contains(key))?;
        Some((key.clone(), generation))
    };
    project.services.keys().filter_map(generation).collect()
}

fn intent(args: &ComposeUp, purpose: Purpose) -> Intent {
    if args.force_recreate || purpose == Purpose::Restart {
        Intent::Replace
    } else {
        Intent::Deploy
    }
}

/// Applies the flags of this command and of earlier ones, and chooses ports. Returns the refusals
/// for the images of a branch.
async fn apply_settings(
    cluster: &Cluster,
    project: &mut Project,
    args: &ComposeUp,
    stored: &StoredProject,
    deployed: &Deployed,
) -> Result<Vec<String>> {
    let flagged = &project.stored_flags(&stored.record);
    project.set_protection_flags(&args.protection, flagged, &stored.record.former_settings);
    project.keep_permissions(&deployed.services);
    if project.has_port_ranges() {
        let services: Vec<Service> = cluster.client.get("/services").json().await?;
        let specs = services.into_iter().map(|service| service.spec);
        project.choose_ports(&Vec::from_iter(specs));
    }
    let (sleep_after, ports) = (args.sleep_after.as_deref(), args.ports.as_deref());
    project.set_branch_flags(sleep_after, ports, flagged);
    if args.no_build {
        return Ok(Vec::new());
    }
    images::shared_with_others(&cluster.client, project).await
}

/// The images of the deployed services whose `image` has not changed.
fn deployed_images(project: &Project, deployed: &Deployed) -> BTreeMap<String, PinnedImage> {
    let images = project.services.iter().filter_map(|(name, service)| {
        Some((
            name.clone(),
            images::deployed(deployed.services.get(name)?, &service.image)?,
        ))
    });
    images.collect()
}

async fn choose_home(
    cluster: &Cluster,
    project: &Project,
    stored: &StoredProject,
    plan: &mut Plan,
) -> Result<Option<Node>> {
    if project.bound_to_host(plan).is_empty() {
        return Ok(None);
    }
    let home = host::home(&cluster.client, stored, &plan.adopted).await?;
    plan.home = Some(home.id.clone());
    Ok(Some(home))
}
