//! Reports to the managers which volumes this host has, so that tasks find their own again.

use std::time::Duration;

use orchd_link::ManagerClient;

use crate::engine::Engine;

/// A new volume is reported within this time.
const PERIOD: Duration = Duration::from_secs(10);

/// Checks regularly, and reports changes. Never ends by itself.
pub async fn watch(engine: Engine, client: ManagerClient) {
    let mut reported = client.reported();
    loop {
        tokio::time::sleep(PERIOD).await;
        let volumes = match engine.local_volumes().await {
            Ok(volumes) => volumes,
            Err(error) => {
                tracing::debug!(%error, "the engine's volumes are not known for now");
                continue;
            }
        };
        if !reported.lacks(&volumes) {
            continue;
        }
        match client.report_volumes(&volumes).await {
            Ok(()) => reported.note(volumes),
            Err(error) => tracing::debug!(%error, "this host's volumes are not reported yet"),
        }
    }
}
