//! The manager that a command talks to, and what several commands ask it.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use orch_api_types::orch::{Artifact, CopyState};

use super::target::Target;
use crate::client::{self, Client};
use crate::commands::stack::objects::objects;
use crate::model::Service;
use crate::project::SERVICE;
use crate::stack::full_name;

/// The manager that a command talks to.
pub struct Cluster {
    pub client: Client,
}

impl Cluster {
    /// The deployed services of a project, by their names in it.
    pub async fn services(&self, project: &str) -> Result<BTreeMap<String, Service>> {
        let (prefix, mut services) = (full_name(project, ""), BTreeMap::new());
        for (name, service) in objects(&self.client, "/services", project).await? {
            let service: Service = client::from_value(service)?;
            let key = name.strip_prefix(&prefix).unwrap_or(&name).to_owned();
            services.insert(
                service.spec.labels.get(SERVICE).cloned().unwrap_or(key),
                service,
            );
        }
        Ok(services)
    }

    /// Those with these names; all, if none is named.
    pub async fn named(
        &self,
        project: &str,
        names: &[String],
    ) -> Result<BTreeMap<String, Service>> {
        let mut services = self.services(project).await?;
        for name in names {
            ensure!(
                services.contains_key(name),
                "no such service: {name} is not deployed in project {project}"
            );
        }
        services.retain(|name, _| names.is_empty() || names.contains(name));
        Ok(services)
    }

    /// Those that a command only shows. That includes orphans, and needs no right to the record.
    pub async fn shown(&self, target: &Target) -> Result<BTreeMap<String, Service>> {
        let (mut services, named) = (
            self.services(&target.project).await?,
            &target.selection.named,
        );
        target.check_names(|key| services.contains_key(key))?;
        services.retain(|key, _| named.is_empty() || named.contains(key));
        Ok(services)
    }
}

/// Whether a node that is up has a complete copy.
pub fn is_available(artifact: &Artifact) -> bool {
    artifact
        .copies
        .iter()
        .any(|copy| copy.state == CopyState::Stored)
}
