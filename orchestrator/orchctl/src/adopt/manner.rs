//! How each service moves from one cluster to the other.

use orch_api_types::{Mount, ServiceSpec};
use serde_json::Value;

use super::cronjob::is_scheduled;
use super::{Cluster, id, named, spec_of};

/// How a service moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Manner {
    /// New tasks run before the old ones stop.
    Overlap,
    /// The old tasks stop before new ones start, for this reason.
    StopFirst(String),
    /// The service cannot move, for this reason.
    Stays(String),
}

/// Label of an object that stands for one of the other cluster, with the id of that.
pub(super) const REPLACES: &str = "com.orchd.adopt.replaces";

/// Whether `new` stands for `old`.
pub fn replaces(new: &Value, old: &Value) -> bool {
    new["Spec"]["Labels"][REPLACES] == id(old)
}

/// Whether a service was created to replace one of the other cluster.
pub(super) fn is_successor(service: &Value) -> bool {
    service["Spec"]["Labels"][REPLACES].is_string()
}

/// How a service moves from `from` to `to`.
pub fn manner(service: &str, from: &Cluster, to: &Cluster) -> Manner {
    let Some(object) = named(&from.services, service) else {
        return Manner::Stays("it is not there".to_owned());
    };
    let successor = named(&to.services, service);
    if successor.is_some_and(|other| !replaces(other, object)) {
        return Manner::Stays("another service has that name there".to_owned());
    }
    let spec = match spec_of(object) {
        Ok(spec) => spec,
        Err(error) => {
            return Manner::Stays(format!("its specification is not understood: {error}"));
        }
    };
    if let Some(why) = obstacle(&spec, from, to) {
        return Manner::Stays(why);
    }
    // While it moves, it may have been stopped.
    let replicas = spec.mode.replicated.as_ref();
    let wants_tasks = replicas.is_some_and(|mode| mode.replicas != Some(0));
    let runs = !from.hosts_of(id(object)).is_empty();
    if is_scheduled(&spec) && runs {
        return Manner::Stays("a scheduled run is in progress: wait for it to finish".to_owned());
    }
    if successor.is_none() && wants_tasks && !runs && !is_scheduled(&spec) {
        let why = "none of its tasks is running on a reachable node: see `service ps`";
        return Manner::Stays(why.to_owned());
    }
    match alone(&spec) {
        Some(why) => Manner::StopFirst(why),
        None => Manner::Overlap,
    }
}

/// Why the other cluster cannot take over a service, if it cannot.
fn obstacle(spec: &ServiceSpec, from: &Cluster, to: &Cluster) -> Option<String> {
    let task = &spec.task_template;
    if spec.mode.is_job() {
        return Some("it is a job: rerun it there if needed".to_owned());
    }
    if !matches!(task.runtime.as_str(), "" | "container") {
        return Some("it installs a plugin: use `docker plugin install` on each host".to_owned());
    }
    let foreign = |mount: &&Mount| matches!(mount.kind.as_str(), "cluster" | "npipe" | "image");
    if let Some(mount) = task.container_spec.mounts.iter().find(foreign) {
        return Some(format!("it mounts a {} at {}", mount.kind, mount.target));
    }
    for network in task.networks.iter().chain(&spec.networks) {
        let known = from.networks.iter().find(|n| id(n) == network.target);
        let name = known
            .and_then(crate::client::name)
            .unwrap_or(&network.target);
        if name != "host" && named(&to.networks, name).is_none() {
            return Some(format!("there is no network {name} there"));
        }
    }
    for secret in &task.container_spec.secrets {
        let name = &secret.secret_name;
        if named(&to.secrets, name).is_none() {
            return Some(format!("there is no secret {name} there"));
        }
    }
    for config in &task.container_spec.configs {
        let name = &config.config_name;
        let data =
            |known: &[Value]| named(known, name).map(|config| config["Spec"]["Data"].clone());
        if data(&to.configs).is_some_and(|existing| Some(existing) != data(&from.configs)) {
            return Some(format!("the config {name} has different data there"));
        }
    }
    let ports = &spec.endpoint_spec.ports;
    for other in &to.services {
        let Ok(other) = spec_of(other) else { continue };
        let taken = other.endpoint_spec.ports.iter().find(|used| {
            let same = |port: &&orch_api_types::Port| {
                port.published_port != 0
                    && (port.published_port, &port.protocol)
                        == (used.published_port, &used.protocol)
            };
            other.name != spec.name && ports.iter().any(|port| same(&port))
        });
        if let Some(port) = taken {
            let port = port.published_port;
            return Some(format!("{} publishes port {port} there", other.name));
        }
    }
    None
}

