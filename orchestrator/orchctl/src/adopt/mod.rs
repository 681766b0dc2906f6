//! Taking over a running Swarm: what has to be done with each of its objects. Pure: both clusters
//! are read by the caller, through the same API.

mod cronjob;
mod manner;
mod plan;
mod secrets;
mod spec;

use std::time::Duration;

use jiff::Timestamp;
use orch_api_types::ServiceSpec;
use serde_json::Value;

use crate::client::{from_value, name};
use crate::model::{ENCRYPTED_OPTION, Network, Node, Task};
use crate::view::encrypt_command;

pub use cronjob::stranded;
use manner::REPLACES;
pub use manner::{Manner, manner, replaces};
pub use plan::plan;
pub use secrets::{advice, doubtful};
pub use spec::{copy_of, halt, halt_in_place, helper, resume, successor};

/// The objects of a cluster.
#[derive(Debug, Default)]
pub struct Cluster {
    /// Its hosts.
    pub nodes: Vec<Node>,
    /// Its tasks, those that have ended too.
    pub tasks: Vec<Task>,
    /// Services as the API's complete JSON, like the objects below.
    pub services: Vec<Value>,
    /// Networks, without those of single hosts.
    pub networks: Vec<Value>,
    /// Secrets, without their content.
    pub secrets: Vec<Value>,
    /// Configs.
    pub configs: Vec<Value>,
}

/// The object with this name in a list.
pub fn named<'a>(list: &'a [Value], wanted: &str) -> Option<&'a Value> {
    list.iter().find(|object| name(object) == Some(wanted))
}

/// The id of an object, which is `ID` or `Id` depending on its kind.
pub fn id(object: &Value) -> &str {
    let id = object["ID"].as_str().or(object["Id"].as_str());
    id.unwrap_or_default()
}

/// The specification of a service.
pub fn spec_of(service: &Value) -> Result<ServiceSpec, serde_json::Error> {
    from_value(service["Spec"].clone())
}

/// Whether every cluster has its own network with this name.
pub fn is_own(network: &Value) -> bool {
    network["Ingress"] == true || network["Name"] == "host"
}

/// The label that an object of orchd has if it stands for this one of the Swarm.
pub fn label(object: &Value) -> String {
    format!("{REPLACES}={}", id(object))
}

/// Whether a network of the Swarm is encrypted. Docker encrypts with any value of the option.
fn is_encrypted_in_swarm(network: &Value) -> bool {
    network["Options"].get(ENCRYPTED_OPTION).is_some()
}

/// What to do if a network of the Swarm is encrypted, and orchd has a plain one in its place: one
/// with the same name, or its own ingress network. `None` otherwise.
pub fn missing_encryption(network: &Value, orchd: &Cluster) -> Option<String> {
    let there = match network["Ingress"] == true {
        true => orchd.networks.iter().find(|other| other["Ingress"] == true),
        false => named(&orchd.networks, name(network)?),
    };
    let there: Network = from_value(there?.clone()).ok()?;
    (is_encrypted_in_swarm(network) && there.is_plain()).then(|| {
        let command = encrypt_command(&there.name);
        format!("is encrypted in the Swarm, but not in orchd: run `{command}`")
    })
}

/// Why a secret or config of the Swarm is not copied, and what to do. `None` if it is.
pub fn why_not_copied(object: &Value) -> Option<String> {
    let (label, name) = (label(object), name(object).unwrap_or_default());
    // The API shows the templates of configs.
    let spec = &object["Spec"];
    let is_secret_template = spec["Templating"]["Name"].is_string() && spec["Data"].is_null();
    is_secret_template.then(|| {
        format!(
            "is a template, whose source cannot be read. Create it from the original file: \
             `orchctl secret create --template-driver golang --label {label} {name} FILE`"
        )
    })
}

/// Whether a network of orchd is a copy of one of the Swarm's.
pub fn is_copy(network: &Value) -> bool {
    network["Labels"][REPLACES].is_string()
}

/// How many of these tasks run on a network. Takes the JSON of either cluster. A container of the
/// Swarm is a task for each of its addresses in orchd, so only those with an IPv4 address count.
pub fn on_network(tasks: &[Value], network: &str) -> usize {
    let is_there = |attachment: &Value| {
        let addresses = attachment["Addresses"].as_array().into_iter().flatten();
        let mut addresses = addresses.filter_map(Value::as_str);
        attachment["Network"]["Spec"]["Name"] == network && addresses.any(|a| a.contains('.'))
    };
    let running = tasks
        .iter()
        .filter(|task| task["Status"]["State"] == "running");
    let attachments = running.filter_map(|task| task["NetworksAttachments"].as_array());
    let there = attachments.filter(|all| all.iter().any(is_there));
    there.count()
}

