//! Names to ids and back.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};

use super::filters;
use crate::{
    client::{Client, segment},
    flags::FileReference,
    model::{Info, Network, Node, Service},
    spec::Resolved,
};

/// Replaces `self` by the id of the node that answers. If that is in no swarm, fails with the
/// daemon's message.
pub async fn node_id(client: &Client, reference: &str) -> Result<String> {
    if reference != "self" {
        return Ok(reference.to_owned());
    }
    let info: Info = client.get("/info").json().await?;
    if !info.swarm.node_id.is_empty() {
        return Ok(info.swarm.node_id);
    }
    // Without a node id this fails, with the daemon's message.
    client.get("/nodes").done().await?;
    bail!("this daemon has no node ID: it is not part of a swarm")
}

/// The ids of networks in the swarm.
pub async fn networks(
    client: &Client,
    names: impl Iterator<Item = &str>,
) -> Result<BTreeMap<String, String>> {
    let mut ids = BTreeMap::new();
    for name in names {
        let call = client
            .get(&format!("/networks/{}", segment(name)))
            .query("scope", "swarm");
        let network: Network = call.json().await?;
        ids.insert(name.to_owned(), network.id);
    }
    Ok(ids)
}

/// The ids of all networks, secrets and configs that a service's flags name.
pub async fn resolve(
    client: &Client,
    network_names: impl Iterator<Item = &str>,
    secrets: &[FileReference],
    configs: &[FileReference],
) -> Result<Resolved> {
    Ok(Resolved {
        networks: networks(client, network_names).await?,
        secrets: files(client, "/secrets", secrets).await?,
        configs: files(client, "/configs", configs).await?,
    })
}

async fn files(
    client: &Client,
    path: &str,
    references: &[FileReference],
) -> Result<BTreeMap<String, String>> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Named {
        #[serde(rename = "ID")]
        id: String,
        spec: Spec,
    }
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Spec {
        name: String,
    }
    if references.is_empty() {
        return Ok(BTreeMap::new());
    }
    let names: Vec<String> = references.iter().map(|file| file.source.clone()).collect();
    let filters = filters::encode_with(&[], "name", &names);
    let found: Vec<Named> = client.get(path).query("filters", &filters).json().await?;
    let found: BTreeMap<String, String> = found
        .into_iter()
        .map(|named| (named.spec.name, named.id))
        .collect();
    if let Some(missing) = names.iter().find(|name| !found.contains_key(*name)) {
        let one = client.get(&format!("{path}/{}", segment(missing)));
        let hint = one.done().await.map_err(|error| error.hint().to_owned());
        let noun = path.trim_start_matches('/').trim_end_matches('s');
        bail!(
            "{noun} not found: {missing}{}",
            hint.err().unwrap_or_default()
        );
    }
    Ok(found)
}

/// Hostnames of all nodes, by id.
pub async fn hostnames(client: &Client) -> Result<BTreeMap<String, String>> {
    let nodes: Vec<Node> = client.get("/nodes").json().await?;
    Ok(nodes
        .into_iter()
        .map(|node| (node.id, node.description.hostname))
        .collect())
}

/// Names of the services with these ids, by id.
pub async fn service_names(
    client: &Client,
    ids: &BTreeSet<String>,
) -> Result<BTreeMap<String, String>> {
    let services: Vec<Service> = client.get("/services").json().await?;
    let wanted = services
        .into_iter()
        .filter(|service| ids.contains(&service.id));
    Ok(wanted
        .map(|service| (service.id, service.spec.name))
        .collect())
}
