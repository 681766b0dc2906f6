//! Which services and volumes a command means, by the rules of Docker Compose.

use crate::Names;
use crate::graph::Graph;
use crate::labels::is_of_replica;
use crate::record::{MemberKind, OwnedVolume, Record};
use crate::request::Removal;

/// What a command's Compose files declare, with its profiles applied.
#[derive(Debug, Clone, Default)]
pub struct Declared {
    /// The keys of the enabled services.
    pub services: Names,
    /// The keys of the services whose profiles are not active. They are not orphans.
    pub disabled: Names,
    /// The dependencies of the enabled services.
    pub dependencies: Graph,
    /// The names or templates of their volumes, except external ones.
    pub volumes: Names,
}

/// The part of a project that a command line means.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// `None` if only the project's name is given, which selects all of it.
    pub files: Option<Declared>,
    /// The keys of the services on the command line.
    pub named: Names,
    /// Whether it includes the services that the files do not define.
    pub with_orphans: bool,
}

impl Selection {
    /// Whether it has the service with this key, deployed or not.
    pub fn includes(&self, key: &str) -> bool {
        let is_orphan =
            |files: &Declared| !files.services.contains(key) && !files.disabled.contains(key);
        match &self.files {
            Some(files) if self.with_orphans && is_orphan(files) => true,
            _ if !self.named.is_empty() => self.named.contains(key),
            Some(files) => files.services.contains(key),
            None => true,
        }
    }

    /// The dependencies in its files.
    pub fn dependencies(&self) -> Graph {
        let files = self.files.as_ref();
        files
            .map(|files| files.dependencies.clone())
            .unwrap_or_default()
    }

    /// Its deployed services, without those of `run`.
    pub fn services(&self, record: &Record) -> Names {
        let mut services = self.with_one_offs(record);
        services.retain(|name| !record.services[name].is_one_off());
        services
    }

    /// The same with the jobs of `run`, which belong to their service unless services are named.
    pub fn with_one_offs(&self, record: &Record) -> Names {
        let selected = record
            .services
            .iter()
            .filter(|(_, member)| match &member.kind {
                MemberKind::OneOff { service: key } if self.named.is_empty() => {
                    key.as_ref().is_none_or(|key| self.includes(key))
                }
                MemberKind::OneOff { .. } => self.named.contains(&member.key),
                MemberKind::Regular | MemberKind::Scheduled => self.includes(&member.key),
            });
        selected.map(|(name, _)| name.clone()).collect()
    }

    /// The services of `start`: its own, and all that those depend on.
    pub fn with_dependencies(&self, record: &Record) -> Names {
        let graph = self.declared_graph(record);
        let mut services = self.services(record);
        for name in services.clone() {
            services.extend(graph.dependencies(&name).into_iter().map(str::to_owned));
        }
        services.retain(|name| record.services.contains_key(name));
        services
    }

    /// The services of `restart`: its own, and all that depend on those with `restart: true`.
    pub fn with_restarting_dependents(&self, record: &Record) -> Names {
        let mut graph = match &self.files {
            Some(files) => files.dependencies.clone(),
            None => record.declared_graph(),
        };
        for dependencies in graph.0.values_mut() {
            dependencies.retain(|_, dependency| dependency.restart);
        }
        let mut services = self.services(record);
        for name in services.clone() {
            services.extend(graph.dependents(&name).into_iter().map(str::to_owned));
        }
        services.retain(|name| record.services.contains_key(name));
        services
    }

    /// What `down` removes, without `--volumes` and `--rmi`.
    pub fn removal(&self, record: &Record) -> Removal {
        let mut removal = Removal {
            services: self.with_one_offs(record),
            ..Removal::default()
        };
        if self.named.is_empty() {
            removal.secrets.clone_from(&record.secrets);
            removal.configs.clone_from(&record.configs);
            removal.networks.clone_from(&record.networks);
        }
        removal
    }

    /// The volumes of `down --volumes`. Directories are never among them.
    pub fn volumes(&self, record: &Record) -> Names {
        let is_declared = |name: &str, declared: &String| {
            self.files.as_ref().is_none_or(|files| {
                files.volumes.contains(declared)
                    || files
                        .volumes
                        .iter()
                        .any(|template| is_of_replica(name, template))
            })
        };
        let selected = record.volumes.iter().filter(|(name, volume)| match volume {
            OwnedVolume::Anonymous(key) => self.includes(key),
            OwnedVolume::Named(declared) => self.named.is_empty() && is_declared(name, declared),
            OwnedVolume::Directory(_) | OwnedVolume::External => false,
        });
        let mut volumes = Names::from_iter(selected.map(|(name, _)| name.clone()));
        if let Some(files) = &self.files
            && self.named.is_empty()
        {
            // A restored volume is the project's as soon as its files name it.
            volumes.extend(
                files
                    .volumes
                    .iter()
                    .filter(|name| !name.contains("{{"))
                    .cloned(),
            );
        }
        volumes
    }

    fn declared_graph(&self, record: &Record) -> Graph {
        let mut graph = record.declared_graph();
        graph.0.extend(self.dependencies().0);
        graph
    }
}
