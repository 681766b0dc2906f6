//! What ties a project to one host: its former containers there, and the paths that it writes to.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_api_types::ServiceSpec;
use orch_project::labels::{ADOPTED, HOME, HOME_SUFFIX, adopted_volumes};
use serde_json::{Value, json};

use crate::client::{Client, segment};
use crate::commands::stack::rights::limited_caller;
use crate::model::{Network, Node};
use crate::output;
use crate::project::{ANONYMOUS, ONE_OFF, PROJECT};

/// Nodes report their volumes every 10 s.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(25);

/// Anonymous volumes by service and target, then by replica.
pub type Adopted = BTreeMap<(String, String), BTreeMap<u64, String>>;

/// Fails while the project runs under Compose on the manager. Otherwise returns the anonymous
/// volumes of its stopped containers, and those that deployed services have taken over.
pub async fn former_volumes(
    client: &Client,
    project: &str,
    deployed: &BTreeMap<String, ServiceSpec>,
) -> Result<Adopted> {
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
    let mut adopted = taken_over(deployed);
    for container in containers
        .iter()
        .filter(|container| container["Labels"][ONE_OFF] == "False")
    {
        let label = |name: &str| text(&container["Labels"][format!("com.docker.compose.{name}")]);
        let mounts = container["Mounts"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|_| !deployed.contains_key(&label("service")));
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
fn taken_over(deployed: &BTreeMap<String, ServiceSpec>) -> Adopted {
    let mut adopted = Adopted::new();
    for (service, spec) in deployed {
        let mounts = spec.task_template.container_spec.mounts.iter();
        for mount in mounts.filter(|mount| mount.volume_options.labels.contains_key(ANONYMOUS)) {
            adopted.insert(
                (service.clone(), mount.target.clone()),
                adopted_volumes(&mount.source),
            );
        }
    }
    adopted.retain(|_, replicas| !replicas.is_empty());
    adopted
}

/// The names of these volumes, each with its service.
fn owners(adopted: &Adopted) -> impl Iterator<Item = (String, String)> {
    adopted.iter().flat_map(|((service, _), replicas)| {
        replicas
            .values()
            .map(|name| (name.clone(), service.clone()))
    })
}

fn with_adopted(mut config: Value, adopted: &Adopted) -> Value {
    for (volume, service) in owners(adopted) {
        config["Spec"]["Labels"][format!("{ADOPTED}{volume}")] = json!(service);
    }
    config
}

/// The node for the services of a project that depend on one host.
pub struct Home {
    pub node: Node,
    /// The config that is still to be created or updated.
    record: Option<Value>,
}

impl Home {
    /// The node that was chosen before. Otherwise the manager, where the project may have run,
    /// unless it takes no tasks and has no `adopted` volumes.
    pub async fn choose(client: &Client, project: &str, adopted: &Adopted) -> Result<Self> {
        let (name, mut nodes) = (
            format!("{project}{HOME_SUFFIX}"),
            client.get("/nodes").json::<Vec<Node>>().await?,
        );
        match client
            .get(&format!("/configs/{}", segment(&name)))
            .json::<Value>()
            .await
        {
            Ok(config) => {
                let node = nodes
                    .into_iter()
                    .find(|node| config["Spec"]["Labels"][HOME] == node.id);
                let node = node.with_context(|| format!(
                    "the node with the host paths of project {project} has left the cluster. If it \
                     has joined again with its disk, give those services the constraint \
                     node.hostname==NAME. To start on another node without that data, run \
                     \"orchctl config rm {name}\""
                ))?;
                let record =
                    Some(with_adopted(config.clone(), adopted)).filter(|new| *new != config);
                return Ok(Self { node, record });
            }
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
        let info: Value = client.get("/info").json().await?;
        nodes.sort_by_key(|node| {
            let (is_here, is_active) = (
                info["Swarm"]["NodeID"] == node.id,
                node.spec.availability == "active" && node.status.state == "ready",
            );
            (is_active || (is_here && !adopted.is_empty()), is_here)
        });
        let node = nodes.pop().context("the cluster has no nodes")?;
        let spec = json!({"Name": name, "Labels": {HOME: node.id}, "Data": "Cg=="});
        Ok(Self {
            node,
            record: Some(with_adopted(json!({"Spec": spec}), adopted)),
        })
    }

    /// Stores the choice, if it is new.
    pub async fn remember(&self, client: &Client) -> Result<()> {
        if let Some(record) = &self.record {
            let call = match record["ID"].as_str() {
                Some(id) => client
                    .post(&format!("/configs/{}/update", segment(id)))
                    .query("version", &record["Version"]["Index"].to_string()),
                None => client.post("/configs/create"),
            };
            call.body(&record["Spec"])?.done().await?;
        }
        Ok(())
    }
}
