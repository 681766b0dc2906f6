//! Hands a stopped container to another task. Its labels cannot change, so its name says which
//! task has it.

use std::collections::{BTreeSet, HashMap};

use bollard::models::{
    ContainerInspectResponse, ContainerStateStatusEnum as Status, HostConfig,
    NetworkDisconnectRequest,
};
use bollard::query_parameters::{InspectContainerOptions, RenameContainerOptionsBuilder};
use orch_core::base::ids::TaskId;
use orch_core::objects::Task;

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError, NewContainer, labels};

/// The task that has the container with this name and these labels.
pub fn task_of(name: &str, labels: &HashMap<String, String>) -> Option<TaskId> {
    let first = TaskId::parse(labels.get(labels::TASK_ID)?).ok()?;
    let heir = || {
        let (slot, _) = labels.get(labels::TASK_NAME)?.rsplit_once('.')?;
        let id = name.trim_start_matches('/').strip_prefix(slot)?;
        TaskId::parse(id.strip_prefix('.')?).ok()
    };
    Some(heir().unwrap_or(first))
}

impl Engine {
    pub(super) async fn inspect(
        &self,
        id: &str,
    ) -> Result<Option<ContainerInspectResponse>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspect = docker.inspect_container(id, None::<InspectContainerOptions>);
        found(inspect.await.map_err(self.error()))
    }

    /// When a container started last, if it has stopped and can serve `task` in place of `new`.
    pub async fn last_start_if_fitting(
        &self,
        id: &str,
        task: &Task,
        new: &NewContainer,
    ) -> Result<Option<String>, EngineError> {
        let Some(old) = self.inspect(id).await?.filter(|old| fits(old, task, new)) else {
            return Ok(None);
        };
        let modes = |config: &Option<HostConfig>| {
            let config = config.clone().unwrap_or_default();
            [config.network_mode, config.pid_mode, config.ipc_mode]
        };
        for (had, wanted) in modes(&old.host_config)
            .into_iter()
            .zip(modes(&new.body.host_config))
        {
            // The engine has replaced an owner's name by the ID of its container.
            if let Some(owner) = wanted
                .as_deref()
                .and_then(|it| it.strip_prefix("container:"))
            {
                let owner = self.inspect(owner).await?.and_then(|owner| owner.id);
                if had != owner.map(|id| format!("container:{id}")) {
                    return Ok(None);
                }
            }
        }
        Ok(old.state.and_then(|state| state.started_at))
    }

    /// Gives a stopped container the addresses and the name of `new`.
    pub async fn hand_over(&self, id: &str, new: NewContainer) -> Result<(), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let first = new
            .body
            .networking_config
            .and_then(|it| it.endpoints_config);
        let networks = Vec::from_iter(first.into_iter().flatten());
        if !networks.is_empty() {
            let settings = self.inspect(id).await?.and_then(|old| old.network_settings);
            let former = settings.and_then(|it| it.networks).unwrap_or_default();
            for network in former.keys() {
                let request = NetworkDisconnectRequest {
                    container: id.to_owned(),
                    force: Some(true),
                };
                let disconnected = docker.disconnect_network(network, request).await;
                found(disconnected.map_err(self.error()))?;
            }
            // The others follow at its start.
            self.connect_container(id, networks).await?;
        }
        let options = RenameContainerOptionsBuilder::new().name(&new.name).build();
        let renamed = docker.rename_container(id, options).await;
        renamed.map_err(self.error())
    }

    /// Removes a container, unless another task has it. Removing it by name leaves no race.
    pub async fn remove_container_of(&self, id: &str, task: &TaskId) -> Result<(), EngineError> {
        let Some(seen) = self.inspect(id).await? else {
            return Ok(());
        };
        let name = seen.name.as_deref().unwrap_or(id).trim_start_matches('/');
        let labels = seen.config.and_then(|config| config.labels);
        if task_of(name, &labels.unwrap_or_default()).as_ref() != Some(task) {
            return Ok(());
        }
        self.remove_container(name).await
    }
}

/// Whether a container has all of `new` that can differ between two tasks of one spec, such as the
/// results of templates. Its addresses can change.
fn fits(old: &ContainerInspectResponse, task: &Task, new: &NewContainer) -> bool {
    let (Some(config), Some(had), Some(wanted)) =
        (&old.config, &old.host_config, &new.body.host_config)
    else {
        return false;
    };
    let status = old.state.as_ref().and_then(|state| state.status);
    let variables = BTreeSet::from_iter(config.env.iter().flatten());
    let own_names = &task.spec.container.options().own_names;
    let hosts = |config: &HostConfig| {
        let is_own = |entry: &str| {
            own_names
                .iter()
                .any(|name| entry.split(':').next() == Some(name))
        };
        let entries = config.extra_hosts.iter().flatten();
        BTreeSet::from_iter(entries.filter(|entry| !is_own(entry)).cloned())
    };
    let mounts = |config: &HostConfig| {
        let mounts = config.mounts.iter().flatten();
        let sources = mounts.filter_map(|mount| mount.source.as_ref());
        BTreeSet::from_iter(sources.chain(config.binds.iter().flatten()).cloned())
    };
    let is_sidecar = task.spec.namespaces().network.is_some();
    matches!(status, Some(Status::EXITED | Status::CREATED))
        && new.body.env.iter().flatten().all(|it| variables.contains(it))
        && (new.body.hostname.is_none() || new.body.hostname == config.hostname)
        && (is_sidecar || had.network_mode == wanted.network_mode)
        && hosts(had) == hosts(wanted)
        && mounts(had) == mounts(wanted)
        // Nothing would end the probation that it was created for.
        && (task.probation_score().is_some()
            || had.oom_score_adj.unwrap_or(0) == wanted.oom_score_adj.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_belongs_to_the_task_in_its_name_only_within_its_slot() {
        let [first, heir] = [1, 2].map(TaskId::from_random);
        let labels = HashMap::from([
            (labels::TASK_ID.to_owned(), first.to_string()),
            (labels::TASK_NAME.to_owned(), format!("web.1.{first}")),
        ]);
        for (name, task) in [
            (format!("/web.1.{first}"), &first),
            (format!("/web.1.{heir}"), &heir),
            (format!("web.1.{heir}"), &heir),
            (format!("/web.12.{heir}"), &first),
            ("/renamed".to_owned(), &first),
        ] {
            assert_eq!(task_of(&name, &labels).as_ref(), Some(task), "{name}");
        }
    }
}
