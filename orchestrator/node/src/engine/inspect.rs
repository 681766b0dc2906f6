//! Lists and inspects containers.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use bollard::models::{
    ContainerConfig, ContainerInspectResponse, ContainerState as ApiState,
    ContainerStateStatusEnum as Status, EndpointSettings, Health as ApiHealth, HealthStatusEnum,
};
use bollard::query_parameters::{InspectContainerOptions, ListContainersOptionsBuilder};
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::control::AttachmentNames;
use orch_core::tasks::agent::{Container, ContainerState, Exit, Health};

use super::error::found;
use super::stop::stop_signal;
use super::swarm::names_in_swarm;
use super::{CALL_TIMEOUT, Engine, EngineError, labels, makes_packet_rules, task_of};

/// A container that was made for a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskContainer {
    /// The task.
    pub task: TaskId,
    /// Its container.
    pub container: Container,
    /// When that started last, as the engine writes it.
    pub started_at: String,
}

/// An endpoint of any running container, also of one that orchd did not make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedEndpoint {
    /// The engine's id of the endpoint.
    pub id: String,
    /// The engine's id of its network.
    pub network: String,
    /// Its addresses, one of each family at most.
    pub addresses: Vec<IpAddr>,
}

/// The names of a container in its networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedContainer {
    /// Its own name.
    pub name: String,
    /// Its endpoints, each with the container's names in that network.
    pub endpoints: Vec<(UsedEndpoint, AttachmentNames)>,
    /// Whether its processes may make packet rules, and so forward packets.
    pub may_route: bool,
}

impl Engine {
    /// The names of a container; `None` when it is gone.
    pub async fn container_names(&self, id: &str) -> Result<Option<NamedContainer>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspect = docker.inspect_container(id, None::<InspectContainerOptions>);
        let Some(answer) = found(inspect.await.map_err(self.error()))? else {
            return Ok(None);
        };
        let networks = answer.network_settings.iter().flat_map(|s| &s.networks);
        let mut endpoints = networks.flat_map(HashMap::values);
        let is_of_swarm = endpoints.any(|endpoint| names_in_swarm(endpoint).is_some());
        let is_stopping = is_of_swarm && self.is_stopping_for(id, Duration::MAX).await?.is_some();
        Ok(named_container(answer, is_stopping))
    }

    /// The ids of all containers that run now.
    pub async fn running_containers(&self) -> Result<Vec<String>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let options = ListContainersOptionsBuilder::new().build();
        let list = docker.list_containers(Some(options)).await;
        let list = list.map_err(self.error())?;
        Ok(list.into_iter().filter_map(|c| c.id).collect())
    }

    /// The ids of the containers of this node's tasks, running or not. If there are several for one
    /// task, which only another program can cause, this returns the newest.
    pub async fn task_containers(
        &self,
        node: &NodeId,
    ) -> Result<BTreeMap<TaskId, String>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let mine = HashMap::from([("label", vec![format!("{}={node}", labels::NODE_ID)])]);
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&mine)
            .build();
        let list = docker
            .list_containers(Some(options))
            .await
            .map_err(self.error())?;
        let mut found = BTreeMap::new();
        for listed in list {
            let name = listed
                .names
                .iter()
                .flatten()
                .next()
                .map_or("", String::as_str);
            let task = listed
                .labels
                .as_ref()
                .and_then(|labels| task_of(name, labels));
            if let (Some(task), Some(id)) = (task, listed.id) {
                found.entry(task).or_insert(id);
            }
        }
        Ok(found)
    }

    /// Like [`Self::inspect_task_container`], for one whose events were missed: it may have got its
    /// stop signal.
    pub async fn meet_task_container(
        &self,
        id: &str,
    ) -> Result<Option<TaskContainer>, EngineError> {
        let mut found = self.inspect_task_container(id).await?;
        if let Some(TaskContainer { container, .. }) = &mut found
            && matches!(container.state, ContainerState::Running { .. })
            && self.is_stopping_for(id, Duration::MAX).await?.is_some()
        {
            container.ending();
        }
        Ok(found)
    }

    /// A container by id or name; `None` when there is none or it was not made for a task.
    pub async fn inspect_task_container(
        &self,
        id_or_name: &str,
    ) -> Result<Option<TaskContainer>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspect = docker.inspect_container(id_or_name, None::<InspectContainerOptions>);
        Ok(found(inspect.await.map_err(self.error()))?.and_then(task_container))
    }

    /// The file of a container's network namespace; `None` unless it runs.
    pub async fn network_namespace(&self, id: &str) -> Result<Option<PathBuf>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspect = docker.inspect_container(id, None::<InspectContainerOptions>);
        let answer = found(inspect.await.map_err(self.error()))?;
        let file = answer.and_then(|answer| answer.network_settings?.sandbox_key);
        Ok(file.filter(|file| !file.is_empty()).map(PathBuf::from))
    }

    /// All endpoints of all containers that run now.
    pub async fn used_endpoints(&self) -> Result<Vec<UsedEndpoint>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let options = ListContainersOptionsBuilder::new().build();
        let list = docker
            .list_containers(Some(options))
            .await
            .map_err(self.error())?;
        Ok(list
            .into_iter()
            .filter_map(|container| container.network_settings?.networks)
            .flat_map(HashMap::into_values)
            .filter_map(used_endpoint)
            .collect())
    }
}

