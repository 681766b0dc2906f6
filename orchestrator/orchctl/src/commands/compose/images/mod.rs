//! Chooses the image of each service, and builds, pulls or pushes it.
//!
//! Every image is pinned by a digest, so that all nodes run the same one.

mod building;
mod reverts;
mod sharing;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail};
use jiff::Timestamp;
use orch_api_types::ServiceSpec;
use orch_api_types::orch::Artifact;
use orch_content::Digest;
use orch_content::image::Platform;
use orch_project::images::NextImages;

use super::cluster::Cluster;
use super::stored::read_stack;
use super::tool::Tool;
use crate::advice;
use crate::args::Pull;
use crate::client::{Client, credentials};
use crate::commands::image::{self, Engine, Image, NodePlatforms};
use crate::output;
use crate::project::{PinnedImage, Project, PullPolicy, Service};
pub use sharing::shared_with_others;
pub use versions::deployed;
use versions::{by_digest, is_outdated, pinned, short_id, succeeding};

/// What the user has asked for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Wishes<'a> {
    pub build: Build<'a>,
    pub pull: Option<Pull>,
    pub dry_run: bool,
    /// For `run`, which moves no name of a deployed image, and never fails for an outdated one.
    pub is_one_off: bool,
}

/// Which images are built.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Build<'a> {
    /// Those that the local engine lacks.
    #[default]
    Missing,
    /// All that can be, with these flags.
    All(&'a [String]),
    /// None, and deployed ones stay.
    Nothing,
}

/// The images of one command.
pub struct Images<'a> {
    client: &'a Client,
    project: String,
    engines: Vec<Engine>,
    /// For services without a `platform`, if the default of the engine that builds will not do.
    build_platform: Option<Platform>,
    artifacts: Vec<Artifact>,
    wishes: Wishes<'a>,
    /// By name and platform, for services that share an image.
    provided: BTreeMap<(String, String), PinnedImage>,
    /// The names that this command has built, or pulled instead.
    built: BTreeSet<String>,
    next: NextImages,
    /// What this command has pushed.
    pub pushed: BTreeSet<Digest>,
}

impl<'a> Images<'a> {
    pub async fn new(cluster: &'a Cluster, project: &str, wishes: Wishes<'a>) -> Result<Self> {
        let engines = image::engines(&cluster.client).await?;
        Ok(Self {
            client: &cluster.client,
            project: project.to_owned(),
            build_platform: NodePlatforms::for_builds(&cluster.client, engines.first()).await?,
            engines,
            artifacts: image::artifacts(&cluster.client).await?,
            wishes,
            provided: BTreeMap::new(),
            built: BTreeSet::new(),
            next: read_stack(&cluster.client, project)
                .await?
                .record
                .next_images,
            pushed: BTreeSet::new(),
        })
    }

    /// A refusal for each of the `selected` services whose local image is outdated.
    pub async fn refusals(
        &self,
        project: &Project,
        selected: &BTreeSet<String>,
        running: &BTreeMap<String, ServiceSpec>,
    ) -> Result<Vec<String>> {
        let (mut built, mut refusals) = (BTreeSet::new(), Vec::new());
        for service in selected.iter().map(|name| &project.services[name]) {
            if self.needs_build(service).await? {
                built.insert(&service.image);
            }
        }
        for name in selected.iter().filter(|_| !self.wishes.is_one_off) {
            let service = &project.services[name];
            let spec = running
                .get(name)
                .filter(|_| !built.contains(&service.image));
            let current = spec.and_then(|spec| deployed(spec, &service.image));
            refusals.extend(self.refusal(name, service, current).await?);
        }
        Ok(refusals)
    }

