//! Measures the round trips to the other hosts, from which the data plane sets TCP's timers.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::Owner;

/// The round trip to each host that has answered.
pub(super) type Answers = io::Result<BTreeMap<IpAddr, Duration>>;

impl Owner {
    /// Probes the hosts that are due, unless a probe is under way.
    pub(super) fn measure_round_trips(&mut self) {
        if self.measuring.is_some() {
            return;
        }
        let hosts = self.plane.unmeasured_hosts();
        if !hosts.is_empty() {
            let (prober, nonce) = (self.plane.prober(), rand::random());
            let measure = move || prober.round_trips(&hosts, nonce);
            self.measuring = Some(tokio::task::spawn_blocking(measure));
        }
    }

    pub(super) fn set_round_trips(&mut self, answers: Answers) {
        self.measuring = None;
        match answers.map(|answers| self.plane.set_round_trips(&answers)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot set the timers of TCP"),
            Err(error) => tracing::debug!(%error, "cannot measure the round trips to peer nodes"),
        }
    }
}

/// Probes that are under way.
pub(super) type Measuring = Option<JoinHandle<Answers>>;