fn used_endpoint(settings: EndpointSettings) -> Option<UsedEndpoint> {
    let addresses = [settings.ip_address, settings.global_ipv6_address];
    Some(UsedEndpoint {
        id: settings.endpoint_id.filter(|id| !id.is_empty())?,
        network: settings.network_id?,
        addresses: addresses
            .iter()
            .flatten()
            .filter_map(|address| address.parse().ok())
            .collect(),
    })
}

fn named_container(answer: ContainerInspectResponse, is_stopping: bool) -> Option<NamedContainer> {
    /// Digits of an id that Docker shows.
    const SHORT: usize = 12;
    let name = answer.name?.trim_start_matches('/').to_owned();
    let short: String = answer.id?.chars().take(SHORT).collect();
    let config = answer.config.unwrap_or_default();
    let serves = !is_stopping && serves(&container_state(answer.state?, &config));
    // As Docker's own name server has them.
    let own = [name.clone(), short].into_iter().chain(config.hostname);
    let own: Vec<String> = own.collect();
    let networks = answer.network_settings?.networks.unwrap_or_default();
    let endpoints = networks.into_values().filter_map(|settings| {
        let in_swarm = names_in_swarm(&settings);
        let further = match in_swarm {
            Some(_) if !serves => Vec::new(),
            Some("") => Vec::new(),
            Some(names) => names.split(',').map(str::to_owned).collect(),
            None => settings.aliases.clone().unwrap_or_default(),
        };
        let attachment = AttachmentNames {
            names: own.iter().cloned().chain(further).collect(),
            of_swarm: in_swarm.is_some(),
        };
        Some((used_endpoint(settings)?, attachment))
    });
    let host = answer.host_config.unwrap_or_default();
    let added = host.cap_add.unwrap_or_default();
    Some(NamedContainer {
        endpoints: endpoints.collect(),
        name,
        may_route: host.privileged == Some(true)
            || added.iter().any(|name| makes_packet_rules(name)),
    })
}

fn task_container(answer: ContainerInspectResponse) -> Option<TaskContainer> {
    let config = answer.config?;
    let started_at = answer
        .state
        .as_ref()?
        .started_at
        .clone()
        .unwrap_or_default();
    let state = container_state(answer.state?, &config);
    let mut mounts = answer.mounts.iter().flatten();
    // Only volumes have a name.
    let writes_to_volume = mounts.any(|mount| {
        mount.name.as_ref().is_some_and(|name| !name.is_empty()) && mount.rw == Some(true)
    });
    Some(TaskContainer {
        task: task_of(&answer.name.unwrap_or_default(), config.labels.as_ref()?)?,
        started_at,
        container: Container {
            id: answer.id?,
            hostname: config.hostname.unwrap_or_default(),
            writes_to_volume,
            stop_signal: stop_signal(config.stop_signal.as_deref()),
            state,
        },
    })
}

