//! What `compose pull` has found for the next `up`, which may run on another machine.
//!
//! It is a config of the stack, with a label for each deployed image that has a successor.

use anyhow::Result;
use orch_api_types::Labels;
use serde_json::{Value, json};

use crate::client::{Client, segment};
use crate::commands::stack::objects;
use crate::project::PinnedImage;
use crate::stack::{NAMESPACE, full_name};

/// The successors of a project's deployed images.
#[derive(Debug, Default)]
pub struct Pulled {
    name: String,
    exists: bool,
    /// By the reference of a deployed image: its successor's reference and volumes, as a JSON list.
    labels: Labels,
}

impl Pulled {
    pub async fn read(client: &Client, project: &str) -> Result<Self> {
        let name = full_name(project, "pulled-images");
        let config = objects(client, "/configs", project).await?.remove(&name);
        let exists = config.is_some();
        let labels =
            config.map(|mut config| serde_json::from_value(config["Spec"]["Labels"].take()));
        let mut labels: Labels = labels.transpose()?.unwrap_or_default();
        labels.insert(NAMESPACE.to_owned(), project.to_owned());
        Ok(Self {
            name,
            exists,
            labels,
        })
    }

    /// The image that was pulled while this one was deployed.
    pub fn successor(&self, deployed: &PinnedImage) -> Option<PinnedImage> {
        let (reference, volumes) =
            serde_json::from_str(self.labels.get(&deployed.reference)?).ok()?;
        Some(PinnedImage {
            reference,
            volumes,
            ..PinnedImage::default()
        })
    }

    pub fn note(&mut self, deployed: &PinnedImage, pulled: &PinnedImage) {
        let successor = json!([pulled.reference, pulled.volumes]).to_string();
        self.labels.insert(deployed.reference.clone(), successor);
    }

    /// Stores the successors of the images that are still `deployed`.
    pub async fn save(mut self, client: &Client, deployed: &[PinnedImage]) -> Result<()> {
        self.labels.retain(|key, _| {
            key == NAMESPACE || deployed.iter().any(|image| image.reference == *key)
        });
        if self.exists {
            client
                .delete(&format!("/configs/{}", segment(&self.name)))
                .done()
                .await?;
        }
        if self.labels.len() > 1 {
            let spec: Value = json!({"Name": self.name, "Labels": self.labels, "Data": "Cg=="});
            client.post("/configs/create").body(&spec)?.done().await?;
        }
        Ok(())
    }
}
