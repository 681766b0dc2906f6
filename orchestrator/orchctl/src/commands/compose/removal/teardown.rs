//! Finds, lists and removes all that a project has made, for `down --all` and `stack prune`.

use anyhow::{Result, bail};
use orch_api_types::orch::StackVolumes;
use orch_project::Names;
use orch_project::labels::{PROJECT, is_of_replica};
use orch_project::teardown::{KeepReason, Teardown};
use serde::Deserialize;
use serde_json::json;

use crate::client::{Client, segment};
use crate::commands::compose::stored::StoredProject;
use crate::commands::image::{self, Engine};
use crate::model::Service;
use crate::output;

/// What goes with a project, and what stays. `found` is the result of asking its nodes.
pub async fn find(
    client: &Client,
    project: &StoredProject,
    found: &StackVolumes,
) -> Result<Teardown> {
    let path = format!("/stacks/{}/shared", segment(&project.name));
    let shared = client.get_orch(&path).json().await?;
    let mut record = project.record.clone();
    if !record.images.is_empty() {
        record.images = &record.images & &pushed_images(client).await?;
    }
    let on_nodes = found.volumes.iter().map(|copy| copy.name.clone()).collect();
    let mut teardown = Teardown::new(&project.name, &record, &shared, &on_nodes);
    teardown.removal.forgets_project = true;
    Ok(teardown)
}

/// Whether some replica of a service has this volume.
pub fn may_mount(service: &Service, volume: &str) -> bool {
    let mut mounts = service.spec.task_template.container_spec.mounts.iter();
    mounts.any(|mount| mount.source == volume || is_of_replica(volume, &mount.source))
}

/// The names of all images in the cluster.
pub async fn pushed_images(client: &Client) -> Result<Names> {
    let artifacts = image::artifacts(client).await?.into_iter();
    Ok(artifacts.flat_map(|artifact| artifact.names).collect())
}

/// The name of a service's image, without its digest.
pub fn image_of(service: &Service) -> &str {
    let image = &service.spec.task_template.container_spec.image;
    image.split('@').next().unwrap_or_default()
}

/// An indented line for each object that goes.
pub fn lines(teardown: &Teardown) -> Vec<String> {
    let removal = &teardown.removal;
    let mut lines = Vec::new();
    for (noun, names) in [
        ("service", &removal.services),
        ("network", &removal.networks),
        ("secret", &removal.secrets),
        ("config", &removal.configs),
        ("volume", &removal.volumes),
        ("image", &removal.images),
    ] {
        lines.extend(names.iter().map(|name| format!("  {noun} {name}")));
    }
    lines
}

/// Says what stays, and why.
pub fn mention_kept(teardown: &Teardown) {
    for (name, reason) in &teardown.kept_volumes {
        output::diagnostic(&format!("Keeping volume {name}: {}", reason.as_str()));
    }
    for name in &teardown.kept_images {
        output::diagnostic(&format!(
            "Keeping image {name}: {}",
            KeepReason::Shared.as_str()
        ));
    }
}

/// What Compose has built for a project in the engine that builds.
pub struct BuiltImages {
    engine: Option<Engine>,
    /// Their names, or the IDs of those that have lost theirs to a later build.
    references: Names,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ImageSummary {
    id: String,
    repo_tags: Option<Vec<String>>,
}

/// The engine's list fails if another job removes an image meanwhile (moby/moby#52688).
async fn list_built(engine: &Engine, project: &str) -> Result<Vec<ImageSummary>> {
    const ATTEMPTS: usize = 5;
    let filters = json!({"label": [format!("{PROJECT}={project}")]}).to_string();
    let mut attempts = 1;
    loop {
        let call = engine.client.get("/images/json").query("filters", &filters);
        match call.json().await {
            Err(error) if error.is_not_found() && attempts < ATTEMPTS => attempts += 1,
            result => return Ok(result?),
        }
    }
}

impl BuiltImages {
    /// Of their names, only the `pushed` ones count: a user has given any others.
    pub async fn find(client: &Client, project: &str, pushed: &Names) -> Result<Self> {
        let engine = image::engines(client).await?.into_iter().next();
        let mut references = Names::new();
        if let Some(engine) = &engine {
            for image in list_built(engine, project).await? {
                let tags = image.repo_tags.unwrap_or_default();
                if tags.iter().all(|tag| tag == "<none>:<none>") {
                    references.insert(image.id);
                }
                references.extend(tags.into_iter().filter(|tag| pushed.contains(tag)));
            }
        }
        Ok(Self { engine, references })
    }

    /// As [`lines`].
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.references
            .iter()
            .map(|name| format!("  built image {name}"))
    }

    /// Removes those that no container has.
    pub async fn remove(&self) -> Result<()> {
        let Some(engine) = &self.engine else {
            return Ok(());
        };
        for name in &self.references {
            match engine
                .client
                .delete(&format!("/images/{name}"))
                .done()
                .await
            {
                Ok(()) => output::line(&format!("Removing built image {name}"))?,
                Err(error) if error.is_not_found() => {}
                Err(error) if error.is_conflict() => {
                    output::diagnostic(&format!("Keeping built image {name}: {error}"));
                }
                Err(error) => bail!("cannot remove image {name} from {engine}: {error}"),
            }
        }
        Ok(())
    }
}
