//! Tells a node which copies of a volume exist at this moment, so that it can decide about its own.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use orch_core::base::ids::NodeId;
use orch_core::objects::disk::DiskCopy;
use orch_core::tasks::agent::deletion::Evidence;
use orchd_cluster::rpc::control::Control;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::peers::call;

/// `GET` with `name=NAME`: the copies on a node. Only managers can call it.
pub const NODE_VOLUMES_PATH: &str = "/orch/node-volumes";
const TIMEOUT: Duration = Duration::from_secs(8);

/// The part of a node's response that matters here.
#[derive(Debug, Deserialize)]
struct Found {
    /// `None` for data without a marker.
    copy: Option<DiskCopy>,
}

/// Asks the nodes that are known to have a copy. This manager's state only says whom to ask.
pub(super) async fn gather(manager: &Control, name: &str) -> Evidence {
    let state = manager.state();
    let record = state.volume_by_name(name);
    let listed = BTreeSet::<&NodeId>::from_iter(record.iter().flat_map(|known| known.nodes()));
    let nodes = state.nodes().filter(|node| {
        node.may_serve() && (listed.contains(&node.id) || node.disk_volume(name).is_some())
    });
    let encoded = utf8_percent_encode(name, NON_ALPHANUMERIC);
    let path = &format!("{NODE_VOLUMES_PATH}?name={encoded}&unmeasured=true");
    let responses = nodes.map(|node| async move {
        let asking = call::json_within::<Vec<Found>>(manager, &node.id, Method::GET, path, TIMEOUT);
        (&node.id, asking.await)
    });
    let owner = record.and_then(|record| record.owner());
    let mut evidence = Evidence::default();
    for (node, response) in join_all(responses).await {
        let Ok(found) = response else { continue };
        evidence.has_owner_responded |= owner == Some(node);
        let copies = found.into_iter().filter_map(|found| found.copy);
        evidence.copies.extend(copies);
    }
    evidence
}
