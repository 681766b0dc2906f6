//! Carries out the steps of `node add`.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use orch_common::labels::cluster::ENCRYPT_NETWORKS;
use orch_common::labels::node::PUBLIC_ADDRESS;
use serde_json::{Value, json};

use super::checks::eventually;
use super::server::{Port, Server};
use super::target::{self, UNFINISHED};
use crate::args::TokenRole;
use crate::client::Client;
use crate::commands::{node, swarm};
use crate::model::Swarm;
use crate::provision::{Action, Deb, MANAGER_PORT, Role, Version, quorum_obstacle};
use crate::spec;

/// Time in which a node has to start, or to catch up as a manager.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns when the step has taken effect. `manager` is a manager of the cluster.
pub async fn perform(manager: &Client, server: &Server, action: &Action) -> Result<()> {
    match action {
        Action::Prepare => return server.prepare().await,
        Action::Install(package) => return server.install(package).await,
        Action::Upgrade(package) => return upgrade(manager, server, package).await,
        Action::OpenFirewall(command) => {
            return server.run_as_root(&["eval", command], None).await.map(drop);
        }
        Action::AdmitUser(user) => server.admit(user).await,
        Action::RecordAddress(address) => {
            let record = |mut spec: Value| {
                spec["Labels"][PUBLIC_ADDRESS] = json!(address);
                Ok(Some(spec))
            };
            edit_node(manager, server, record).await?;
        }
        Action::Create {
            address,
            encrypts,
            pools,
        } => {
            let mut labels = json!({ UNFINISHED: "unfinished" });
            if let Some(encrypts) = encrypts {
                labels[ENCRYPT_NETWORKS] = json!(encrypts.to_string());
            }
            let request = json!({ "DefaultAddrPool": pools, "Spec": { "Labels": labels } });
            enter(server, "/swarm/init", *address, request).await?;
        }
        Action::Join(address) => {
            let swarm: Swarm = manager.get("/swarm").json().await?;
            let managers = target::read(manager).await?.listeners();
            let request = json!({ "RemoteAddrs": managers, "JoinToken": swarm.join_tokens.worker });
            enter(server, "/swarm/join", *address, request).await?;
        }
        Action::Promote => {
            node::warn_of_distance(manager, &server.info().await?.swarm.node_id).await;
            let promote = |spec| Ok(spec::node::with_role(spec, TokenRole::Manager)?);
            edit_node(manager, server, promote).await?;
        }
    }
    wait_until_up(manager, server, None).await.map(drop)
}

async fn edit_node(
    manager: &Client,
    server: &Server,
    change: impl Fn(Value) -> Result<Option<Value>>,
) -> Result<()> {
    let id = server.info().await?.swarm.node_id;
    // A new node still reports about itself, which makes an update out of sequence.
    let edit = async || node::edit(manager, &id, &change).await;
    eventually(Duration::from_secs(5), edit).await.map(drop)
}

async fn enter(server: &Server, path: &str, address: IpAddr, mut request: Value) -> Result<()> {
    // A daemon that has just started is pending until it has read its state.
    let has_started = async || {
        let state = server.info().await?.swarm.local_node_state;
        ensure!(
            state != "pending",
            "orchd is still starting: see `journalctl -u orchd`"
        );
        Ok(())
    };
    eventually(Duration::from_secs(20), has_started).await?;
    request["ListenAddr"] = json!(format!("0.0.0.0:{MANAGER_PORT}"));
    request["AdvertiseAddr"] = json!(address);
    Ok(server.client.post(path).body(&request)?.done().await?)
}

async fn upgrade(manager: &Client, server: &Server, package: &Deb) -> Result<()> {
    server.install(package).await?;
    wait_until_up(manager, server, Some(package.version))
        .await
        .map(drop)
}

/// Waits until the cluster can do without this node for the time of a restart.
pub async fn await_quorum(manager: &Client, server: &Server) -> Result<()> {
    let own = server.info().await?.swarm;
    let is_dispensable = async || {
        let mut cluster = target::read(manager).await?;
        // The cluster notices a failure only after a while. Behind NAT, a host may be unable to
        // reach its own address.
        for node in &mut cluster.nodes {
            if let Some(address) = node.listener
                && node.is_up
                && node.id != own.node_id
            {
                node.is_up = server.connect(address).await? == Port::Open;
            }
        }
        match quorum_obstacle(&cluster, &own.node_id) {
            Some(reason) => bail!(reason),
            None => Ok(()),
        }
    };
    // The previous step may have caused an election.
    eventually(Duration::from_secs(30), is_dispensable).await
}

/// Waits until a host is a ready node, and returns its ID.
pub async fn wait_until_up(
    manager: &Client,
    server: &Server,
    version: Option<Version>,
) -> Result<String> {
    let login = &server.login;
    let unless_locked = async || {
        let own = server.info().await?.swarm;
        if own.local_node_state == "locked" {
            return Ok(None);
        }
        // A manager that knows of its own new state follows the log.
        let cluster = target::read(if own.control_available {
            &server.client
        } else {
            manager
        })
        .await?;
        let node = cluster.nodes.iter().find(|node| node.id == own.node_id);
        let node = node.with_context(|| format!("it is {} {}", own.local_node_state, own.error))?;
        ensure!(
            version.is_none_or(|wanted| wanted == node.version),
            "it last reported orchd {}",
            node.version
        );
        ensure!(
            node.is_up && own.control_available == (node.role != Role::Worker),
            node.why_not_up()
        );
        Ok(Some(own.node_id))
    };
    let id = eventually(TIMEOUT, unless_locked).await;
    id.with_context(|| format!("{login} is not ready (see `journalctl -u orchd` there)"))?
        .with_context(|| {
            format!(
                "the manager is locked: run `orchctl -H {} swarm unlock`",
                server.url
            )
        })
}

/// From now on, `node add` leaves the choice of managers to the user.
pub async fn mark_finished(manager: &Client) -> Result<()> {
    edit_cluster(manager, |spec| {
        if let Some(labels) = spec.get_mut("Labels").and_then(Value::as_object_mut) {
            labels.remove(UNFINISHED);
        }
    })
    .await
}

/// Records that the admin accepts plain text on public addresses.
pub async fn accept_plain_text(manager: &Client) -> Result<()> {
    let accept = |spec: &mut Value| spec["Labels"][ENCRYPT_NETWORKS] = json!("false");
    edit_cluster(manager, accept).await
}

async fn edit_cluster(manager: &Client, change: impl FnOnce(&mut Value)) -> Result<()> {
    let current: Value = manager.get("/swarm").json().await?;
    let mut spec = current["Spec"].clone();
    change(&mut spec);
    if spec != current["Spec"] {
        swarm::post_update(manager, &current, spec, None).await?;
    }
    Ok(())
}
