//! Asks the hosts that the managers count as lost whether they still answer: when only orchd is
//! down, containers and connections continue.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Owner;

/// Time between two questions to a host that answers.
const PAUSE: Duration = Duration::from_secs(1);

/// Questions that have no answer yet.
pub(super) type Asking = Option<JoinHandle<io::Result<BTreeSet<IpAddr>>>>;

impl Owner {
    /// Asks the hosts that may be lost.
    pub(super) fn ask_hosts(&mut self) {
        self.ask_at = None;
        let hosts = self.plane.doubtful_hosts();
        if hosts.is_empty() || self.asking.is_some() {
            return;
        }
        let (prober, nonce) = (self.plane.prober(), rand::random());
        let ask = move || prober.lost(&hosts, nonce);
        self.asking = Some(tokio::task::spawn_blocking(ask));
    }

    /// Ends the connections to hosts that did not answer, and asks the others again later.
    pub(super) fn give_up(&mut self, silent: io::Result<BTreeSet<IpAddr>>) {
        self.asking = None;
        self.ask_at = Some(Instant::now() + PAUSE);
        match silent.map(|silent| self.plane.give_up(&silent)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot reset connections to lost hosts"),
            Err(error) => tracing::warn!(%error, "cannot probe peer nodes"),
        }
    }
}
