//! Makes one cluster of orchd from the Swarm's hosts, with its networks, secrets and configs.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_common::address::is_public;
use orch_common::labels::cluster::ENCRYPT_NETWORKS;
use serde_json::{Value, json};

use super::{Side, helper, read, secrets};
use crate::adopt::{copy_of, is_copy, is_own, missing_encryption, named, on_network};
use crate::client::{Client, name};
use crate::commands::swarm::{manager_address, post_update};
use crate::commands::warn;
use crate::model::{Created, Info, Node};
use crate::output;

/// The Swarm uses 2377 and 4789.
const LISTEN: &str = "0.0.0.0:2378";
const DATA_PATH_PORT: u32 = 4790;
/// By default, the Swarm's networks are in the lower half of 10.0.0.0/8.
const POOL: &str = "10.128.0.0/9";
/// Room for 1021 addresses in each network: during a move, the containers of both clusters need
/// one.
const SUBNET_SIZE: u32 = 22;
const POLL: Duration = Duration::from_millis(200);
/// Time that the Swarm's containers have to join the copies of their networks.
const MEETING: Duration = Duration::from_secs(30);

/// This host's membership in orchd's cluster: a manager, or in no cluster yet.
pub async fn own(orchd: &Client, swarm: &Side<'_>) -> Result<Info> {
    let started = async {
        loop {
            let own: Info = orchd.get("/info").json().await?;
            if own.swarm.local_node_state != "pending" {
                return Ok(own);
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let own = swarm.within("orchd does not start", started).await?;
    let state = &own.swarm.local_node_state;
    ensure!(
        own.swarm.control_available || state == "inactive",
        "this host is not an orchd manager (it is {state}): run this on a manager"
    );
    Ok(own)
}

/// Lets every host of the Swarm that answers join, managers as managers.
pub async fn bring(
    orchd: &Client,
    swarm: &Side<'_>,
    engine: &Info,
    encrypts: Option<bool>,
) -> Result<()> {
    let mut member = own(orchd, swarm).await?;
    if member.swarm.local_node_state == "inactive" {
        let address = &engine.swarm.node_addr;
        // A Swarm's firewalls lack the tunnel's port, so encryption could cut its services apart.
        let mut addresses = swarm.has.nodes.iter().map(|node| &node.status.addr);
        ensure!(
            encrypts.is_some() || !addresses.any(|own| own.parse().is_ok_and(is_public)),
            "the Swarm has public addresses. Open UDP 2377 between its nodes and pass \
             --encrypt-networks, or accept plain text with --encrypt-networks=false"
        );
        let labels = BTreeMap::from_iter(encrypts.map(|on| (ENCRYPT_NETWORKS, on.to_string())));
        let request = json!({
            "ListenAddr": LISTEN, "AdvertiseAddr": address, "DataPathPort": DATA_PATH_PORT,
            "DefaultAddrPool": [POOL], "SubnetSize": SUBNET_SIZE, "Spec": {"Labels": labels},
        });
        orchd.post("/swarm/init").body(&request)?.done().await?;
        output::line(&format!("Creating a new cluster at {address}"))?;
        member = own(orchd, swarm).await?;
    }
    let manager = manager_address(orchd, &member.swarm.node_id).await?;
    let there: Vec<Node> = orchd.get("/nodes").json().await?;
    let is_there = |node: &&Node| {
        let host = &node.description.hostname;
        there.iter().any(|node| node.description.hostname == *host)
    };
    let ready = |node: &&Node| node.status.state == "ready";
    let coming: Vec<&Node> = swarm
        .has
        .nodes
        .iter()
        .filter(|node| !is_there(node))
        .collect();
    let answering: Vec<&Node> = coming.iter().copied().filter(ready).collect();
    let joined = join(orchd, swarm, &answering, &manager).await;
    for node in coming.iter().filter(|node| !ready(node)) {
        let host = &node.description.hostname;
        output::diagnostic(&format!(
            "{host} does not answer: run this again when it is back"
        ));
    }
    // The tokens were in the Swarm's state, even if a host could not join.
    for (role, parameter) in [
        ("worker", "rotateWorkerToken"),
        ("manager", "rotateManagerToken"),
    ] {
        if answering.iter().any(|node| node.spec.role == role) {
            let now: Value = orchd.get("/swarm").json().await?;
            post_update(orchd, &now, now["Spec"].clone(), Some(parameter)).await?;
        }
    }
    joined
}

/// Lets hosts join, one after the other.
async fn join(orchd: &Client, swarm: &Side<'_>, nodes: &[&Node], manager: &str) -> Result<()> {
    let tokens: Value = orchd.get("/swarm").json().await?;
    for node in nodes {
        let host = &node.description.hostname;
        let role = if node.spec.role == "manager" {
            "Manager"
        } else {
            "Worker"
        };
        let token = tokens["JoinTokens"][role].as_str().unwrap_or_default();
        let words = [
            "swarm",
            "join",
            "--listen-addr",
            LISTEN,
            "--token",
            token,
            manager,
        ];
        let words = words.map(str::to_owned);
        if let Err(error) = helper::run(swarm, &node.id, &words, None).await {
            // A slow host is admitted, and continues to join after its answer.
            let admitted = has(orchd, |node| node.description.hostname == *host).await?;
            ensure!(admitted, "{host} cannot join: {error}");
        }
        let ready = wait_for(orchd, host);
        swarm
            .within(&format!("{host} has joined, but is not ready"), ready)
            .await?;
        output::line(&format!("{host} has joined as a {}", role.to_lowercase()))?;
    }
    Ok(())
}

async fn wait_for(orchd: &Client, host: &str) -> Result<()> {
    let is_ready = |node: &Node| node.description.hostname == host && node.status.state == "ready";
    while !has(orchd, is_ready).await? {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn has(orchd: &Client, is_meant: impl Fn(&Node) -> bool) -> Result<bool> {
    let nodes: Vec<Node> = orchd.get("/nodes").json().await?;
    Ok(nodes.iter().any(is_meant))
}

/// Creates the networks, secrets and configs that the Swarm has and orchd lacks. Fails if a service
/// would move from an encrypted network to a plain one.
pub async fn copy(orchd: &mut Side<'_>, swarm: &Side<'_>, own_node: &str) -> Result<()> {
    let lacks = |there: &[Value], object: &&Value| {
        name(object).is_some_and(|name| named(there, name).is_none())
    };
    for network in &swarm.has.networks {
        if let Some(advice) = missing_encryption(network, &orchd.has) {
            let name = name(network).unwrap_or_default();
            bail!("the network {name} {advice}, then run this command again");
        }
    }
    let networks = swarm.has.networks.iter().filter(|network| !is_own(network));
    for network in networks.filter(|network| lacks(&orchd.has.networks, network)) {
        make(
            orchd.client,
            "/networks/create",
            "network",
            network,
            &copy_of(network, &swarm.has.services),
        )
        .await?;
    }
    for config in swarm
        .has
        .configs
        .iter()
        .filter(|config| lacks(&orchd.has.configs, config))
    {
        make(
            orchd.client,
            "/configs/create",
            "config",
            config,
            &config["Spec"],
        )
        .await?;
    }
    secrets::copy(orchd, swarm, own_node).await?;
    orchd.has = read(orchd.client).await?;
    match tokio::time::timeout(MEETING, meet(orchd, swarm)).await {
        Ok(met) => met,
        Err(_) => {
            output::diagnostic(
                "Some containers of the Swarm are not on the copies of their networks yet: until \
                 they are, they and orchd's services do not find each other. `journalctl -u orchd` \
                 on their hosts says why",
            );
            Ok(())
        }
    }
}

/// Waits until the Swarm's containers are on the copies of their networks, where new services find
/// them.
async fn meet(orchd: &Side<'_>, swarm: &Side<'_>) -> Result<()> {
    let tasks = async |side: &Side<'_>, filters: Value| {
        let call = side.client.get("/tasks");
        let call = call.query("filters", &filters.to_string());
        call.json::<Vec<Value>>().await
    };
    let copies = orchd.has.networks.iter().filter(|network| is_copy(network));
    let copies: Vec<&str> = copies.filter_map(name).collect();
    let answers = |task: &Value| {
        let mut nodes = swarm.has.nodes.iter();
        nodes.any(|node| task["NodeID"] == node.id && node.status.state == "ready")
    };
    while !copies.is_empty() {
        // Containers of `docker run` are attachments there.
        let all = json!({
            "desired-state": {"running": true}, "runtime": {"container": true, "attachment": true},
        });
        let mut in_swarm = tasks(swarm, all).await?;
        in_swarm.retain(answers);
        let there = tasks(orchd, json!({"runtime": {"attachment": true}})).await?;
        let is_complete = |copy: &&str| on_network(&there, copy) >= on_network(&in_swarm, copy);
        if copies.iter().all(is_complete) {
            break;
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn make(
    orchd: &Client,
    path: &str,
    kind: &str,
    object: &Value,
    request: &Value,
) -> Result<()> {
    let name = name(object).unwrap_or_default();
    let made = orchd.post(path).body(request)?.json::<Created>().await;
    let made = made.with_context(|| format!("cannot copy the {kind} {name}"))?;
    warn(&made.warnings);
    Ok(output::line(&format!("Copied {kind} {name}"))?)
}
