//! The commands of Docker Compose that need an engine.

use std::io;

use anyhow::{Context as _, Result, ensure};
use orch_content::image::Platform;

use super::Tool;
use crate::client::Endpoint;

impl Tool {
    /// Builds the images of services with the engine at `endpoint`, by default for `platform`.
    pub fn build(
        &self,
        endpoint: &Endpoint,
        platform: Option<&Platform>,
        flags: &[String],
        services: &[&String],
    ) -> Result<()> {
        let is_built = self.run("build", endpoint, platform, flags, services)?;
        ensure!(is_built, "the build failed; nothing was deployed");
        Ok(())
    }

    /// Pushes the images of services from the engine at `endpoint` to their registries.
    pub fn push(&self, endpoint: &Endpoint, flags: &[String], services: &[&String]) -> Result<()> {
        let is_pushed = self.run("push", endpoint, None, flags, services)?;
        ensure!(is_pushed, "not all images were pushed to their registries");
        Ok(())
    }

    /// Returns whether the command has succeeded.
    fn run(
        &self,
        verb: &str,
        endpoint: &Endpoint,
        platform: Option<&Platform>,
        flags: &[String],
        services: &[&String],
    ) -> Result<bool> {
        let mut command = self.command();
        for variable in [
            "DOCKER_CONTEXT",
            "DOCKER_HOST",
            "DOCKER_TLS",
            "DOCKER_TLS_VERIFY",
            "DOCKER_CERT_PATH",
        ] {
            command.env_remove(variable);
        }
        if let Some(platform) = platform {
            command.env("DOCKER_DEFAULT_PLATFORM", platform.to_string());
        }
        let certificates = tempfile::tempdir()?;
        match &endpoint.context {
            Some(context) => command.env("DOCKER_CONTEXT", context),
            None => command.env("DOCKER_HOST", endpoint.host.to_string()),
        };
        if let (Some(tls), None) = (&endpoint.tls, &endpoint.context) {
            let identity = tls
                .identity
                .iter()
                .flat_map(|(cert, key)| [("cert.pem", cert), ("key.pem", key)]);
            for (name, file) in tls.ca.iter().map(|ca| ("ca.pem", ca)).chain(identity) {
                std::os::unix::fs::symlink(
                    std::path::absolute(file)?,
                    certificates.path().join(name),
                )?;
            }
            command.env("DOCKER_CERT_PATH", certificates.path());
            command.env(
                if tls.ca.is_some() {
                    "DOCKER_TLS_VERIFY"
                } else {
                    "DOCKER_TLS"
                },
                "1",
            );
        }
        command.arg(verb).args(flags).arg("--").args(services);
        let status = command.stdout(io::stderr()).status();
        Ok(status.context("cannot run Docker Compose")?.success())
    }
}
