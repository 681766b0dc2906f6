//! Which cluster `node add` is about, and the context that it leaves for it.

use anyhow::{Context as _, Result, ensure};
use futures_util::future::join_all;
use orch_api_types::orch::Versions;
use orch_common::labels::cluster::ENCRYPT_NETWORKS;
use orch_common::labels::node::PUBLIC_ADDRESS;
use serde_json::Value;

use super::server::Server;
use crate::args::ConnectionFlags;
use crate::client::{self, Choice, Client, DockerConfig, Endpoint, Package, environment};
use crate::commands::context::ensure_is_name;
use crate::model::{Info, Network, Node};
use crate::output;
use crate::provision::{Cluster, Host, Member, Role, Version};

/// The cluster's label from its creation until it has its managers.
pub const UNFINISHED: &str = "orchctl.node-add";
const DEFAULT_NAME: &str = "orchd";

pub struct Target {
    /// A manager of the cluster that the user has selected.
    pub client: Option<Client>,
    /// The context to write. `None` if the user reaches the cluster in a way of their own.
    pub context: Option<String>,
    /// Whether that context becomes orchctl's current one.
    pub switches: bool,
    /// The managers that the context knows.
    known: Vec<String>,
}

impl Target {
    pub async fn find(flags: &ConnectionFlags, name: Option<&str>) -> Result<Self> {
        let is_typed = flags.host.is_some() || flags.context.is_some();
        ensure!(
            !is_typed || name.is_none(),
            "--name cannot be combined with --host or --context"
        );
        if name.is_none() {
            let endpoint = Endpoint::choose(flags, &environment)?;
            // On a laptop, a local socket is absent or Docker's own.
            let is_optional = !is_typed && matches!(endpoint.host, client::Host::Unix(_));
            if !is_optional || is_orchd_node(&Client::new(endpoint.clone())?).await {
                return Self::at(endpoint).await;
            }
        }
        let name = name.unwrap_or(DEFAULT_NAME);
        ensure_is_name(name)?;
        let context = Some(name.to_owned());
        let flags = ConnectionFlags {
            context: context.clone(),
            ..ConnectionFlags::default()
        };
        match Endpoint::choose(&flags, &environment) {
            Err(client::Error::NoContext { .. }) => Ok(Self {
                client: None,
                context,
                switches: true,
                known: Vec::new(),
            }),
            endpoint => Self::at(endpoint?).await,
        }
    }

    async fn at(endpoint: Endpoint) -> Result<Self> {
        let client = Client::new(endpoint.clone())?;
        client.get_orch("/versions").done().await.with_context(|| {
            let selected = match &endpoint.context {
                Some(name) => format!("context \"{name}\""),
                None => endpoint.host.to_string(),
            };
            format!("cannot use the cluster of {selected} (for another cluster, pass a new --name)")
        })?;
        let is_ssh = matches!(endpoint.host, client::Host::Ssh(_));
        let known = match endpoint.context.as_ref().filter(|_| is_ssh) {
            Some(name) => DockerConfig::locate(&environment).context(name)?.managers,
            None => Vec::new(),
        };
        Ok(Self {
            client: Some(client),
            context: endpoint.context.filter(|_| !known.is_empty()),
            switches: false,
            known,
        })
    }

    /// Writes the context. The named managers come first, because they have just responded.
    pub async fn save(&self, servers: &[Server], hosts: &[Host], cluster: &Cluster) -> Result<()> {
        let Some(name) = &self.context else {
            return Ok(());
        };
        let is_manager = |host| {
            cluster
                .member(host)
                .is_some_and(|node| node.role != Role::Worker)
        };
        let named = servers
            .iter()
            .zip(hosts)
            .filter(|&(_, host)| is_manager(host));
        let mut urls = Vec::from_iter(named.map(|(server, _)| server.url.clone()));
        let managers = cluster.managers().count();
        if urls.len() < managers {
            let is_unnamed = |url: &&String| servers.iter().all(|server| server.url != **url);
            let others = self.known.iter().filter(is_unnamed).cloned().collect();
            urls.extend(without_former_managers(others, managers - urls.len(), cluster).await);
        }
        let config = DockerConfig::locate(&environment);
        let mut package = Package::of_managers(&urls);
        package.describe(
            &config
                .context(name)
                .map_or_else(|_| "orchd, over ssh".to_owned(), |old| old.description),
        );
        let had_sudo = config.context(name).is_ok_and(|old| old.may_sudo);
        if had_sudo || servers.iter().any(|server| server.needs_sudo) {
            package.allow_sudo();
        }
        config.put(name, package)?;
        if urls.len() != managers {
            output::diagnostic(&format!(
                "Warning: context \"{name}\" has {} addresses for {managers} managers. To update \
                 it, run `orchctl node add` with all managers",
                urls.len()
            ));
        }
        if self.switches {
            config.use_context(name)?;
            let chosen = Choice::of(&ConnectionFlags::default(), &environment, &config)?;
            output::line(&format!(
                "The current context of orchctl is now \"{name}\". With docker, pass `-c {name}`."
            ))?;
            if chosen != Choice::Context(name.clone()) {
                output::diagnostic(
                    "Warning: ORCH_HOST, ORCH_CONTEXT or DOCKER_CONTEXT overrides it",
                );
            }
        }
        Ok(())
    }
}