    /// The images of the `selected` services, by service. `running` has the deployed specs.
    pub async fn provide(
        &mut self,
        (tool, project): (&Tool, &Project),
        selected: &BTreeSet<String>,
        running: &BTreeMap<String, ServiceSpec>,
    ) -> Result<BTreeMap<String, PinnedImage>> {
        let services = || {
            project
                .services
                .iter()
                .filter(|(name, _)| selected.contains(*name))
        };
        let current =
            |name: &String, service: &Service| deployed(running.get(name)?, &service.image);
        let mut to_build = Vec::new();
        for (name, service) in services() {
            if self.needs_build(service).await? {
                self.built.insert(service.image.clone());
                to_build.push(name);
            }
        }
        self.build(tool, &to_build)?;
        let mut images = BTreeMap::new();
        for (name, service) in services() {
            let is_built = project
                .services
                .values()
                .any(|other| other.is_built && other.image == service.image);
            let current = current(name, service);
            let image = self.choose(service, is_built, current.clone()).await;
            let Some(image) =
                image.with_context(|| format!("service {name}: image {}", service.image))?
            else {
                continue;
            };
            let is_replaced = current
                .as_ref()
                .is_some_and(|current| current.reference != image.reference);
            if is_replaced
                && self.built.contains(&service.image)
                && !self.is_build_asked(service)
                && !self.wishes.is_one_off
            {
                output::diagnostic(&format!(
                    "{name}: this machine had no image {}, so it was built, and replaces the deployed one; --no-build would keep that",
                    service.image
                ));
            }
            images.insert(name.clone(), succeeding(current, image));
        }
        Ok(images)
    }

    /// Why the local image of a service must not replace the deployed one.
    async fn refusal(
        &self,
        name: &str,
        service: &Service,
        current: Option<PinnedImage>,
    ) -> Result<Option<String>> {
        let is_local =
            service.is_built && !self.is_pulled(service) && self.wishes.build == Build::Missing;
        let Some(current) = current.filter(|_| is_local) else {
            return Ok(None);
        };
        let local = self.local(service).await?;
        let outdated = local.filter(|local| self.is_outdated(local, &current));
        Ok(outdated.map(|local| {
            format!(
                "service {name}: the local image {} ({}) is older than the deployed one. To deploy \
                 this checkout, also as a revert, add --build, or run \"{} {name}\" first. To \
                 keep the deployed image, add --no-build",
                service.image,
                short_id(&local.id),
                advice::compose("build")
            )
        }))
    }

    /// Version 0.4.0 did not record when an image was built. It was before the push.
    fn is_outdated(&self, local: &Image, current: &PinnedImage) -> bool {
        let pushed_at = || self.stored(current)?.created_at.parse().ok();
        let deployed = PinnedImage {
            created: current.created.or_else(pushed_at),
            ..current.clone()
        };
        let revert = self.next.reverts.get(&current.reference);
        is_outdated(local, &deployed) && !revert.is_some_and(|id| local.has_id(id))
    }

    fn is_build_asked(&self, service: &Service) -> bool {
        matches!(self.wishes.build, Build::All(_)) || service.pull_policy == PullPolicy::Build
    }

    /// Whether its image comes from a registry, although it could be built.
    fn is_pulled(&self, service: &Service) -> bool {
        matches!(service.pull_policy, PullPolicy::Every(_)) && !self.is_build_asked(service)
    }

    fn policy(&self, service: &Service) -> PullPolicy {
        match self.wishes.pull {
            Some(Pull::Always) => PullPolicy::Every(std::time::Duration::ZERO),
            Some(Pull::Missing) => PullPolicy::Missing,
            Some(Pull::Never) => PullPolicy::Never,
            None => service.pull_policy,
        }
    }

    pub async fn needs_build(&self, service: &Service) -> Result<bool> {
        if !service.is_built || self.wishes.build == Build::Nothing || self.is_pulled(service) {
            return Ok(false);
        }
        let is_missing = match self.engines.is_empty() {
            true => self.named(&service.image).is_none(),
            false => self.local(service).await?.is_none(),
        };
        Ok(is_missing || self.is_build_asked(service))
    }

    /// A service's image in the engine that builds.
    async fn local(&self, service: &Service) -> Result<Option<Image>> {
        let platform = self
            .built_for(service)
            .filter(|_| !self.built.contains(&service.image));
        match self.engines.first() {
            Some(engine) => engine.image_for(&service.image, platform).await,
            None => Ok(None),
        }
    }

    fn named(&self, name: &str) -> Option<&Artifact> {
        self.artifacts
            .iter()
            .find(|artifact| artifact.names.iter().any(|known| known == name))
    }

