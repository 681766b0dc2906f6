//! Builds a project's images for the platform of the nodes.

use anyhow::{Context as _, Result};
use orch_content::image::Platform;

use super::{Build, Images, Tool, platform_of};
use crate::output;
use crate::project::Service;

impl Images<'_> {
    /// The platform that a service's build must have. `None` is the engine's own.
    pub(super) fn built_for(&self, service: &Service) -> Option<Platform> {
        if service.platform.is_empty() {
            self.build_platform.clone()
        } else {
            platform_of(service)
        }
    }

    /// Pushes images from the engine that builds to their registries.
    pub fn publish(&self, tool: &Tool, flags: &[String], services: &[&String]) -> Result<()> {
        let engine = self.engines.first().context(
            "pushing needs a Docker Engine on this machine: only operators use a manager's",
        )?;
        tool.push(&engine.endpoint, flags, services)
    }

    pub(super) fn build(&self, tool: &Tool, services: &[&String]) -> Result<()> {
        if self.wishes.dry_run || services.is_empty() {
            return Ok(services
                .iter()
                .try_for_each(|name| output::line(&format!("Would build {name}")))?);
        }
        let engine = self.engines.first().context(
            "building needs a Docker Engine on this machine: only operators build on a manager",
        )?;
        let flags = match self.wishes.build {
            Build::All(flags) => flags,
            Build::Missing | Build::Nothing => &[],
        };
        let platform = self.build_platform.as_ref();
        let target = platform.map(|platform| format!(", by default for the nodes' {platform}"));
        output::diagnostic(&format!(
            "Building with {engine}{}",
            target.unwrap_or_default()
        ));
        let built = tool.build(&engine.endpoint, platform, flags, services);
        if built.is_err()
            && let (Some(own), Some(platform)) = (&engine.platform, platform)
            && !platform.matches(&own.to_string())
        {
            output::diagnostic(&format!(
                "Your engine is {own}, so RUN steps for {platform} need QEMU's emulation. Without \
                 it, operators can build on the manager: set ORCH_BUILD_ENGINE=manager"
            ));
        }
        built
    }
}
