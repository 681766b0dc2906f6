//! Tells a node which copies of a volume exist at this moment, so that it can decide about its own.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use orch_core::agent::deletion::Evidence;
use orch_core::ids::{CopyId, NodeId};
use orch_core::objects::disk::{DiskCopy, DiskState};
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
    id: String,
    path: String,
    /// A node of 0.4.0 does not send it.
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
    let current = record.and_then(|record| record.current.as_ref());
    let mut evidence = Evidence::default();
    for (node, response) in join_all(responses).await {
        let Ok(found) = response else { continue };
        let own = current.filter(|copy| copy.place.node == *node);
        evidence.has_owner_responded |= own.is_some();
        let copies = found.into_iter();
        let copies = copies.filter_map(|found| into_copy(found, own.map(|copy| &copy.id)));
        evidence.copies.extend(copies);
    }
    evidence
}

/// A node of 0.4.0 only shows that the `current` copy is in its engine's volume.
fn into_copy(found: Found, current: Option<&CopyId>) -> Option<DiskCopy> {
    found.copy.or_else(|| {
        let id = current.filter(|id| id.as_str() == found.id && !found.path.contains(&found.id))?;
        Some(DiskCopy {
            id: id.clone(),
            state: DiskState::Active,
            is_in_place: true,
            is_empty: false,
            lineage: None,
            as_of: None,
        })
    })
}