    /// The artifact that a reference is pinned to, if some node has it.
    fn stored(&self, image: &PinnedImage) -> Option<&Artifact> {
        let (_, digest) = image.reference.split_once('@')?;
        self.artifacts.iter().find(|artifact| {
            artifact.id.to_string() == digest && super::cluster::is_available(artifact)
        })
    }

    /// `None` if a dry run cannot know the image.
    async fn choose(
        &mut self,
        service: &Service,
        is_built: bool,
        current: Option<PinnedImage>,
    ) -> Result<Option<PinnedImage>> {
        let name = &service.image;
        let is_built = is_built && !self.is_pulled(service);
        if let Some(known) = self.provided.get(&(name.clone(), service.platform.clone())) {
            return Ok(Some(known.clone()));
        }
        let local = if is_built {
            self.local(service).await?
        } else {
            None
        };
        let is_kept = |current: &&PinnedImage| {
            let is_superseded =
                |local: &Image| !self.built.contains(name) && self.is_outdated(local, current);
            let has_no_other = local
                .as_ref()
                .is_some_and(|local| local.has_id(&current.source_id) || is_superseded(local));
            is_built
                && self.stored(current).is_some_and(|stored| {
                    (has_no_other && fits(service, stored)) || self.wishes.build == Build::Nothing
                })
        };
        if let Some(current) = current.as_ref().filter(is_kept) {
            return Ok(Some(current.clone()));
        }
        if let Some(local) = local {
            let is_named = !self.wishes.is_one_off || self.named(name).is_none();
            return self.push(0, &local, service, is_named).await;
        }
        if let Some(artifact) = self.named(name).filter(|named| fits(service, named)) {
            return Ok(Some(pinned(name, artifact)));
        }
        if is_built && self.wishes.dry_run {
            return Ok(None);
        }
        let is_usable = |current: &PinnedImage| {
            self.stored(current)
                .is_none_or(|stored| fits(service, stored))
        };
        let current = current.filter(is_usable);
        self.choose_unnamed(service, current).await
    }

    /// An image that the project does not build, and that was not pushed by name.
    async fn choose_unnamed(
        &mut self,
        service: &Service,
        current: Option<PinnedImage>,
    ) -> Result<Option<PinnedImage>> {
        let name = &service.image;
        let mut found = None;
        for (index, engine) in self.engines.iter().enumerate().rev() {
            found = engine
                .image_for(name, platform_of(service))
                .await?
                .map(|image| (index, image))
                .or(found);
        }
        let is_due = |interval| {
            let tagged_at = found.as_ref().and_then(|(_, image)| image.tagged_at());
            tagged_at
                .is_none_or(|time| Timestamp::now().duration_since(time).unsigned_abs() >= interval)
        };
        let policy = self.policy(service);
        let must_pull = matches!(policy, PullPolicy::Every(interval) if is_due(interval));
        if let Some(current) = current.filter(|_| !must_pull) {
            if let Some(pulled) = self.next.pulled.get(&current.reference) {
                return Ok(Some(PinnedImage {
                    reference: pulled.reference.clone(),
                    volumes: pulled.volumes.clone(),
                    ..PinnedImage::default()
                }));
            }
            let local = found.as_ref().map(|(_, image)| image);
            if !self.is_rebuilt(name, local, &current).await? {
                return Ok(Some(current));
            }
        }
        if let Some((index, image)) = found.filter(|_| !must_pull) {
            return match self.in_registry(name, &image).await? {
                Some(pinned) => {
                    warn_of_unknown_volumes(name, &image);
                    Ok(Some(pinned))
                }
                // It gets no name, which would hide the registry's image.
                None => self.push(index, &image, service, false).await,
            };
        }
        if policy == PullPolicy::Never {
            bail!("no engine has it, and the pull policy is never");
        }
        if self.wishes.dry_run {
            return Ok(output::line(&format!("Would pull {name}")).map(|()| None)?);
        }
        self.pull(service).await.map(Some)
    }

