//! An absolute path in `run --volume`, such as `$PWD/backups`.
//!
//! It is a path of the node if the command runs on this machine anyway. Otherwise one inside the
//! working directory is copied like a relative one. No one-off command moves a service's data.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use orch_api_types::orch::NodeVolume;

use super::files::Deployed;
use crate::commands::compose::cluster::Cluster;
use crate::model::{Info, Node};
use crate::output;
use crate::project::{Plan, Project, data_away_from};
use crate::stack::Stack;

/// The paths of a node that only a one-off command needs.
pub struct GivenPaths {
    /// The name in the cluster of the command's service.
    service: String,
    /// At least one.
    paths: Vec<PathBuf>,
    /// Whether nothing else in the project needs a home node.
    pub is_only_use_of_home: bool,
    /// The project's home node; `None` if the service's own constraints choose the node.
    node: Option<Node>,
    /// The command's data on another node than that.
    distant_data: Option<NodeVolume>,
}

impl GivenPaths {
    pub fn find(
        project: &Project,
        stack: &Stack,
        plan: &Plan,
        deployed: &Deployed,
        home: Option<&Node>,
    ) -> Option<Self> {
        let bound = project.bound_to_host(plan);
        stack.services.iter().find_map(|service| {
            let key = project.name_of(&service.name).to_owned();
            let paths = project.given_host_paths(&key, plan);
            if paths.is_empty() {
                return None;
            }
            let node = bound.get(&key).and(home).cloned();
            let distant_data = node.as_ref().and_then(|node| {
                let (hostname, others) = (&node.description.hostname, deployed.services.values());
                data_away_from(hostname, &service.spec, others, &deployed.volumes).cloned()
            });
            Some(Self {
                service: service.name.clone(),
                paths,
                is_only_use_of_home: !bound
                    .keys()
                    .any(|name| project.needs_host_itself(name, plan)),
                node,
                distant_data,
            })
        })
    }

    /// Whether the command runs on the node that `orchctl` is connected to.
    pub async fn is_on_manager(&self, cluster: &Cluster) -> Result<bool> {
        let swarm = cluster.client.get("/info").json::<Info>().await?.swarm;
        let is_home = self
            .node
            .as_ref()
            .is_some_and(|node| node.id == swarm.node_id);
        Ok(swarm.nodes == 1 || (is_home && self.distant_data.is_none()))
    }

    pub fn refuse_a_move(&self) -> Result<()> {
        let (Some(node), Some(data)) = (&self.node, &self.distant_data) else {
            return Ok(());
        };
        let (path, node) = (self.paths[0].display(), &node.description.hostname);
        let (volume, holder) = (&data.name, &data.node);
        bail!(
            "--volume: {path} is a path of the node {node}, but the volume {volume} is on \
             {holder}. Use a path inside the working directory, which is copied there and back, \
             or run \"orchctl volume move {volume} --to {node}\" first"
        );
    }

    /// Keeps the node from creating an empty directory in place of one on this machine. A restore
    /// would find nothing in it, and a backup would seem to have arrived.
    pub fn guard_local_paths(&self, stack: &mut Stack) {
        let node = match &self.node {
            Some(node) => format!("the node {}", node.description.hostname),
            None => "the node that runs the command".to_owned(),
        };
        let own = stack
            .services
            .iter_mut()
            .filter(|service| service.name == self.service);
        for mount in own.flat_map(|service| &mut service.spec.task_template.container_spec.mounts) {
            let path = Path::new(&mount.source);
            if mount.kind != "bind" || !self.paths.iter().any(|given| given == path) {
                continue;
            }
            output::warn_once(&format!(
                "{} is a path of {node}. To use this machine's files, mount a path inside the \
                 working directory",
                path.display()
            ));
            if path.exists() {
                mount.bind_options.create_mountpoint = false;
            }
        }
    }
}
