//! Keeps the configuration file of this node's HTTP proxy current.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::networking::http::proxy::ProxyConfig;
use orch_core::networking::http::traefik::{self, Generations, Setup};
use orch_dataplane::NameServer;
use orchd_loops::round;
use tokio::sync::watch;

use super::files::Files;
use crate::challenge::Assigned;
use crate::netplane::Applied;

/// Each write costs the proxy a reload, so changes in this time are written together.
const WRITE_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// All that the file depends on.
#[derive(Clone, PartialEq)]
struct Content {
    config: Arc<ProxyConfig>,
    generations: Generations,
    setup: Setup,
}

/// Follows the backends that the data plane has `applied`, not those that are only assigned: the
/// proxy's new connections must already go to the new tasks.
pub async fn configure(
    files: Files,
    mut assigned: Assigned,
    mut applied: watch::Receiver<Option<Applied>>,
) {
    let mut written = None;
    loop {
        let wanted = content(&mut assigned, &mut applied);
        if let Some(wanted) = wanted.filter(|wanted| written.as_ref() != Some(wanted)) {
            if let Err(error) = round(write(files.clone(), wanted.clone())).await {
                tracing::error!(%error, "cannot write the configuration of the HTTP proxy; will retry");
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            written = Some(wanted);
            tokio::time::sleep(WRITE_PAUSE).await;
        }
        tokio::select! {
            Ok(()) = assigned.changed() => {}
            Ok(()) = applied.changed() => {}
            else => return,
        }
    }
}

/// `None` until both are known. A running proxy keeps its file meanwhile.
fn content(
    assigned: &mut Assigned,
    applied: &mut watch::Receiver<Option<Applied>>,
) -> Option<Content> {
    let assignment = assigned.borrow_and_update().clone()?;
    let config = Arc::clone(&assignment.http);
    let frontends = applied.borrow_and_update().as_ref()?.frontends.clone();
    let generations = config
        .gateway
        .map(|gateway| traefik::generations(gateway, &frontends));
    Some(Content {
        config,
        generations: generations.unwrap_or_default(),
        setup: Setup::new(&assignment.tasks),
    })
}

async fn write(files: Files, content: Content) -> io::Result<()> {
    let Content {
        config,
        generations,
        setup,
    } = content;
    let write = move || {
        let node = config
            .gateway
            .map(|gateway| SocketAddr::new(gateway.address, NameServer::CHALLENGE_PORT));
        let text = node.map(|node| traefik::render(&config, node, &generations, &setup));
        files.configure_proxy(text.as_deref())
    };
    tokio::task::spawn_blocking(write).await?
}
