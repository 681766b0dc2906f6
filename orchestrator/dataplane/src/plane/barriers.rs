//! Lets the owner save the ranges that have a barrier, and add these again after a boot.

use std::collections::BTreeSet;

use ipnet::IpNet;
use tokio::sync::watch;

use super::DataPlane;
use crate::error::Error;
use crate::netlink::Netlink;

/// The ranges of encrypted networks for which this host has a barrier: a route that refuses their
/// packets while the route into the network is missing. `None` until the networks are known.
pub type Barriers = Option<BTreeSet<IpNet>>;

impl DataPlane {
    /// This host's barriers; notified when they change.
    pub fn barriers(&self) -> watch::Receiver<Barriers> {
        self.barriers.subscribe()
    }

    /// Adds barriers to this thread's network namespace, which needs no data plane yet. One that is
    /// opened later keeps them until it knows the networks.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a barrier. The others are still added.
    pub async fn add_barriers(ranges: &BTreeSet<IpNet>) -> Result<(), Error> {
        let netlink = Netlink::open()?;
        let mut added = Ok(());
        for range in ranges {
            added = added.and(netlink.add_barrier(*range).await);
        }
        added
    }

    pub(super) fn show_barriers(&self) {
        if *self.barriers.borrow() != self.host.barriers {
            self.barriers.send_replace(self.host.barriers.clone());
        }
    }
}
