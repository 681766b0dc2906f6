//! Chooses the image of each service, and builds, pulls or pushes it.
//!
//! Every image is pinned by a digest, so that all nodes run the same one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail};
use jiff::Timestamp;
use orch_api_types::ServiceSpec;
use orch_api_types::orch::Artifact;
use orch_content::Digest;

use super::Cluster;
use super::tool::Tool;
use crate::args::Pull;
use crate::client::{Client, credentials};
use crate::commands::image::{self, Engine, Image};
use crate::output;
use crate::project::{ANONYMOUS, IMAGE_ID, PinnedImage, Project, PullPolicy, Service};
use crate::spec::with_tag;
use crate::stack::IMAGE;

/// What the user has asked for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Wishes<'a> {
    /// With these flags, all images are built that can be.
    pub build: Option<&'a [String]>,
    pub pull: Option<Pull>,
    pub dry_run: bool,
}

/// The images of one command.
pub struct Images<'a> {
    client: &'a Client,
    engines: Vec<Engine>,
    artifacts: Vec<Artifact>,
    wishes: Wishes<'a>,
    /// By name, for services that share an image.
    provided: BTreeMap<String, PinnedImage>,
    /// What this command has pushed.
    pub pushed: BTreeSet<Digest>,
}

impl<'a> Images<'a> {
    pub async fn new(cluster: &'a Cluster, wishes: Wishes<'a>) -> Result<Self> {
        Ok(Self {
            client: &cluster.client,
            engines: Engine::candidates(cluster.endpoint.clone()).await?,
            artifacts: image::artifacts(&cluster.client).await?,
            wishes,
            provided: BTreeMap::new(),
            pushed: BTreeSet::new(),
        })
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
        let mut to_build = Vec::new();
        for (name, service) in services() {
            if self.needs_build(service).await? {
                to_build.push(name);
            }
        }
        if self.wishes.dry_run {
            to_build
                .iter()
                .try_for_each(|name| output::line(&format!("Would build {name}")))?;
        } else if !to_build.is_empty() {
            let engine = self.engines.first().context(
                "building needs a Docker Engine on this machine: only operators build on a manager",
            )?;
            tool.build(
                &engine.endpoint,
                self.wishes.build.unwrap_or_default(),
                &to_build,
            )?;
        }
        let mut images = BTreeMap::new();
        for (name, service) in services() {
            let is_built = project
                .services
                .values()
                .any(|other| other.is_built && other.image == service.image);
            let current = running
                .get(name)
                .and_then(|spec| deployed(spec, &service.image));
            let image = self.choose(service, is_built, current).await;
            let image =
                image.with_context(|| format!("service {name}: image {}", service.image))?;
            images.extend(image.map(|image| (name.clone(), image)));
        }
        Ok(images)
    }

    fn policy(&self, service: &Service) -> PullPolicy {
        match self.wishes.pull {
            Some(Pull::Always) => PullPolicy::Every(std::time::Duration::ZERO),
            Some(Pull::Missing) => PullPolicy::Missing,
            Some(Pull::Never) => PullPolicy::Never,
            None => service.pull_policy,
        }
    }

    async fn needs_build(&self, service: &Service) -> Result<bool> {
        let is_asked = self.wishes.build.is_some() || service.pull_policy == PullPolicy::Build;
        let is_pulled = matches!(service.pull_policy, PullPolicy::Every(_));
        let exists = async || {
            Ok::<_, anyhow::Error>(
                self.named(&service.image).is_some() || self.built(&service.image).await?.is_some(),
            )
        };
        Ok(service.is_built && (is_asked || !(is_pulled || exists().await?)))
    }

