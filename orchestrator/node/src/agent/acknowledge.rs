//! Reports to the managers which version of the data plane is applied on this host, and how many
//! connections it still sends to draining tasks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use orch_core::cluster::dispatch::Acknowledgement;
use orch_core::networking::network::Vni;
use orchd_link::ManagerClient;
use orchd_loops::Round;

use crate::netplane::{Applied, NetPlane, NetPlaneError};

/// Pause before connections are counted again, or a failed report is repeated.
const PAUSE: Duration = Duration::from_secs(1);

/// Reports a new state at once, and repeats that until a manager has taken it. Ends with the data
/// plane's owner.
pub async fn acknowledge(plane: NetPlane, client: ManagerClient) {
    let mut applied = plane.applied();
    let mut last_sent = None;
    loop {
        let now = applied.borrow_and_update().clone();
        let mut again = false;
        if let Some(now) = now {
            let _round = Round::begin();
            let said = look(&plane, &now).await;
            again = !now.draining.is_empty();
            if last_sent.as_ref() != Some(&said) {
                match client.acknowledge(&said).await {
                    Ok(()) => last_sent = Some(said),
                    Err(error) => {
                        tracing::debug!(version = now.version, %error, "not acknowledged yet");
                        again = true;
                    }
                }
            }
        }
        tokio::select! {
            changed = applied.changed() => match changed {
                // Another manager may lead now, which has no report yet.
                Ok(()) => last_sent = None,
                Err(_) => return,
            },
            () = tokio::time::sleep(PAUSE), if again => {}
        }
    }
}

async fn look(plane: &NetPlane, applied: &Applied) -> Acknowledgement {
    let live = if applied.draining.is_empty() {
        Some(BTreeMap::new())
    } else {
        match count(plane).await {
            Ok(mut live) => {
                live.retain(|endpoint, _| applied.draining.contains(endpoint));
                Some(live)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot count the connections of draining tasks");
                None
            }
        }
    };
    Acknowledgement {
        version: applied.version,
        live,
    }
}

/// Number of connections from this host to each endpoint.
type Live = BTreeMap<(Vni, IpAddr), u64>;

/// Reading the tables may take a second when they are full, and blocks.
async fn count(plane: &NetPlane) -> Result<Live, NetPlaneError> {
    let tables = plane.look(|plane| plane.flow_tables()).await?;
    let counted = tokio::task::spawn_blocking(move || tables.live_per_backend()).await;
    Ok(counted.map_err(|_| NetPlaneError::Closed)??)
}