impl Cluster {
    /// Whether most managers answer. Otherwise, the cluster takes no changes.
    pub fn has_quorum(&self) -> bool {
        let managers = self
            .nodes
            .iter()
            .filter_map(|node| node.manager_status.as_ref());
        let answering = managers
            .clone()
            .filter(|manager| manager.reachability == "reachable");
        2 * answering.count() > managers.count()
    }

    /// The hosts that answer and run tasks of a service.
    pub fn hosts_of(&self, service: &str) -> Vec<&Node> {
        let runs = |node: &&Node| {
            let mut tasks = self.tasks.iter();
            node.status.state == "ready"
                && tasks.any(|task| {
                    task.service_id == service
                        && task.node_id == node.id
                        && task.status.state == "running"
                })
        };
        self.nodes.iter().filter(runs).collect()
    }

    /// The shortest time that a running task of a service took from its creation until it ran.
    pub fn start_time(&self, service: &str) -> Option<Duration> {
        let running = self
            .tasks
            .iter()
            .filter(|task| task.status.state == "running");
        let times = running
            .filter(|task| task.service_id == service)
            .filter_map(|task| {
                let created: Timestamp = task.created_at.parse().ok()?;
                let ran: Timestamp = task.status.timestamp.parse().ok()?;
                ran.duration_since(created).try_into().ok()
            });
        times.min()
    }

    /// An image for a host: one that runs there, or else one that runs on any host.
    pub fn image_on(&self, node: &str) -> Option<&str> {
        let running = self
            .tasks
            .iter()
            .filter(|task| task.status.state == "running");
        let there = running.clone().find(|task| task.node_id == node);
        let task = there.or_else(|| running.clone().next())?;
        Some(&task.spec.container_spec.image)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cluster_has_a_quorum_only_if_most_managers_are_reachable() {
        let with = |states: &[&str]| {
            let manager = |state| json!({"ManagerStatus": {"Reachability": state}});
            let managers = states.iter().map(manager).chain([json!({})]);
            let nodes = managers.map(|node| from_value(node).unwrap()).collect();
            Cluster {
                nodes,
                ..Cluster::default()
            }
        };
        assert!(with(&["reachable"]).has_quorum());
        assert!(!with(&["reachable", "unreachable"]).has_quorum());
        assert!(with(&["reachable", "unreachable", "reachable"]).has_quorum());
    }

    #[test]
    fn only_running_tasks_with_an_ipv4_address_on_a_network_are_counted() {
        let task = |state, addresses: &[&str]| {
            let front = json!({"Network": {"Spec": {"Name": "front"}}, "Addresses": addresses});
            json!({"Status": {"State": state}, "NetworksAttachments": [front]})
        };
        let tasks = [
            task("running", &["10.0.1.2/24", "fd00::2/64"]),
            task("running", &["10.128.0.2/24"]),
            task("running", &["fd01::2/64"]),
            task("shutdown", &["10.0.1.3/24"]),
            json!({"Status": {"State": "running"}}),
        ];
        assert_eq!(on_network(&tasks, "front"), 2);
        assert_eq!(on_network(&tasks, "back"), 0);
    }

    #[test]
    fn plain_network_in_the_place_of_an_encrypted_one_is_reported() {
        let orchd = Cluster {
            networks: vec![
                json!({"Name": "front", "Driver": "overlay", "Options": {"encrypted": "false"}}),
                json!({"Name": "back", "Driver": "overlay", "Options": {"encrypted": "true"}}),
                json!({"Name": "ingress", "Driver": "overlay", "Ingress": true}),
            ],
            ..Cluster::default()
        };
        let advice = |name: &str, ingress: bool| {
            let options = json!({"encrypted": "false"});
            let network = json!({"Name": name, "Ingress": ingress, "Options": options});
            missing_encryption(&network, &orchd)
        };
        let front = advice("front", false).unwrap();
        assert!(front.ends_with("update --encrypted front`"), "{front}");
        let mesh = advice("mesh", true).unwrap();
        assert!(mesh.ends_with("update --encrypted ingress`"), "{mesh}");
        assert_eq!(advice("back", false), None);
        assert_eq!(advice("new", false), None);
        assert_eq!(missing_encryption(&json!({"Name": "front"}), &orchd), None);
    }
}
