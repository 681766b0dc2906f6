//! `swarm adopt`: takes over a running Swarm, whose hosts have orchd installed.
//!
//! The remaining steps follow from what each cluster has, so the same command continues an
//! interrupted run.

mod helper;
mod hosts;
mod secrets;
mod services;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use orch_api_types::orch::CheckResult;
use serde_json::Value;

use super::fail_with;
use crate::adopt::{Cluster, named, plan, stranded};
use crate::args::SwarmAdopt;
use crate::client::{Client, Endpoint, Host, environment, name};
use crate::model::{Info, Node};
use crate::output;
use crate::stack::NAMESPACE;

const NO_QUORUM: &str = "the Swarm has lost its quorum and accepts no changes. Start the other \
     managers' engines: `docker info` lists their addresses. If they are \
     lost, `docker swarm init --force-new-cluster` lets this manager continue \
     alone";

/// One of the two clusters.
struct Side<'a> {
    client: &'a Client,
    /// Its name in messages.
    title: &'static str,
    /// Whether services get the ports of the mesh only after their tasks run. Not in a Swarm, which
    /// replaces tasks when ports change, and cannot use a port before orchd has released it.
    ports_follow: bool,
    /// How long tasks may take to run or to end.
    limit: Duration,
    has: Cluster,
}

impl Side<'_> {
    /// Waits for something, at most for `limit`.
    async fn within<T>(&self, failure: &str, wait: impl Future<Output = Result<T>>) -> Result<T> {
        let ended = tokio::time::timeout(self.limit, wait).await;
        ended.unwrap_or_else(|_| Err(anyhow!("{failure} within {} s", self.limit.as_secs())))
    }
}

pub async fn run(orchd: &Client, args: &SwarmAdopt) -> Result<()> {
    let (swarm, info, has) = running_swarm(args.swarm.as_deref()).await?;
    let limit = args.wait_timeout.map_or(300_000_000_000, |limit| limit.0);
    let limit = Duration::from_nanos(u64::try_from(limit).unwrap_or_default());
    let mut swarm = Side {
        client: &swarm,
        title: "the Swarm",
        ports_follow: false,
        limit,
        has,
    };
    if args.plan {
        describe_firewall(orchd).await;
        let own = hosts::own(orchd, &swarm).await?;
        let has = match own.swarm.control_available {
            true => read(orchd).await?,
            false => Cluster::default(),
        };
        return Ok(output::print(&plan(&swarm.has, &has))?);
    }
    // The first changes are in the Swarm.
    orchd.check_release().await?;
    helper::remove_left(&mut swarm).await?;
    hosts::bring(orchd, &swarm, &info, args.encrypt_networks).await?;
    let mut orchd = Side {
        client: orchd,
        title: "orchd",
        ports_follow: true,
        limit,
        has: read(orchd).await?,
    };
    hosts::copy(&mut orchd, &swarm, &info.swarm.node_id).await?;
    let from = if args.back { &orchd } else { &swarm };
    let wanted = match args.all {
        true => from
            .has
            .services
            .iter()
            .filter_map(name)
            .map(str::to_owned)
            .collect(),
        false => chosen(&from.has, &args.names)?,
    };
    if wanted.is_empty() {
        return Ok(output::line(
            "The hosts are one cluster, which has the Swarm's networks, secrets and configs. Now \
             move its services: orchctl swarm adopt STACK|SERVICE...",
        )?);
    }
    if let Some(name) = stranded(&swarm.has, &orchd.has, &wanted, args.back) {
        bail!("{name} would never run in a Swarm without swarm-cronjob: move both together");
    }
    let moving = wanted
        .iter()
        .filter_map(|name| named(&from.has.services, name));
    secrets::compare(&orchd, &swarm, moving, &info.swarm.node_id).await?;
    match args.back {
        true => services::transfer(&mut orchd, &mut swarm, &wanted).await,
        false => services::transfer(&mut swarm, &mut orchd, &wanted).await,
    }
}

/// Names the rules of this host for which a move of published ports would be refused.
async fn describe_firewall(orchd: &Client) {
    let call = orchd.get_orch("/doctor/firewall");
    let checks: Vec<CheckResult> = call.json().await.unwrap_or_default();
    for check in checks.iter().filter(|check| check.severity != "ok") {
        output::diagnostic(&format!("On this host, {}: {}", check.detail, check.fix));
    }
}

/// Finds the Swarm by one of its managers, and reads what it has.
async fn running_swarm(socket: Option<&str>) -> Result<(Client, Info, Cluster)> {
    let socket = socket.map(str::to_owned);
    let socket = socket.or_else(|| environment("DOCKER_HOST"));
    let socket = socket.as_deref().unwrap_or("unix:///var/run/docker.sock");
    let swarm = Client::new(Endpoint {
        host: Host::parse(socket)?,
        ..Endpoint::default()
    })?;
    let info: Info = swarm.get("/info").json().await?;
    ensure!(
        info.swarm.local_node_state != "locked",
        "the Swarm is locked on this host: run `docker swarm unlock`"
    );
    ensure!(
        info.swarm.control_available,
        "{socket} is not a Swarm manager: run this on one of its managers"
    );
    let has = match read(&swarm).await {
        Err(error) if error.to_string().contains("does not have a leader") => bail!(NO_QUORUM),
        read => read.context("cannot list the Swarm's objects")?,
    };
    ensure!(has.has_quorum(), NO_QUORUM);
    Ok((swarm, info, has))
}

/// Everything that a cluster has, sorted by name.
async fn read(client: &Client) -> Result<Cluster> {
    let list = async |path: &str| -> Result<Vec<Value>> {
        let mut objects: Vec<Value> = client.get(path).json().await?;
        objects.sort_by(|a, b| name(a).cmp(&name(b)));
        Ok(objects)
    };
    let mut networks = list("/networks").await?;
    networks.retain(|network| network["Scope"] == "swarm" && network["Name"] != "host");
    // Lists do not have the network `host`.
    let host = client.get("/networks/host").query("scope", "swarm");
    networks.extend(host.json::<Value>().await);
    let mut nodes: Vec<Node> = client.get("/nodes").json().await?;
    nodes.sort_by(|a, b| a.description.hostname.cmp(&b.description.hostname));
    Ok(Cluster {
        networks,
        nodes,
        tasks: client.get("/tasks").json().await?,
        services: list("/services").await?,
        secrets: list("/secrets").await?,
        configs: list("/configs").await?,
    })
}

/// The services that the user names: single ones, or all of a stack.
fn chosen(cluster: &Cluster, words: &[String]) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let mut unknown = Vec::new();
    for word in words {
        let is_meant = |service: &&Value| {
            name(service) == Some(word) || service["Spec"]["Labels"][NAMESPACE] == word.as_str()
        };
        let names = cluster.services.iter().filter(is_meant).filter_map(name);
        let before = found.len();
        found.extend(names.map(str::to_owned));
        if found.len() == before {
            unknown.push(format!("there is no service or stack {word} to move"));
        }
    }
    fail_with(unknown)?;
    found.sort();
    found.dedup();
    Ok(found)
}