fn container_state(state: ApiState, config: &ContainerConfig) -> ContainerState {
    let running = ContainerState::Running {
        pid: state.pid.unwrap_or(0),
        health: if state.status == Some(Status::PAUSED) {
            Health::Paused
        } else if state.status == Some(Status::STOPPING) {
            Health::Ending
        } else {
            health(&state.health.unwrap_or_default(), config)
        },
    };
    match state.status {
        Some(Status::CREATED) => ContainerState::Created,
        Some(Status::RUNNING | Status::PAUSED | Status::RESTARTING | Status::STOPPING) => running,
        Some(Status::EMPTY) | None if state.running == Some(true) => running,
        Some(
            Status::EXITED | Status::STOPPED | Status::DEAD | Status::REMOVING | Status::EMPTY,
        )
        | None => ContainerState::Ended(Exit {
            code: state.exit_code.unwrap_or(0),
            is_out_of_memory: state.oom_killed.unwrap_or(false),
            is_interrupted: false,
            error: state.error.unwrap_or_default(),
        }),
    }
}

/// Whether a Swarm sends clients to a container.
fn serves(state: &ContainerState) -> bool {
    match state {
        ContainerState::Running { health, .. } => health.serves(),
        ContainerState::Created | ContainerState::Ended(_) => false,
    }
}

