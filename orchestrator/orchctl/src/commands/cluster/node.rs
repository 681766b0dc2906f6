//! `node ...`

use anyhow::{Context, Result};
use jiff::Timestamp;
use orch_api_types::orch::{Usage, Versions};
use serde_json::Value;

use crate::commands::{
    each, fail_with, fields, filters,
    inspect::inspect,
    lookup,
    service::{TaskQuery, print_tasks},
    volume::warn_of_left_data,
    warn,
};
use crate::{
    args::{ListFlags, MemberCommand, NodeInspect, NodePs, NodeUpdate, TokenRole},
    client::{Client, decode, segment, with_causes},
    model::{Info, Node},
    output, spec, view,
};

pub async fn run(client: &Client, command: MemberCommand) -> Result<()> {
    match command {
        MemberCommand::Ls(args) => list(client, &args).await,
        MemberCommand::Inspect(args) => inspect_nodes(client, &args).await,
        MemberCommand::Ps(args) => tasks(client, args).await,
        MemberCommand::Usage { format, nodes } => usage(client, &nodes, format.as_deref()).await,
        MemberCommand::Update(args) => update(client, &args).await,
        MemberCommand::Promote { nodes } => set_role(client, &nodes, TokenRole::Manager).await,
        MemberCommand::Demote { nodes } => set_role(client, &nodes, TokenRole::Worker).await,
        MemberCommand::Rm(args) => {
            each(&args.nodes, async |node| {
                warn_of_left_data(client, node, true).await;
                let mut call = client.delete(&format!("/nodes/{}", segment(node)));
                if args.force {
                    call = call.query("force", "1");
                }
                call.done().await?;
                Ok(node.to_owned())
            })
            .await
        }
    }
}

async fn list(client: &Client, args: &ListFlags) -> Result<()> {
    let mut call = client.get("/nodes");
    if let Some(filters) = filters::encode(&args.filters.filter) {
        call = call.query("filters", &filters);
    }
    let nodes: Vec<Node> = call.json().await?;
    let (info, versions) = match args.quiet {
        true => (Info::default(), Versions::default()),
        false => (client.get("/info").json().await?, versions(client).await),
    };
    let tls = info.swarm.cluster.map(|cluster| cluster.tls_info);
    let rows = view::node_rows(
        nodes,
        &info.swarm.node_id,
        &tls.unwrap_or_default(),
        &versions,
    );
    output::list(&view::NODES.render(&rows, args.format.as_deref(), args.quiet)?)?;
    Ok(())
}

async fn usage(client: &Client, references: &[String], format: Option<&str>) -> Result<()> {
    let mut ids = Vec::new();
    for reference in references {
        ids.push(decode::<Node>(&fetch(client, reference).await?)?.id);
    }
    let Usage { mut nodes, .. } = client.get_orch("/usage").json().await?;
    nodes.retain(|node| ids.is_empty() || ids.contains(&node.id));
    let rows = view::node_usage_rows(nodes);
    Ok(output::print(
        &view::NODE_USAGE.render(&rows, format, false)?,
    )?)
}

/// Each node's version of orchd; empty from Docker's own Swarm.
pub async fn versions(client: &Client) -> Versions {
    let asked = client.get("/orch/versions").json().await;
    asked.unwrap_or_default()
}

async fn fetch(client: &Client, reference: &str) -> Result<String> {
    let id = lookup::node_id(client, reference).await?;
    Ok(client
        .get(&format!("/nodes/{}", segment(&id)))
        .text()
        .await?)
}

async fn inspect_nodes(client: &Client, args: &NodeInspect) -> Result<()> {
    // As in docker, this format takes precedence over others.
    if !args.pretty && args.format.as_deref() != Some("pretty") {
        let fetch = async |reference: &str| fetch(client, reference).await;
        return inspect(&args.nodes, args.format.as_deref(), fields::NODE, fetch).await;
    }
    let mut text = String::new();
    for reference in &args.nodes {
        let node: Node = decode(&fetch(client, reference).await?)?;
        text += &(view::node_pretty(&node) + "\n");
    }
    Ok(output::report(&text)?)
}

async fn tasks(client: &Client, args: NodePs) -> Result<()> {
    let references = if args.nodes.is_empty() {
        vec!["self".to_owned()]
    } else {
        args.nodes
    };
    let mut ids = Vec::new();
    let mut failures = Vec::new();
    for reference in &references {
        match fetch(client, reference).await {
            Ok(found) => ids.push(decode::<Node>(&found)?.id),
            Err(error) => failures.push(with_causes(error.as_ref())),
        }
    }
    if !ids.is_empty() {
        let query = TaskQuery {
            filters: &args.filters.filter,
            key: "node",
            ids,
        };
        print_tasks(client, query, &args.view, Timestamp::now()).await?;
    }
    fail_with(failures)
}

/// The result of an edit.
pub(super) enum Edited {
    Posted,
    /// The node with this id needed no change.
    Unchanged(String),
}

/// Reads a node's spec, lets `change` edit it, and posts it unless there is nothing to change.
pub(super) async fn edit(
    client: &Client,
    reference: &str,
    change: impl FnOnce(Value) -> Result<Option<Value>>,
) -> Result<Edited> {
    let node: Value = client
        .get(&format!("/nodes/{}", segment(reference)))
        .json()
        .await?;
    let version = node["Version"]["Index"]
        .as_u64()
        .context("the node has no version")?;
    let id = node["ID"].as_str().unwrap_or(reference).to_owned();
    let Some(spec) = change(node["Spec"].clone())? else {
        return Ok(Edited::Unchanged(id));
    };
    let call = client.post(&format!("/nodes/{}/update", segment(&id)));
    call.query("version", &version.to_string())
        .body(&spec)?
        .done()
        .await?;
    Ok(Edited::Posted)
}

async fn update(client: &Client, args: &NodeUpdate) -> Result<()> {
    if args
        .availability
        .is_some_and(|wanted| wanted.as_str() == "drain")
    {
        warn_of_left_data(client, &args.node, false).await;
    }
    if args.role == Some(TokenRole::Manager) {
        warn_of_distance(client, &args.node).await;
    }
    edit(client, &args.node, |spec| {
        Ok(Some(spec::node::update(spec, args)?))
    })
    .await?;
    output::line(&args.node)?;
    Ok(())
}

/// Warns if a future manager is too far away for the tick. Docker cannot tell.
pub(super) async fn warn_of_distance(client: &Client, node: &str) {
    let call = client.get_orch(&format!("/nodes/{}/promotion/warnings", segment(node)));
    warn(&call.json::<Vec<String>>().await.unwrap_or_default());
}

/// Stops at the first node that is refused, because the others decide whether a manager can be
/// spared.
async fn set_role(client: &Client, nodes: &[String], role: TokenRole) -> Result<()> {
    for node in nodes {
        if role == TokenRole::Manager {
            warn_of_distance(client, node).await;
        }
        let changed = edit(client, node, |spec| Ok(spec::node::with_role(spec, role)?)).await?;
        output::line(&match (role, changed) {
            (_, Edited::Unchanged(id)) => format!("Node {id} is already a {}.", role.as_str()),
            (TokenRole::Manager, Edited::Posted) => {
                format!("Node {node} promoted to a manager in the swarm.")
            }
            (TokenRole::Worker, Edited::Posted) => format!("Manager {node} demoted in the swarm."),
        })?;
    }
    Ok(())
}