    /// Whether a deployed image that no registry had must be pushed again: the cluster has lost it,
    /// or somebody has built a newer one here. Engines differ in what they have pulled.
    async fn is_rebuilt(
        &self,
        name: &str,
        local: Option<&Image>,
        current: &PinnedImage,
    ) -> Result<bool> {
        let Some(local) = local.filter(|_| !current.source_id.is_empty()) else {
            return Ok(false);
        };
        let is_newer = !local.has_id(&current.source_id) && !self.is_outdated(local, current);
        Ok(self.stored(current).is_none()
            || (is_newer && self.in_registry(name, local).await?.is_none()))
    }

    /// Whether the cluster has an image under this name, which hides the registry's.
    pub fn is_pushed(&self, name: &str) -> bool {
        self.named(name).is_some()
    }

    /// The image that the registry has now.
    pub async fn pull(&self, service: &Service) -> Result<PinnedImage> {
        let name = &service.image;
        let Some(engine) = self.engines.last() else {
            return self.resolve(name).await;
        };
        engine.pull(name, &service.platform).await?;
        let image = engine
            .image(name)
            .await?
            .context("it is gone after the pull")?;
        warn_of_unknown_volumes(name, &image);
        by_digest(name, &image).context("the registry sent no digest")
    }

    /// An image by the digest that its registry names. Without an engine, its volumes are unknown.
    async fn resolve(&self, name: &str) -> Result<PinnedImage> {
        let call = self.client.get(&format!("/distribution/{name}/json"));
        let found: serde_json::Value = call.registry_auth(credentials(name)?).json().await?;
        let digest = found["Descriptor"]["digest"]
            .as_str()
            .context("the registry sent no digest")?;
        output::diagnostic(&format!(
            "This machine has no Docker Engine to inspect {name}: its data is kept only in volumes \
             that the Compose file declares"
        ));
        Ok(PinnedImage {
            reference: format!("{}@{digest}", name.split('@').next().unwrap_or(name)),
            ..PinnedImage::default()
        })
    }

    /// A local image by its digest, if a registry has it. containerd's store has such digests for
    /// images that were only built, too.
    async fn in_registry(&self, name: &str, image: &Image) -> Result<Option<PinnedImage>> {
        let Some(pinned) = by_digest(name, image) else {
            return Ok(None);
        };
        let call = self
            .client
            .get(&format!("/distribution/{}/json", pinned.reference));
        Ok(call
            .registry_auth(credentials(name)?)
            .done()
            .await
            .is_ok()
            .then_some(pinned))
    }

    async fn push(
        &mut self,
        engine: usize,
        image: &Image,
        service: &Service,
        is_named: bool,
    ) -> Result<Option<PinnedImage>> {
        let name = service.image.as_str();
        if self.wishes.dry_run {
            return Ok(output::line(&format!("Would push {name}")).map(|()| None)?);
        }
        let (engine, platform) = (&self.engines[engine], platform_of(service));
        let variant = (image, platform.as_ref());
        let id = image::push(
            self.client,
            engine,
            variant,
            (name, is_named),
            Some(&self.project),
        )
        .await?;
        self.pushed.insert(id);
        let mut volumes = image.volumes();
        if !image.is_described() {
            let artifacts = image::artifacts(self.client).await?;
            let pushed = artifacts.into_iter().find(|artifact| artifact.id == id);
            volumes = pushed.context("it is gone after the push")?.volumes;
        }
        let repository = name.split('@').next().unwrap_or(name);
        let pinned = PinnedImage {
            reference: format!("{repository}@{id}"),
            source_id: image.content_id(),
            created: image.created_at(),
            earlier: Vec::new(),
            volumes,
        };
        let key = (name.to_owned(), service.platform.clone());
        self.provided.insert(key, pinned.clone());
        Ok(Some(pinned))
    }
}

fn warn_of_unknown_volumes(name: &str, image: &Image) {
    if !image.is_described() {
        output::diagnostic(&format!(
            "Docker Engine does not show the volumes of {name}: its data is kept only in volumes \
             that the Compose file declares"
        ));
    }
}

/// Whether a pushed image is for the platform that a service asks for.
fn fits(service: &Service, image: &Artifact) -> bool {
    platform_of(service).is_none_or(|wanted| wanted.matches(&image.platform))
}

/// `None` also if the file names only a part of it, which the engine's export does not accept.
fn platform_of(service: &Service) -> Option<Platform> {
    service.platform.parse().ok()
}