fn health(checks: &ApiHealth, config: &ContainerConfig) -> Health {
    /// Failed checks in a row that make a container unhealthy, unless it has its own number.
    const DEFAULT_RETRIES: i64 = 3;
    let retries = config.healthcheck.as_ref().and_then(|check| check.retries);
    let retries = retries.filter(|n| *n > 0).unwrap_or(DEFAULT_RETRIES);
    match checks.status.unwrap_or(HealthStatusEnum::NONE) {
        HealthStatusEnum::EMPTY | HealthStatusEnum::NONE => Health::Unchecked,
        HealthStatusEnum::STARTING => Health::Starting,
        HealthStatusEnum::HEALTHY => Health::Healthy,
        // The engine also shows this from a pause until the next check passes (moby,
        // container/health.go). The checks before the pause decide then.
        HealthStatusEnum::UNHEALTHY if checks.failing_streak.is_some_and(|n| n < retries) => {
            let mut results = checks.log.iter().flatten();
            match results.any(|result| result.exit_code == Some(0)) {
                true => Health::Healthy,
                false => Health::Starting,
            }
        }
        HealthStatusEnum::UNHEALTHY => Health::Unhealthy,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn inspected(state: serde_json::Value) -> Option<TaskContainer> {
        let answer = json!({
            "Id": "c0ffee",
            "Config": { "Labels": { labels::TASK_ID: TaskId::from_random(7).as_str() } },
            "State": state,
        });
        task_container(serde_json::from_value(answer).unwrap())
    }

    fn state_of(state: serde_json::Value) -> ContainerState {
        let seen = inspected(state).unwrap();
        assert_eq!(seen.task, TaskId::from_random(7));
        assert_eq!(seen.container.id, "c0ffee");
        seen.container.state
    }

    #[test]
    fn container_statuses_are_converted_with_their_health() {
        let running = |health| ContainerState::Running { pid: 9, health };
        let created = state_of(json!({"Status": "created", "ExitCode": 128, "Error": "no"}));
        assert_eq!(created, ContainerState::Created);
        let statuses = [
            ("running", Health::Unchecked),
            ("restarting", Health::Unchecked),
            ("paused", Health::Paused),
        ];
        for (status, health) in statuses {
            let state = state_of(json!({"Status": status, "Running": true, "Pid": 9}));
            assert_eq!(state, running(health));
        }
        let cases = [
            ("none", Health::Unchecked),
            ("starting", Health::Starting),
            ("healthy", Health::Healthy),
            ("unhealthy", Health::Unhealthy),
        ];
        for (word, health) in cases {
            let state =
                state_of(json!({"Status": "running", "Pid": 9, "Health": {"Status": word}}));
            assert_eq!(state, running(health));
        }
        for status in ["exited", "dead", "removing"] {
            let state = state_of(json!({"Status": status, "ExitCode": 137, "OOMKilled": true}));
            let ended = ContainerState::Ended(Exit {
                is_out_of_memory: true,
                ..Exit::with_code(137)
            });
            assert_eq!(state, ended);
        }
    }

    #[test]
    fn resumed_container_is_unhealthy_only_if_enough_checks_have_failed() {
        let cases = [
            (0, 0, Health::Healthy),
            (2, 0, Health::Healthy),
            (0, 1, Health::Starting),
            (3, 0, Health::Unhealthy),
        ];
        for (streak, code, health) in cases {
            let log = json!([{"ExitCode": code}]);
            let checks = json!({"Status": "unhealthy", "FailingStreak": streak, "Log": log});
            let state = state_of(json!({"Status": "running", "Pid": 9, "Health": checks}));
            assert_eq!(state, ContainerState::Running { pid: 9, health });
        }
    }

    #[test]
    fn dns_names_of_a_container_are_its_name_short_id_host_name_and_aliases() {
        let answer = json!({
            "Id": "0123456789abcdef",
            "Name": "/tool",
            "Config": {"Hostname": "kafka-1"},
            "HostConfig": {"CapAdd": ["CAP_NET_ADMIN"]},
            "State": {"Status": "running", "Running": true},
            "NetworkSettings": {"Networks": {
                "sandbox": {
                    "EndpointID": "e", "NetworkID": "n", "IPAddress": "10.0.10.5",
                    "Aliases": ["db"],
                },
                "left": {"EndpointID": "", "NetworkID": "m", "Aliases": null},
            }},
        });
        let named = named_container(serde_json::from_value(answer).unwrap(), false).unwrap();
        assert_eq!((named.name.as_str(), named.may_route), ("tool", true));
        let [(endpoint, attachment)] = named.endpoints.as_slice() else {
            panic!("one endpoint, not {:?}", named.endpoints);
        };
        assert_eq!(
            (endpoint.id.as_str(), endpoint.network.as_str()),
            ("e", "n")
        );
        assert_eq!(attachment.names, ["tool", "0123456789ab", "kafka-1", "db"]);
        assert!(!attachment.of_swarm);
    }

    #[test]
    fn swarm_container_has_its_services_dns_names_only_while_healthy_and_not_stopping() {
        let names = |state: serde_json::Value, is_stopping| {
            let answer = json!({
                "Id": "c0ffee", "Name": "/web.1", "State": state,
                "NetworkSettings": {"Networks": {"front": {
                    "EndpointID": "e", "NetworkID": "n", "Aliases": ["other"],
                    "DriverOpts": {"orchd.swarm": "web,tasks.web"},
                }}},
            });
            let named = named_container(serde_json::from_value(answer).unwrap(), is_stopping);
            let (_, attachment) = named.unwrap().endpoints.remove(0);
            assert!(attachment.of_swarm);
            attachment.names
        };
        let all = ["web.1", "c0ffee", "web", "tasks.web"];
        let running = || json!({"Status": "running", "Running": true});
        assert_eq!(names(running(), false), all);
        assert_eq!(names(running(), true), all[..2]);
        let starting = json!({"Status": "running", "Health": {"Status": "starting"}});
        assert_eq!(names(starting, false), all[..2]);
    }

    #[test]
    fn containers_without_a_valid_task_id_are_ignored() {
        let answer = json!({"Id": "x", "Config": {"Labels": {}}, "State": {"Status": "running"}});
        assert_eq!(
            task_container(serde_json::from_value(answer).unwrap()),
            None
        );
        let forged = json!({
            "Id": "x",
            "Config": {"Labels": {labels::TASK_ID: "not an id"}},
            "State": {"Status": "running"},
        });
        assert_eq!(
            task_container(serde_json::from_value(forged).unwrap()),
            None
        );
    }
}
