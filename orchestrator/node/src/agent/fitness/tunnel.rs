//! Probes whether any other node answers through the tunnel, and so reaches this node's data
//! address. While one does, that costs one packet per probe, whatever the size of the cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use orchd_link::ManagerClient;
use orchd_loops::round;
use rand::seq::IteratorRandom as _;

use super::check::Check;
use crate::netplane::{NetPlane, NetPlaneError};

/// Time that a peer's kernel has to answer.
const TIMEOUT: Duration = Duration::from_millis(900);
/// The number of peers that are probed when the usual one is silent.
const SAMPLE: usize = 32;

/// `tunnels` fails while no peer answers, and `own_address` if that is because this host has lost
/// `address`. Never ends by itself.
pub(super) async fn watch(
    plane: NetPlane,
    client: ManagerClient,
    address: IpAddr,
    mut tunnels: Check,
    mut own_address: Check,
) {
    let mut peers = Peers::default();
    loop {
        // Without a session the list of peers may be stale, and the leader probes this node itself.
        client.connected_at_last().await;
        // The pause overlaps the wait for answers, so that a failed probe takes one step in all.
        let (reached, ()) = tokio::join!(round(peers.any_answers(&plane)), tunnels.pause());
        let is_isolated = match reached {
            Ok(Some(reached)) => !reached,
            Ok(None) => continue,
            Err(error) => {
                tracing::debug!(%error, "cannot probe the tunnels");
                false
            }
        };
        tunnels.record(match is_isolated {
            true => Err("no peer answers".to_owned()),
            false => Ok(()),
        });
        own_address.record(match is_isolated && is_missing(address) {
            true => Err(format!(
                "data address lost: the host no longer has {address}"
            )),
            false => Ok(()),
        });
    }
}

#[derive(Default)]
struct Peers {
    /// The peers at the last probe. Newer ones may not know this node yet, and drop its packets.
    known: BTreeSet<IpAddr>,
    /// One that answered then.
    responsive: Option<IpAddr>,
}

impl Peers {
    /// Whether a peer answers, or there is none; `None` if all of them are new.
    async fn any_answers(&mut self, plane: &NetPlane) -> Result<Option<bool>, NetPlaneError> {
        let current: BTreeSet<IpAddr> = plane
            .look(|plane| Ok(plane.prober().peers().collect()))
            .await?;
        let settled = &current & &self.known;
        self.known = current;
        if settled.is_empty() {
            return Ok(self.known.is_empty().then_some(true));
        }
        let probed = match self.responsive.filter(|peer| settled.contains(peer)) {
            Some(peer) => BTreeSet::from([peer]),
            None => BTreeSet::from_iter(settled.into_iter().sample(&mut rand::rng(), SAMPLE)),
        };
        let silent = plane.silent(probed.clone(), TIMEOUT).await?;
        self.responsive = probed.difference(&silent).copied().choose(&mut rand::rng());
        Ok(Some(self.responsive.is_some()))
    }
}

/// Binding a socket would not tell: hosts with floating addresses often allow any address there.
fn is_missing(address: IpAddr) -> bool {
    nix::ifaddrs::getifaddrs().is_ok_and(|interfaces| {
        !interfaces.filter_map(|found| found.address).any(|own| {
            own.as_sockaddr_in().is_some_and(|v4| v4.ip() == address)
                || own.as_sockaddr_in6().is_some_and(|v6| v6.ip() == address)
        })
    })
}
