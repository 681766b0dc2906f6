//! Reads the state of the cluster through orchd's Docker API, as any client can.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::lab::http::Api;
use crate::lab::{Daemon, Host};

/// A task of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// The task's id.
    pub id: String,
    /// The task's name, as `SERVICE.SLOT`. Users see the same name, except for global services.
    pub name: String,
    /// The task's slot in its service. If the task is replaced, the new task gets the same slot.
    /// It is 0 if the API names no slot, as for tasks of global services.
    pub slot: u64,
    /// The task's current state, such as `running` or `failed`.
    pub state: String,
    /// The state that the task should have.
    pub desired: String,
    /// The id of the task's node.
    pub node: String,
    /// The id of the task's container. It is empty until there is a container.
    pub container: String,
    /// The task's IPv4 addresses. The key of each address is the id of its network.
    pub addresses: BTreeMap<String, String>,
    /// The task's IPv6 addresses. The key of each address is the id of its network.
    pub addresses6: BTreeMap<String, String>,
    /// The error that explains the task's state; empty if there is none.
    pub error: String,
}

impl Task {
    /// Describes the task in one line.
    pub fn summary(&self) -> String {
        format!(
            "{} {} (should be {}) {}",
            self.name, self.state, self.desired, self.error
        )
    }
}

/// The cluster that a lab's hosts form.
#[derive(Debug)]
pub struct Cluster {
    hosts: Vec<Host>,
}

impl Cluster {
    /// The cluster of these hosts. The first host must be a manager, because the cluster's state is
    /// read through its API.
    pub fn new(hosts: &[Host]) -> Self {
        Self {
            hosts: hosts.to_vec(),
        }
    }

    /// The lab's hosts.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// The API of orchd on the first host, which is a manager.
    pub fn api(&self) -> Result<Api> {
        let manager = self.hosts.first().context("a lab has hosts")?;
        Ok(manager.api(Daemon::Orchd))
    }

    /// All tasks of a service, including old ones that no longer run.
    pub fn tasks(&self, service: &str) -> Result<Vec<Task>> {
        let id = self.service(service)?["ID"].clone();
        let all = self.api()?.want("/tasks")?;
        let of_service = all
            .as_array()
            .into_iter()
            .flatten()
            .filter(|task| task["ServiceID"] == id);
        Ok(of_service.map(|task| parse_task(service, task)).collect())
    }

    /// The tasks of a service that are running and are also meant to run, sorted by slot.
    pub fn running(&self, service: &str) -> Result<Vec<Task>> {
        let mut tasks = self.tasks(service)?;
        tasks.retain(|task| task.state == "running" && task.desired == "running");
        tasks.sort_by_key(|task| task.slot);
        Ok(tasks)
    }

    /// The running task of a service. Fails unless there is exactly one.
    pub fn only(&self, service: &str) -> Result<Task> {
        let mut tasks = self.running(service)?;
        match (tasks.pop(), tasks.len()) {
            (Some(task), 0) => Ok(task),
            _ => bail!("{service} should have one running task"),
        }
    }

    /// A service with the same details as in `docker service inspect`.
    pub fn service(&self, name: &str) -> Result<Value> {
        let all = self.api()?.want("/services")?;
        let found = all
            .as_array()
            .into_iter()
            .flatten()
            .find(|s| s["Spec"]["Name"] == name);
        found
            .cloned()
            .with_context(|| format!("there is no service {name}"))
    }

    /// The id of a network.
    pub fn network(&self, name: &str) -> Result<String> {
        let all = self.api()?.want("/networks")?;
        let found = all
            .as_array()
            .into_iter()
            .flatten()
            .find(|net| net["Name"] == name);
        let id = found.and_then(|net| net["Id"].as_str());
        Ok(id
            .with_context(|| format!("there is no network {name}"))?
            .to_owned())
    }

    /// The virtual IPv4 address (VIP) of a service on a network, without a prefix length.
    pub fn vip(&self, service: &str, network: &str) -> Result<String> {
        self.vip_of(service, network, |address| !address.contains(':'))
    }

    /// The virtual IPv6 address (VIP) of a service on a network, without a prefix length.
    pub fn vip6(&self, service: &str, network: &str) -> Result<String> {
        self.vip_of(service, network, |address| address.contains(':'))
    }

    fn vip_of(&self, service: &str, network: &str, wanted: fn(&str) -> bool) -> Result<String> {
        let id = self.network(network)?;
        let shown = self.service(service)?;
        let vips = shown["Endpoint"]["VirtualIPs"]
            .as_array()
            .into_iter()
            .flatten();
        let on_network = vips.filter(|vip| vip["NetworkID"] == *id);
        let mut addresses = on_network.filter_map(|vip| vip["Addr"].as_str());
        let address = addresses.find(|address| wanted(address));
        Ok(without_prefix(address.with_context(|| {
            format!("{service} has no such VIP on {network}")
        })?))
    }

