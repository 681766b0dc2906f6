//! Agents of a management tool such as Portainer: one container on every host, with Docker's API
//! socket mounted. Each must find its own service, the other agents, and everything on its host.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use orch_lab::lab::Host;
use orch_lab::lab::http::Api;
use orch_lab::lab::place::inspect;
use orch_lab::story::names;
use serde_json::Value;

use crate::support::harness::in_swarm;

const HOSTS: u8 = 3;
const SOCKET: &str = "/var/run/docker.sock";

/// Docker's API, through the socket that is mounted into an agent's container.
fn api_of(host: Host, container: &str) -> Result<Api> {
    let pid = inspect(host, container, "{{.State.Pid}}")?;
    Ok(Api::new(host.path(&format!("/proc/{pid}/root{SOCKET}"))?))
}

/// Sends the requests with which Portainer's agent begins (`docker/docker.go`). They ask for the
/// role of the agent's host, and for the agent's own service and address on a network of the swarm.
/// Returns this address.
fn introduction(host: Host, container: &str) -> Result<String> {
    let api = api_of(host, container)?;
    let info = api.want("/info")?;
    let node = info["Swarm"]["NodeID"].as_str().context("a node's id")?;
    if info["Swarm"]["ControlAvailable"] == true {
        let node = api.want(&format!("/nodes/{node}"))?;
        ensure!(node["ManagerStatus"]["Leader"] == true, "{node}");
    }
    // An agent finds its own container by the container's host name, which is the start of the
    // container's id.
    let own_name = inspect(host, container, "{{.Config.Hostname}}")?;
    let own = api.want(&format!("/containers/{own_name}/json"))?;
    let service = &own["Config"]["Labels"]["com.docker.swarm.service.name"];
    ensure!(service == "agent", "its service is {service}");
    let networks = own["NetworkSettings"]["Networks"].as_object();
    for endpoint in networks.context("networks")?.values() {
        let id = endpoint["NetworkID"].as_str().context("a network's id")?;
        let network = api.want(&format!("/networks/{id}"))?;
        if network["Scope"] == "swarm" && network["Ingress"] != true {
            let address = endpoint["IPAddress"].as_str().context("an address")?;
            return Ok(address.to_owned());
        }
    }
    bail!("it is on no network of the swarm: {own}")
}

/// Sends the requests by which a management tool shows an overview of a host, and checks the
/// answers.
fn overview(host: Host, container: &str) -> Result<()> {
    let api = api_of(host, container)?;
    let info = api.want("/info")?;
    ensure!(
        info["Swarm"]["LocalNodeState"] == "active",
        "{}",
        info["Swarm"]
    );
    ensure!(info["Name"] == host.name().as_str(), "{}", info["Name"]);
    let containers = api.want("/containers/json?all=1")?;
    let labels = |container: &Value| {
        let labels = &container["Labels"];
        (
            labels["com.docker.swarm.service.name"].clone(),
            labels["com.docker.swarm.node.id"].clone(),
        )
    };
    let agent = (Value::from("agent"), info["Swarm"]["NodeID"].clone());
    let containers = containers.as_array().context("a list")?;
    ensure!(
        containers.iter().any(|found| labels(found) == agent),
        "{containers:?}"
    );
    let images = api.want("/images/json")?;
    ensure!(images.to_string().contains("busybox:1.35"), "{images}");
    let volumes = api.want("/volumes")?;
    ensure!(volumes.to_string().contains("agent-data"), "{volumes}");
    let networks = api.want("/networks")?;
    let names: Vec<_> = networks.as_array().context("a list")?.iter().collect();
    for (name, scope) in [("agents", "swarm"), ("bridge", "local"), ("host", "local")] {
        let found = names
            .iter()
            .filter(|n| n["Name"] == name && n["Scope"] == scope);
        ensure!(
            found.count() == 1,
            "there is not exactly one {name} of scope {scope}: {networks}"
        );
    }
    Ok(())
}

#[test]
fn tasks_of_a_global_service_with_dockers_socket_find_each_other_and_see_their_own_hosts()
-> Result<()> {
    in_swarm(HOSTS, |stage| {
        let n1 = stage.host(1)?;
        stage.orchctl(n1, "network create -d overlay --attachable agents")?;
        stage.orchctl(
            n1,
            "service create -d --name agent --mode global --network agents \
             --mount type=volume,src=agent-data,dst=/data \
             --mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock \
             busybox:1.35 sleep 1000000",
        )?;
        let agents = stage.running("agent", HOSTS.into())?;
        let all = stage.cluster.addresses("agent", "agents")?;
        let mut introduced = BTreeSet::new();
        for agent in agents {
            names::resolves(
                stage,
                &agent,
                "tasks.agent",
                "an agent finds the others",
                &all,
            )?;
            let host = stage.cluster.host_of(&agent)?;
            let claim = format!("the agent on {} identifies itself", host.name());
            introduced.insert(stage.holds(&claim, introduction(host, &agent.container))?);
            let claim = format!("the agent on {} sees its host", host.name());
            stage.holds(&claim, overview(host, &agent.container))?;
        }
        ensure!(
            introduced == all,
            "the agents have {introduced:?}, not {all:?}"
        );
        Ok(())
    })
}
