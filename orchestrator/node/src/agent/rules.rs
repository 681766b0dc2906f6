//! Reports to the managers which firewall rules and listeners new published ports must respect.

use std::io;
use std::time::Duration;

use orch_core::objects::HostRules;
use orchd_link::ManagerClient;
use orchd_link::reported::Reported;
use orchd_loops::Periodic;

use crate::listeners;

/// The loop that reports them.
pub struct Rules {
    reported: Reported<HostRules>,
    client: ManagerClient,
    has_looked: bool,
}

impl Rules {
    pub fn new(client: ManagerClient) -> Self {
        Self {
            reported: client.reported(),
            client,
            has_looked: false,
        }
    }
}

impl Periodic for Rules {
    /// Each round starts iptables and nft, which an idle node should seldom do.
    const PERIOD: Duration = Duration::from_secs(60);

    async fn round(&mut self) {
        self.has_looked = true;
        let Self {
            reported, client, ..
        } = self;
        let looked = tokio::task::spawn_blocking(listeners::host_rules).await;
        match looked.map_err(io::Error::other).flatten() {
            Ok(rules) => {
                let send = async |rules: &HostRules| client.report_rules(rules).await;
                reported.send("this host's rules", rules, send).await;
            }
            Err(error) => tracing::warn!(%error, "cannot tell on which ports sshd listens"),
        }
    }

    /// A new cluster's first service may come at once.
    async fn woken(&mut self) {
        if self.has_looked {
            std::future::pending().await
        }
    }
}
