//! The Docker Engines from which a command takes images: this machine's and the manager's.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Result, bail};
use orch_api_types::Healthcheck;
use orch_content::Digest;
use orch_content::image::Platform;
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::client::{Client, Endpoint, credentials, decode, json_lines};
use crate::progress::Display;

/// An engine.
pub struct Engine {
    /// Its address.
    pub endpoint: Endpoint,
    /// Its client.
    pub client: Client,
    /// Whether it is the engine of the manager that the command talks to.
    pub is_managers: bool,
    /// Its own platform, unless it is the manager's.
    pub platform: Option<Platform>,
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whose = if self.is_managers {
            "the manager's"
        } else {
            "your"
        };
        write!(f, "{whose} engine at {}", self.endpoint.host)
    }
}

/// An image of an engine.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Image {
    /// The engine's ID for it.
    pub id: String,
    /// `REPOSITORY@DIGEST` for each registry that it came from, or was pushed to. containerd's
    /// store has one for every name.
    pub repo_digests: Vec<String>,
    created: String,
    os: String,
    architecture: String,
    #[serde(rename = "RootFS")]
    root_fs: RootFs,
    config: Config,
    metadata: Metadata,
    /// Only containerd's store has them, from API 1.48 on.
    manifests: Vec<Manifest>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Manifest {
    #[serde(rename = "ID")]
    id: String,
    kind: String,
    /// Whether the engine has its layers.
    available: bool,
    image_data: ImageData,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ImageData {
    platform: Option<Platform>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RootFs {
    layers: Vec<Digest>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Config {
    volumes: BTreeMap<String, Value>,
    healthcheck: Option<Healthcheck>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Metadata {
    last_tag_time: String,
}

impl Image {
    /// An ID that a cached build keeps. In containerd's store, the engine's ID also covers the
    /// attestations, which are new each time.
    pub fn content_id(&self) -> String {
        let images = self
            .manifests
            .iter()
            .filter(|manifest| manifest.kind == "image");
        let mut ids = Vec::from_iter(images.map(|manifest| manifest.id.as_str()));
        ids.sort_unstable();
        match ids[..] {
            [] => self.id.clone(),
            [only] => only.to_owned(),
            _ => Digest(Sha256::digest(ids.concat()).into()).to_string(),
        }
    }

    /// Whether a recorded ID, which may be shortened, means this image. Up to version 0.5.0, it was
    /// always the engine's ID.
    pub fn has_id(&self, recorded: &str) -> bool {
        let digits = recorded.trim_start_matches("sha256:");
        let is_meant = |id: &str| id.trim_start_matches("sha256:").starts_with(digits);
        !digits.is_empty() && (is_meant(&self.id) || is_meant(&self.content_id()))
    }

    /// Whether the engine has shown its configuration. Before 29.1.2, containerd's store does not
    /// if it has one of the layers only in another compression.
    pub fn is_described(&self) -> bool {
        !self.architecture.is_empty()
    }

    /// The digests of its uncompressed layers.
    pub fn layers(&self) -> &[Digest] {
        &self.root_fs.layers
    }

    /// The paths of its `VOLUME` instructions.
    pub fn volumes(&self) -> Vec<String> {
        self.config.volumes.keys().cloned().collect()
    }

    /// Whether it has a `HEALTHCHECK` that is not `NONE`.
    pub fn has_health_check(&self) -> bool {
        let check = self.config.healthcheck.as_ref();
        check.is_some_and(|check| check.test.first().is_some_and(|kind| kind != "NONE"))
    }

    /// Whether it is for this platform. containerd's store may not say which one it is for.
    pub(super) fn is_for(&self, platform: &Platform) -> bool {
        !self.is_described() || platform.matches(&format!("{}/{}", self.os, self.architecture))
    }

    /// Whether the engine lists a complete variant for a node's platform.
    pub(super) fn has_variant(&self, platform: &Platform) -> bool {
        let available = self.manifests.iter().filter(|manifest| manifest.available);
        let mut variants = available.filter_map(|manifest| manifest.image_data.platform.as_ref());
        variants.any(|variant| variant.matches(&platform.to_string()))
    }

    /// When it was built.
    pub fn created_at(&self) -> Option<jiff::Timestamp> {
        self.created.parse().ok()
    }

    /// When it last got a tag, by a pull for instance.
    pub fn tagged_at(&self) -> Option<jiff::Timestamp> {
        self.metadata.last_tag_time.parse().ok()
    }
}

impl Engine {
    /// The first of `engines` that has an image.
    pub async fn find<'a>(engines: &'a [Self], name: &str) -> Result<Option<(&'a Self, Image)>> {
        for engine in engines {
            if let Some(image) = engine.image(name).await? {
                return Ok(Some((engine, image)));
            }
        }
        Ok(None)
    }

    /// Inspects an image, if the engine has it.
    pub async fn image(&self, name: &str) -> Result<Option<Image>> {
        let path = format!("/images/{}/json", crate::client::segment(name));
        match self.client.get(&path).query("manifests", "1").json().await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Like [`Self::image`], but an image that lacks the `platform` counts as missing.
    pub async fn image_for(&self, name: &str, platform: Option<Platform>) -> Result<Option<Image>> {
        let image = self.image(name).await?;
        let is_other = |wanted: &Platform| image.iter().any(|image| !image.is_for(wanted));
        let Some(platform) = platform.filter(is_other) else {
            return Ok(image);
        };
        // It may have several platforms. Engines before API 1.49 ignore the parameter.
        let path = format!("/images/{}/json", crate::client::segment(name));
        let call = self
            .client
            .get(&path)
            .query("platform", &platform.to_json());
        let has_platform = match call.json::<Image>().await {
            Err(error) if error.is_not_found() => false,
            variant => variant?.is_for(&platform),
        };
        Ok(image.filter(|_| has_platform))
    }

    /// Pulls an image, and shows the progress.
    pub async fn pull(&self, name: &str, platform: &str) -> Result<()> {
        let call = self
            .client
            .post("/images/create")
            .query("fromImage", name)
            .query("platform", platform);
        let messages = call.registry_auth(credentials(name)?).stream().await?;
        let (mut display, mut layers) = (Display::new(false), BTreeMap::new());
        display.lines(&[format!("{name}: pulling")])?;
        json_lines(messages, |line| {
            let message: Value = decode(line)?;
            if let Some(error) = message["errorDetail"]["message"].as_str() {
                bail!("{error}");
            }
            let detail = |key: &str| message["progressDetail"][key].as_u64();
            if let (Some(current), Some(total)) = (detail("current"), detail("total"))
                && message["status"] == "Downloading"
            {
                layers.insert(message["id"].to_string(), (current, total));
                let (current, total) = layers
                    .values()
                    .fold((0, 0), |sum, layer| (sum.0 + layer.0, sum.1 + layer.1));
                display.lines(&[format!(
                    "{name}: pulling, {} %",
                    current * 10 / total.max(1) * 10
                )])?;
            }
            Ok(())
        })
        .await?;
        Ok(display.finish(&[])?)
    }
}