/// Why an old and a new task of a service cannot run at the same time, if they cannot.
pub(super) fn alone(spec: &ServiceSpec) -> Option<String> {
    if is_scheduled(spec) {
        return Some("it runs on a schedule".to_owned());
    }
    let mut mounts = spec.task_template.container_spec.mounts.iter();
    let written =
        |mount: &&Mount| !mount.read_only && matches!(mount.kind.as_str(), "bind" | "volume");
    if let Some(mount) = mounts.find(|mount| written(mount) && !mount.source.is_empty()) {
        return Some(format!("it writes to {}", mount.source));
    }
    let mut ports = spec.endpoint_spec.ports.iter();
    let port = ports.find(|port| port.publish_mode == "host")?;
    Some(format!("it uses host port {}", port.published_port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::from_value;

    /// A cluster that runs the service `s1`.
    fn cluster(services: Vec<Value>) -> Cluster {
        let node = json!({"ID": "n", "Status": {"State": "ready"}});
        let task = json!({"ServiceID": "s1", "NodeID": "n", "Status": {"State": "running"}});
        Cluster {
            nodes: vec![from_value(node).unwrap()],
            tasks: vec![from_value(task).unwrap()],
            services,
            networks: vec![json!({"Id": "n1", "Name": "front"})],
            ..Cluster::default()
        }
    }

    fn web(container: Value, ports: Value) -> Value {
        json!({"ID": "s1", "Spec": {
            "Name": "web", "Mode": {"Replicated": {"Replicas": 1}},
            "TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": "n1"}]},
            "EndpointSpec": {"Ports": ports},
        }})
    }

    #[test]
    fn adopted_service_with_a_writable_volume_or_host_port_stops_before_it_moves() {
        let volume = |read_only| json!({"Mounts": [{"Type": "volume", "Source": "data", "ReadOnly": read_only}]});
        let ports = |mode| json!([{"TargetPort": 80, "PublishedPort": 80, "PublishMode": mode}]);
        let there = cluster(Vec::new());
        for (container, ports, expected) in [
            (json!({}), ports("ingress"), Manner::Overlap),
            (volume(true), ports("ingress"), Manner::Overlap),
            (
                volume(false),
                ports("ingress"),
                Manner::StopFirst("it writes to data".to_owned()),
            ),
            (
                json!({}),
                ports("host"),
                Manner::StopFirst("it uses host port 80".to_owned()),
            ),
        ] {
            let swarm = cluster(vec![web(container, ports)]);
            assert_eq!(manner("web", &swarm, &there), expected);
        }
    }

    #[test]
    fn service_is_not_adopted_if_its_port_is_taken_or_its_network_is_missing() {
        let ports = json!([{"TargetPort": 80, "PublishedPort": 80, "Protocol": "tcp"}]);
        let swarm = cluster(vec![web(json!({}), ports)]);
        let other = json!({"Spec": {"Name": "shop", "EndpointSpec": {
            "Ports": [{"TargetPort": 1, "PublishedPort": 80, "Protocol": "tcp"}]}}});
        let why = |manner| match manner {
            Manner::Stays(why) => why,
            other @ (Manner::Overlap | Manner::StopFirst(_)) => panic!("{other:?}"),
        };
        let there = cluster(vec![other]);
        assert_eq!(
            why(manner("web", &swarm, &there)),
            "shop publishes port 80 there"
        );
        assert_eq!(
            why(manner("web", &swarm, &Cluster::default())),
            "there is no network front there"
        );
    }

    #[test]
    fn service_without_running_tasks_is_not_adopted() {
        let mut swarm = cluster(vec![web(json!({}), json!([]))]);
        let there = cluster(Vec::new());
        assert_eq!(manner("web", &swarm, &there), Manner::Overlap);
        swarm.nodes[0].status.state = "down".to_owned();
        let Manner::Stays(why) = manner("web", &swarm, &there) else {
            panic!("it moves");
        };
        assert!(why.contains("none of its tasks is running"), "{why}");
    }

    #[test]
    fn adoption_continues_with_a_service_of_the_same_name_only_if_its_label_names_the_old_one() {
        let old = web(json!({}), json!([]));
        let swarm = cluster(vec![old.clone()]);
        let mut same_name = old.clone();
        let there = cluster(vec![same_name.clone()]);
        let taken = Manner::Stays("another service has that name there".to_owned());
        assert_eq!(manner("web", &swarm, &there), taken);
        same_name["Spec"]["Labels"] = json!({REPLACES: "s1"});
        assert_eq!(
            manner("web", &swarm, &cluster(vec![same_name])),
            Manner::Overlap
        );
    }

    #[test]
    fn config_of_the_same_name_with_other_data_prevents_the_adoption_of_a_service() {
        let with = |data| Cluster {
            configs: vec![json!({"ID": "c1", "Spec": {"Name": "site", "Data": data}})],
            ..cluster(vec![web(
                json!({"Configs": [{"ConfigID": "c1", "ConfigName": "site"}]}),
                json!([]),
            )])
        };
        let there = |data| Cluster {
            services: Vec::new(),
            ..with(data)
        };
        assert_eq!(
            manner("web", &with("YQ=="), &there("YQ==")),
            Manner::Overlap
        );
        let differs = Manner::Stays("the config site has different data there".to_owned());
        assert_eq!(manner("web", &with("YQ=="), &there("Yg==")), differs);
    }
}
