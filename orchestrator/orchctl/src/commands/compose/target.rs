//! Finds the project and the services that a command line means.

use anyhow::{Result, ensure};
use orch_project::Names;
use orch_project::selection::Selection;

use super::stored::StoredProject;
use super::tool::{self, Tool};
use crate::args::ProjectFlags;
use crate::client::{Client, environment};
use crate::flags::EnvEntry;

/// A part of a project.
#[derive(Debug, Clone)]
pub struct Target {
    pub project: String,
    pub selection: Selection,
    flags: ProjectFlags,
}

impl Target {
    /// As in Compose, `-p` without `-f` ignores the files in the working directory, and naming a
    /// service enables it whatever its profiles.
    pub fn find(flags: &ProjectFlags, named: &[String], with_orphans: bool) -> Result<Self> {
        let mut selection = Selection {
            files: None,
            named: named.iter().cloned().collect(),
            with_orphans,
        };
        if let Some(project) = name_without_files(flags) {
            return Ok(Self {
                project,
                selection,
                flags: flags.clone(),
            });
        }
        let tool = Tool::find(flags)?;
        let (mut config, mut disabled) = (tool.declared(&[])?, Names::new());
        if with_orphans || named.iter().any(|key| !config.services.contains_key(key)) {
            // Only their names: a service in another profile may lack its `env_file`.
            disabled.extend(tool.all_services()?);
            disabled.retain(|key| !config.services.contains_key(key));
            let enabled = Vec::from_iter(named.iter().filter_map(|key| disabled.take(key)));
            if !enabled.is_empty() {
                let services = tool.declared(&enabled)?.services.into_iter();
                config
                    .services
                    .extend(services.filter(|(key, _)| enabled.contains(key)));
            }
        }
        selection.files.insert(config.declared()).disabled = disabled;
        Ok(Self {
            project: config.name,
            selection,
            flags: flags.clone(),
        })
    }

    /// The project's name. The files are read only if neither `-p` nor the environment has it.
    pub fn project_name(flags: &ProjectFlags) -> Result<String> {
        let given = flags.project_name.clone().filter(|name| !name.is_empty());
        match given.or_else(|| environment("COMPOSE_PROJECT_NAME")) {
            Some(name) => Ok(name),
            None => Ok(Self::find(flags, &[], false)?.project),
        }
    }

    /// See [`Tool::assign`]. A project without files has only the variables of this process.
    pub fn assign(&self, entries: &mut Vec<String>) -> Result<()> {
        if self.selection.files.is_some() {
            return Tool::find(&self.flags)?.assign(&self.project, entries);
        }
        let assigned = entries
            .iter()
            .filter_map(|entry| entry.parse::<EnvEntry>().ok()?.0);
        *entries = assigned.collect();
        Ok(())
    }

    /// Reads the project. Fails if a named service is neither deployed nor in a file.
    pub async fn read(&self, client: &Client) -> Result<StoredProject> {
        let stored = StoredProject::read(client, &self.project).await?;
        self.check_names(|key| stored.record.name_of(key).is_some())?;
        Ok(stored)
    }

    /// The same check for a caller that knows which services are deployed.
    pub fn check_names(&self, is_deployed: impl Fn(&str) -> bool) -> Result<()> {
        for key in self.selection.named.iter().filter(|key| !is_deployed(key)) {
            let is_defined = match &self.selection.files {
                Some(files) => files.services.contains(key),
                None => {
                    tool::first_file(&self.flags).is_some()
                        && Tool::find(&self.flags)?.all_services()?.contains(key)
                }
            };
            ensure!(is_defined, "no such service: {key}");
        }
        Ok(())
    }

    /// Reads the project. Fails if a named service is not deployed.
    pub async fn read_deployed(&self, client: &Client) -> Result<StoredProject> {
        let project = &self.project;
        let stored = StoredProject::read(client, project).await?;
        for key in &self.selection.named {
            ensure!(
                stored.record.name_of(key).is_some(),
                "no such service: {key} is not deployed in project {project}"
            );
        }
        Ok(stored)
    }
}

fn name_without_files(flags: &ProjectFlags) -> Option<String> {
    match flags.project_name.clone().filter(|name| !name.is_empty()) {
        Some(name) if tool::named_files(flags).is_empty() => Some(name),
        None if tool::first_file(flags).is_none() => environment("COMPOSE_PROJECT_NAME"),
        Some(_) | None => None,
    }
}
