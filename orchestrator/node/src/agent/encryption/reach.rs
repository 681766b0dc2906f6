//! Tests which hosts the encrypted tunnel reaches, and resets the peers of silent ones.
//! [`Reach`] draws the conclusions.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use orch_core::networking::reach::{Reach, Test, WHILE_FAILING};
use orch_dataplane::{EncryptedTunnel, Reached};

use crate::netplane::{NetPlane, NetPlaneError, probe};

/// Tests all hosts, and returns the pause until the next test. Without `knocks`, their ports count
/// as open.
///
/// The questions also open the sessions with hosts that this one does not greet. Those in the plain
/// tunnel have the full size, so that routers report a path that has become smaller: they would cut
/// WireGuard's packets without a word.
pub async fn test(
    reach: &mut Reach,
    plane: &NetPlane,
    tunnel: &EncryptedTunnel,
    knocks: bool,
) -> Result<Duration, NetPlaneError> {
    static FIRST_TEST: LazyLock<Instant> = LazyLock::new(Instant::now);
    let probers = plane.look(|plane| Ok((plane.prober(), plane.encrypted_prober(None))));
    let (plain, Some(encrypted)) = probers.await? else {
        return Ok(WHILE_FAILING);
    };
    let now = FIRST_TEST.elapsed();
    let (asker, mut knocker) = (encrypted.clone(), encrypted.clone());
    knocker.skip_ports(|host| !knocks || reach.is_open(host, now));
    let (mut plain, answering, closed) = tokio::try_join!(
        probe(move |nonce| plain.run(nonce)),
        probe(move |nonce| asker.answering(nonce)),
        probe(move |_| knocker.closed()),
    )?;
    plain.retain(|_, reached| !matches!(reached, Reached::Silent | Reached::NoAddress(_)));
    let test = Test {
        present: plain.into_keys().collect(),
        down: tunnel.down.clone(),
        with_keys: tunnel.published.keys().copied().collect(),
        asked: encrypted.hosts().collect(),
        answering,
        closed,
    };
    let pause = reach.note(&test, now);
    let hosts = reach.take_resets(now);
    if hosts.is_empty() {
        return Ok(pause);
    }
    tracing::warn!(
        ?hosts,
        "the encrypted tunnel to these hosts is silent; restarting it. If that repeats, this \
         host's port may be closed: run \"orchctl doctor\" on one of them"
    );
    plane.reset_peers(hosts).await?;
    // The next test opens the new sessions.
    Ok(Duration::ZERO)
}
