//! Lets `up` deploy an older image that `build` or `pull` has just produced.
//!
//! An engine's image that is older than the deployed one is usually left over, and `up` refuses it.
//! But a revert of the sources gives the same image again, from the build cache. Only the command
//! that has produced it can tell the two apart, so it notes that in the project's record.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use orch_project::images::NextImages;

use super::{Images, deployed};
use crate::client::segment;
use crate::model;
use crate::project::{Project, Service};

impl Images<'_> {
    /// Pulls the image of a service that can be built too, into the engine where `up` looks for it.
    pub async fn pull_instead_of_build(&mut self, service: &Service) -> Result<()> {
        let engine = self.engines.first().context(
            "an image that can be built needs a Docker Engine on this machine: add \
             --ignore-buildable",
        )?;
        let platform = self.built_for(service).map(|platform| platform.to_string());
        let platform = platform.unwrap_or_else(|| service.platform.clone());
        engine.pull(&service.image, &platform).await?;
        self.built.insert(service.image.clone());
        Ok(())
    }

    /// Stores the images that this command has `found`, and which of those that it has built may
    /// replace a newer one of the `running` services.
    pub async fn note_successors(
        &self,
        project: &Project,
        running: &BTreeMap<String, model::Service>,
        mut found: NextImages,
    ) -> Result<()> {
        for (name, service) in &project.services {
            let current = running
                .get(name)
                .and_then(|old| deployed(&old.spec, &service.image));
            if let Some(current) = current
                && self.built.contains(&service.image)
                && let Some(local) = self.local(service).await?
                && self.is_outdated(&local, &current)
            {
                found.reverts.insert(current.reference, local.content_id());
            }
        }
        if found != NextImages::default() {
            let path = format!("/stacks/{}/next-images", segment(&project.name));
            self.client.post_orch(&path).body(&found)?.done().await?;
        }
        Ok(())
    }
}
