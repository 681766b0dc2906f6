//! What ties a project to one host: its former containers there, and the paths that it writes to.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_project::labels::adopted_volumes;
use orch_project::record::Record;
use serde_json::{Value, json};

use crate::client::{Client, segment};
use crate::commands::compose::stored::StoredProject;
use crate::commands::stack::rights::limited_caller;
use crate::model::{Info, Network, Node};
use crate::output;
use crate::project::{ONE_OFF, PROJECT};

/// Nodes report their volumes every 10 s.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(25);

/// Anonymous volumes by service and target, then by replica.
pub type Adopted = BTreeMap<(String, String), BTreeMap<u64, String>>;

/// Fails while the project runs under Compose on the manager. Otherwise returns the anonymous
/// volumes of its stopped containers, and those that deployed services have taken over.
pub async fn former_volumes(client: &Client, project: &str, record: &Record) -> Result<Adopted> {
    let filters = of_project(project);
    let listed = client
        .get("/containers/json")
        .query("all", "1")
        .query("filters", &filters);
    let mut containers: Vec<Value> = match limited_caller(client).await {
        // A deployer has no containers outside of its tasks.
        Some(_) => Vec::new(),
        None => listed.json().await?,
    };
    // Tasks have the label too, as do all containers of images that Compose has built.
    containers.retain(|container| {
        container["Labels"][ONE_OFF].is_string()
            && container["Labels"]["com.docker.swarm.task.id"].is_null()
    });
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let running = containers.iter().filter(|container| {
        !["exited", "created", "dead"].contains(&text(&container["State"]).as_str())
    });
    let running: Vec<String> = running
        .map(|container| text(&container["Names"][0]).replace('/', ""))
        .collect();
    ensure!(
        running.is_empty(),
        "project {project} is running under Docker Compose on this node ({}): run \"docker compose stop\" \
         first. Its volumes keep their data",
        running.join(", ")
    );
    let mut adopted = taken_over(record);
    for container in containers
        .iter()
        .filter(|container| container["Labels"][ONE_OFF] == "False")
    {
        let label = |name: &str| text(&container["Labels"][format!("com.docker.compose.{name}")]);
        let mounts = container["Mounts"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|_| record.name_of(&label("service")).is_none());
        for mount in mounts.filter(|mount| is_anonymous(&text(&mount["Name"]))) {
            let replicas = adopted
                .entry((label("service"), text(&mount["Destination"])))
                .or_default();
            replicas.insert(
                label("container-number").parse().unwrap_or(1),
                text(&mount["Name"]),
            );
        }
    }
    Ok(adopted)
}

/// Removes the bridge networks that `docker compose stop` leaves on the manager. They have the
/// names of the project's overlay networks.
pub async fn remove_former_networks(client: &Client, project: &str) -> Result<()> {
    let listed = client
        .get("/networks")
        .query("filters", &of_project(project));
    for network in listed
        .json::<Vec<Network>>()
        .await?
        .iter()
        .filter(|network| network.scope == "local")
    {
        output::line(&format!(
            "Removing Docker Compose's local network {}",
            network.name
        ))?;
        client
            .delete(&format!("/networks/{}", segment(&network.id)))
            .done()
            .await?;
    }
    Ok(())
}

/// The filter of what Docker Compose has created for a project.
fn of_project(project: &str) -> String {
    json!({"label": [format!("{PROJECT}={project}")]}).to_string()
}

/// Whether a volume has a name that the engine has chosen.
pub fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The volumes that deployed services have taken over.
fn taken_over(record: &Record) -> Adopted {
    let mut adopted = Adopted::new();
    for (key, rows) in &record.data.0 {
        for row in rows.iter().filter(|row| row.is_anonymous()) {
            let replicas = adopted_volumes(&row.source);
            if !replicas.is_empty() && record.name_of(key).is_some() {
                adopted.insert((key.clone(), row.target.clone()), replicas);
            }
        }
    }
    adopted
}

/// The node for the services of a project that depend on one host: the one that was chosen before.
/// Otherwise the manager, where the project may have run, unless it takes no tasks and has no
/// `adopted` volumes.
pub async fn home(client: &Client, project: &StoredProject, adopted: &Adopted) -> Result<Node> {
    let mut nodes: Vec<Node> = client.get("/nodes").json().await?;
    if let Some(id) = &project.record.home {
        return nodes
            .into_iter()
            .find(|node| node.id == *id)
            .with_context(|| {
                format!(
                    "the node with the host paths of project {} has left the cluster: give those \
                 services the constraint node.hostname==NAME. Name that node if it has joined \
                 again with its disk, or another one to start without that data",
                    project.name
                )
            });
    }
    let info: Info = client.get("/info").json().await?;
    nodes.sort_by_key(|node| {
        let is_here = info.swarm.node_id == node.id;
        let is_active = node.spec.availability == "active" && node.status.state == "ready";
        (is_active || (is_here && !adopted.is_empty()), is_here)
    });
    nodes.pop().context("the cluster has no nodes")
}
