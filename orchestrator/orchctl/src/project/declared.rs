//! The part of a project's files that selects and orders services.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use orch_project::Names;
use orch_project::graph::{Condition, Dependencies, Dependency, Graph};
use orch_project::selection::Declared;
use serde::Deserialize;

use super::{Project, cluster_name};

/// That part of the output of `docker compose config --format json`.
#[derive(Debug, Deserialize)]
pub struct Config {
    /// The project's name.
    pub name: String,
    /// The enabled services.
    #[serde(default)]
    pub services: BTreeMap<String, ServiceConfig>,
    #[serde(default)]
    volumes: BTreeMap<String, VolumeConfig>,
}

/// A service in a [`Config`].
#[derive(Debug, Deserialize)]
pub struct ServiceConfig {
    depends_on: Option<BTreeMap<String, DependsOn>>,
}

#[derive(Debug, Deserialize)]
struct DependsOn {
    condition: Option<String>,
    restart: Option<bool>,
    required: Option<bool>,
}

#[derive(Debug, Deserialize)]
struct VolumeConfig {
    name: String,
    #[serde(default)]
    external: bool,
}

impl Config {
    /// The names of the volumes that it does not own.
    pub fn external_volumes(&self) -> Names {
        self.volumes
            .values()
            .filter(|volume| volume.external)
            .map(|volume| volume.name.clone())
            .collect()
    }

    /// What it declares. It does not know the disabled services.
    pub fn declared(&self) -> Declared {
        let services = self.services.iter();
        let dependencies = services.map(|(key, service)| {
            (
                cluster_name(&self.name, key),
                service.dependencies(&self.name),
            )
        });
        let own = self.volumes.values().filter(|volume| !volume.external);
        Declared {
            services: self.services.keys().cloned().collect(),
            dependencies: Graph(dependencies.collect()),
            volumes: own.map(|volume| volume.name.clone()).collect(),
            ..Declared::default()
        }
    }
}

impl ServiceConfig {
    fn dependencies(&self, project: &str) -> Dependencies {
        let read = |entry: &DependsOn| Dependency {
            condition: match entry.condition.as_deref() {
                Some("service_healthy") => Condition::Healthy,
                Some("service_completed_successfully") => Condition::Completed,
                Some(_) | None => Condition::Started,
            },
            restart: entry.restart.unwrap_or(false),
            required: entry.required.unwrap_or(true),
        };
        let entries = self.depends_on.iter().flatten();
        entries
            .map(|(key, entry)| (cluster_name(project, key), read(entry)))
            .collect()
    }
}

impl Project {
    /// Whether a service is a job, also for a command that selects none of its dependents.
    pub(super) fn is_awaited_to_complete(&self, name: &str) -> bool {
        self.services.values().any(|other| {
            other.keys["depends_on"][name]["condition"] == "service_completed_successfully"
        })
    }

    /// The dependencies of all its enabled services.
    pub fn graph(&self) -> Result<Graph> {
        let mut graph = Graph::default();
        for (key, service) in &self.services {
            let config = ServiceConfig::deserialize(&service.keys)
                .with_context(|| format!("cannot read services.{key}.depends_on"))?;
            graph
                .0
                .insert(self.cluster_name(key), config.dependencies(&self.name));
        }
        Ok(graph)
    }
}
