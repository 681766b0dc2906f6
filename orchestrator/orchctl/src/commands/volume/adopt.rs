//! `volume adopt`, which says what it has changed.

use std::collections::BTreeMap;

use anyhow::Result;
use orch_api_types::orch::{VolumeCopy, Volumes};

use super::act;
use crate::client::Client;
use crate::output;

pub(super) async fn run(client: &Client, name: &str, node: &str, copy: Option<&str>) -> Result<()> {
    let before = current_copies(client).await?;
    let call = act(client, name, "adopt").query("node", node);
    call.query("copy", copy.unwrap_or_default()).done().await?;
    output::line(name)?;
    let after = current_copies(client).await.unwrap_or_default();
    let Some(adopted) = after.get(name) else {
        return Ok(());
    };
    let node = &adopted.node;
    if before
        .get(name)
        .is_some_and(|former| former.id == adopted.id)
    {
        output::diagnostic(&format!(
            "{name} keeps its current copy on {node}. For another one, pass --copy with an ID from \
             \"orchctl volume inspect {name}\"."
        ));
        return Ok(());
    }
    for (volume, copy) in after.iter().filter(|(_, copy)| copy.node == *node) {
        if let Some(former) = before.get(volume).filter(|former| former.id != copy.id) {
            output::diagnostic(&format!(
                "{volume} continues with copy {} on {node}, instead of copy {} on {}.",
                copy.id, former.id, former.node
            ));
        }
    }
    Ok(())
}

/// Those of the tracked volumes, by name.
async fn current_copies(client: &Client) -> Result<BTreeMap<String, VolumeCopy>> {
    let all: Volumes = client.get_orch("/volumes").json().await?;
    let current = all.volumes.into_iter().filter_map(|volume| {
        let mut copies = volume.copies.into_iter();
        let current = copies.find(|copy| copy.current && !copy.id.is_empty())?;
        Some((volume.name, current))
    });
    Ok(current.collect())
}