    /// The IPv4 addresses of a service's running tasks on a network.
    pub fn addresses(&self, service: &str, network: &str) -> Result<BTreeSet<String>> {
        let id = self.network(network)?;
        let tasks = self.running(service)?;
        Ok(tasks
            .iter()
            .filter_map(|task| task.addresses.get(&id).cloned())
            .collect())
    }

    /// The IPv4 address of a task on a network.
    pub fn address(&self, task: &Task, network: &str) -> Result<String> {
        let id = self.network(network)?;
        let address = task.addresses.get(&id).cloned();
        address.with_context(|| format!("{} has no address on {network}", task.name))
    }

    /// The host on which a task runs.
    pub fn host_of(&self, task: &Task) -> Result<Host> {
        let node = self.api()?.want(&format!("/nodes/{}", task.node))?;
        let name = node["Description"]["Hostname"]
            .as_str()
            .context("a node has a host name")?;
        let host = self.hosts.iter().find(|host| host.name() == name);
        host.copied()
            .with_context(|| format!("no host is called {name}"))
    }

    /// A snapshot of everything in the cluster's state that must be the same after a crash of
    /// orchd: services, running tasks, networks of the swarm, nodes and join tokens. The key of an
    /// object is its kind and its name, such as `task web.1`. A node's key has its id instead.
    pub fn memory(&self) -> Result<BTreeMap<String, Value>> {
        let api = self.api()?;
        let mut memory = BTreeMap::new();
        for service in list(&api, "/services")? {
            let name = service["Spec"]["Name"].clone();
            memory.insert(
                format!("service {name}"),
                json!([service["ID"], service["Spec"], service["Endpoint"]]),
            );
            for task in self.running(name.as_str().unwrap_or_default())? {
                let facts = json!([
                    task.id,
                    task.node,
                    task.container,
                    task.addresses,
                    task.addresses6
                ]);
                memory.insert(format!("task {}", task.name), facts);
            }
        }
        for network in list(&api, "/networks")? {
            if network["Scope"] == "swarm" {
                let facts = json!([network["Id"], network["IPAM"]]);
                memory.insert(format!("network {}", network["Name"]), facts);
            }
        }
        for node in list(&api, "/nodes")? {
            let facts = json!([node["Spec"], node["Description"]["Hostname"]]);
            memory.insert(format!("node {}", node["ID"]), facts);
        }
        memory.insert(
            "tokens".to_owned(),
            api.want("/swarm")?["JoinTokens"].clone(),
        );
        Ok(memory)
    }
}

/// Compares two states of the cluster. Fails if they differ, and names the differences.
pub fn same(before: &BTreeMap<String, Value>, after: &BTreeMap<String, Value>) -> Result<()> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed: Vec<String> = names
        .into_iter()
        .filter(|name| before.get(*name) != after.get(*name))
        .map(|name| {
            format!(
                "{name}: {:?} became {:?}",
                before.get(name),
                after.get(name)
            )
        })
        .collect();
    if changed.is_empty() {
        Ok(())
    } else {
        bail!(changed.join("\n"))
    }
}

fn list(api: &Api, path: &str) -> Result<Vec<Value>> {
    let answer = api.want(path)?;
    let items = answer
        .as_array()
        .with_context(|| format!("{path} should be a list: {answer}"))?;
    Ok(items.clone())
}

fn parse_task(service: &str, task: &Value) -> Task {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let slot = task["Slot"].as_u64().unwrap_or_default();
    let attachments = task["NetworksAttachments"].as_array().into_iter().flatten();
    let addresses = attachments.flat_map(|attachment| {
        let network = text(&attachment["Network"]["ID"]);
        let all = attachment["Addresses"].as_array().into_iter().flatten();
        all.map(move |address| (network.clone(), without_prefix(&text(address))))
    });
    let (addresses6, addresses) = addresses.partition(|(_, address)| address.contains(':'));
    Task {
        id: text(&task["ID"]),
        name: format!("{service}.{slot}"),
        slot,
        state: text(&task["Status"]["State"]),
        desired: text(&task["DesiredState"]),
        node: text(&task["NodeID"]),
        container: text(&task["Status"]["ContainerStatus"]["ContainerID"]),
        addresses,
        addresses6,
        error: text(&task["Status"]["Err"]),
    }
}

fn without_prefix(address: &str) -> String {
    address.split('/').next().unwrap_or_default().to_owned()
}