/// Drops the addresses of replaced managers, if the `needed` ones that remain all respond.
async fn without_former_managers(
    urls: Vec<String>,
    needed: usize,
    cluster: &Cluster,
) -> Vec<String> {
    if urls.len() <= needed {
        return urls;
    }
    let probes = urls.iter().map(|url| async move {
        let name = Server::new(url).ok()?.hostname().await?;
        cluster
            .managers()
            .any(|node| node.hostname == name)
            .then(|| url.clone())
    });
    let current = Vec::from_iter(join_all(probes).await.into_iter().flatten());
    if current.len() >= needed {
        current
    } else {
        urls
    }
}

async fn is_orchd_node(client: &Client) -> bool {
    let info = client.get("/info").json::<Info>().await;
    info.is_ok_and(|info| info.swarm.local_node_state != "inactive")
        && !client
            .get_orch("/versions")
            .done()
            .await
            .is_err_and(|error| error.is_not_found())
}

/// A named manager with the release of this orchctl, if `selected` has another. In a half-upgraded
/// cluster, an older manager may have stopped following the log.
pub async fn upgraded_manager<'a>(
    selected: &Client,
    servers: &'a [Server],
    hosts: &[Host],
    cluster: &Cluster,
) -> Option<&'a Server> {
    if cluster.nodes.is_empty() || selected.check_release().await.is_ok() {
        return None;
    }
    for (server, host) in servers.iter().zip(hosts) {
        let node = cluster.member(host);
        if node.is_some_and(|node| node.role != Role::Worker)
            && server.client.check_release().await.is_ok()
        {
            return Some(server);
        }
    }
    None
}

/// The cluster, as this manager knows it.
pub async fn read(client: &Client) -> Result<Cluster> {
    let swarm: Value = client.get("/swarm").json().await?;
    let versions: Versions = client.get_orch("/versions").json().await?;
    let nodes: Vec<Node> = client.get("/nodes").json().await?;
    let member = |node: Node| {
        let manager = node.manager_status.unwrap_or_default();
        let role = match (manager.leader, node.spec.role.as_str()) {
            (true, _) => Role::Leader,
            (false, "manager") => Role::Follower,
            (false, _) => Role::Worker,
        };
        let known = versions.nodes.iter().find(|known| known.id == node.id);
        Member {
            role,
            is_up: node.status.state == "ready"
                && (role == Role::Worker || manager.reachability == "reachable"),
            fault: (node.status.state != "ready" && !node.status.message.is_empty())
                .then_some(node.status.message),
            version: known
                .and_then(|known| Version::parse(&known.version))
                .unwrap_or_default(),
            listener: manager.addr.parse().ok(),
            address: node.status.addr.parse().ok(),
            public_address: node
                .spec
                .labels
                .get(PUBLIC_ADDRESS)
                .and_then(|text| text.parse().ok()),
            hostname: node.description.hostname,
            id: node.id,
        }
    };
    Ok(Cluster {
        nodes: nodes.into_iter().map(member).collect(),
        is_unfinished: swarm["Spec"]["Labels"][UNFINISHED].is_string(),
        encrypts: swarm["Spec"]["Labels"][ENCRYPT_NETWORKS]
            .as_str()
            .and_then(|text| text.parse().ok()),
        data_path_port: swarm["DataPathPort"]
            .as_u64()
            .and_then(|port| port.try_into().ok()),
        pools: serde_json::from_value(swarm["DefaultAddrPool"].clone()).unwrap_or_default(),
        ..Cluster::default()
    })
}

/// Like [`read`], with the networks, which are too many to poll.
pub async fn read_with_networks(client: &Client) -> Result<Cluster> {
    let cluster = read(client).await?;
    let networks: Vec<Network> = client.get("/networks").json().await?;
    let subnets = networks.iter().flat_map(|network| {
        let ranges = network.cluster_subnets();
        ranges.map(|range| (range, network.name.clone()))
    });
    Ok(Cluster {
        subnets: subnets.collect(),
        has_encrypted_network: networks.iter().any(Network::is_encrypted),
        plain_networks: networks
            .into_iter()
            .filter(Network::is_plain)
            .map(|network| network.name)
            .collect(),
        ..cluster
    })
}