    /// An image of the engine that builds.
    async fn built(&self, name: &str) -> Result<Option<Image>> {
        match self.engines.first() {
            Some(engine) => engine.image(name).await,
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
        self.artifacts
            .iter()
            .find(|artifact| artifact.id.to_string() == digest && super::is_available(artifact))
    }

    /// `None` if a dry run cannot know the image.
    async fn choose(
        &mut self,
        service: &Service,
        is_built: bool,
        current: Option<PinnedImage>,
    ) -> Result<Option<PinnedImage>> {
        let name = &service.image;
        let is_pulled =
            matches!(service.pull_policy, PullPolicy::Every(_)) && self.wishes.build.is_none();
        let is_built = is_built && !is_pulled;
        let chosen = if let Some(known) = self.provided.get(name) {
            Some(known.clone())
        } else if is_built && let Some(local) = self.built(name).await? {
            match current
                .clone()
                .filter(|current| current.source_id == local.id && self.is_current(name, current))
            {
                Some(current) => return Ok(Some(current)),
                None => self.push(0, &local, name, true).await?,
            }
        } else if let Some(artifact) = self.named(name) {
            Some(pinned(name, artifact))
        } else if is_built && self.wishes.dry_run {
            None
        } else {
            return self.choose_unnamed(service, current).await;
        };
        self.provided
            .extend(chosen.clone().map(|chosen| (name.clone(), chosen)));
        // The same image from another build: a new label would only displace the rollback.
        let same = current.filter(|current| {
            chosen
                .as_ref()
                .is_some_and(|chosen| chosen.reference == current.reference)
        });
        Ok(same.or(chosen))
    }

    /// Whether the cluster has a deployed image, under its name.
    fn is_current(&self, name: &str, image: &PinnedImage) -> bool {
        self.stored(image)
            .is_some_and(|artifact| artifact.names.iter().any(|known| known == name))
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
                .image(name)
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
            let is_rebuilt = found.as_ref().is_some_and(|(_, image)| {
                image.id != current.source_id || self.stored(&current).is_none()
            });
            if current.source_id.is_empty() || !is_rebuilt {
                return Ok(Some(current));
            }
        }
        if let Some((index, image)) = found.filter(|_| !must_pull) {
            return match self.in_registry(name, &image).await? {
                Some(pinned) => Ok(Some(pinned)),
                // It gets no name, which would hide the registry's image.
                None => self.push(index, &image, name, false).await,
            };
        }
        if policy == PullPolicy::Never {
            bail!("no engine has it, and the pull policy is never");
        }
        if self.wishes.dry_run {
            return Ok(output::line(&format!("Would pull {name}")).map(|()| None)?);
        }
        let Some(engine) = self.engines.last() else {
            return self.resolve(name).await.map(Some);
        };
        engine.pull(name, &service.platform).await?;
        let image = engine
            .image(name)
            .await?
            .context("it is gone after the pull")?;
        by_digest(name, &image)
            .context("the registry sent no digest")
            .map(Some)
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
        name: &str,
        is_named: bool,
    ) -> Result<Option<PinnedImage>> {
        if self.wishes.dry_run {
            return Ok(output::line(&format!("Would push {name}")).map(|()| None)?);
        }
        let known = self
            .provided
            .get(name)
            .filter(|known| known.source_id == image.id);
        if let Some(known) = known {
            return Ok(Some(known.clone()));
        }
        let id = image::push(self.client, &self.engines[engine], image, (name, is_named)).await?;
        self.pushed.insert(id);
        let repository = name.split('@').next().unwrap_or(name);
        let pinned = PinnedImage {
            reference: format!("{repository}@{id}"),
            source_id: image.id.clone(),
            volumes: image.volumes(),
        };
        self.provided.insert(name.to_owned(), pinned.clone());
        Ok(Some(pinned))
    }
}

fn pinned(name: &str, artifact: &Artifact) -> PinnedImage {
    PinnedImage {
        reference: format!("{name}@{}", artifact.id),
        source_id: String::new(),
        volumes: artifact.volumes.clone(),
    }
}

/// An image by the digest that it has in the registry of its name.
fn by_digest(name: &str, image: &Image) -> Option<PinnedImage> {
    let repository = |name: &str| {
        with_tag(name.split('@').next().unwrap_or(name))
            .rsplit_once(':')
            .map(|(repository, _)| repository.to_owned())
    };
    let known = image
        .repo_digests
        .iter()
        .find(|known| repository(known) == repository(name))?;
    let reference = match name.contains('@') {
        true => name.to_owned(),
        false => format!("{name}@{}", known.split_once('@')?.1),
    };
    Some(PinnedImage {
        reference,
        source_id: String::new(),
        volumes: image.volumes(),
    })
}

/// The image of a deployed service, if it is a version of `name`.
pub fn deployed(spec: &ServiceSpec, name: &str) -> Option<PinnedImage> {
    let container = &spec.task_template.container_spec;
    let reference = spec
        .labels
        .get(IMAGE)
        .filter(|reference| reference.contains('@'))?;
    let is_from_image = |mount: &&orch_api_types::Mount| {
        mount
            .volume_options
            .labels
            .get(ANONYMOUS)
            .is_some_and(|origin| origin == "image")
    };
    (reference == name || reference.strip_prefix(name)?.starts_with('@')).then(|| PinnedImage {
        reference: reference.clone(),
        source_id: spec.labels.get(IMAGE_ID).cloned().unwrap_or_default(),
        volumes: container
            .mounts
            .iter()
            .filter(is_from_image)
            .map(|mount| mount.target.clone())
            .collect(),
    })
}
