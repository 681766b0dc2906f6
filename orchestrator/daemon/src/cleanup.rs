//! `orchd cleanup`: for a host that orchd is removed from.

use orchd_node::agent;
use orchd_node::options::Options;
use orchd_node::plugin::{self, Driver};
use orchd_node::sockets::Sockets;

use super::state_dir::StateDir;

/// Removes what the swarm runs on this host, and the data plane. The membership stays: when orchd
/// starts again, it continues as this node, with new containers.
///
/// # Errors
///
/// When another orchd is running, or when something could not be removed.
pub async fn clean_up(options: &Options) -> anyhow::Result<()> {
    let dir = StateDir::open(&options.state_dir)?;
    let member = dir.membership().unwrap_or_else(|error| {
        let error = format!("{error:#}");
        tracing::warn!(error, "cannot tell which swarm this host is a member of");
        None
    });
    // The engine calls a network's driver before it removes the network.
    let sockets = Sockets::default().listen_to_engine(options)?;
    let driver = Driver::default();
    driver.dismiss();
    let serving = tokio::spawn(plugin::serve(driver, sockets));
    let node = member.as_ref().map(|member| &member.node_id);
    let owner = orchd_node::migrate::unconverted_owner(options);
    let cleaned = agent::cleanup(options, node.or(owner.as_ref())).await;
    serving.abort();
    // Its socket is removed when it has ended.
    drop(serving.await);
    cleaned?;
    if member.is_some() {
        tracing::info!(
            "this host is still a member of its swarm: remove the node on a manager (orchctl node \
             rm --force)"
        );
    }
    Ok(())
}
