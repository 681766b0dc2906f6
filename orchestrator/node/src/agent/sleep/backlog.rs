//! Carries out what [`Backlog`] decides: probes the ports of waking tasks, and replays packets.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use orch_core::base::time::Timestamp;
use orch_core::projects::sleep::{ActivityReport, Backlog, Probe, REPORT_PERIOD};
use tokio::sync::watch;

use crate::netplane::NetPlane;

/// The pause after a refused probe, for each probe that is under way: all together make about 50
/// connections per second.
const PAUSE: Duration = Duration::from_millis(20);
/// The longest such pause, so that a port scan delays other clients only this much.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Serves the waiting clients, and shows their groups in `holding`.
pub async fn serve(plane: NetPlane, holding: watch::Sender<ActivityReport>) {
    while let Err(error) = follow(&plane, &holding).await {
        tracing::warn!(%error, "cannot read the packets for sleeping stacks; will retry");
        tokio::time::sleep(REPORT_PERIOD).await;
    }
}

async fn follow(plane: &NetPlane, holding: &watch::Sender<ActivityReport>) -> anyhow::Result<()> {
    let mut packets = plane.look(|plane| plane.held_packets()).await?;
    let (mut applied, mut backlog) = (plane.applied(), Backlog::default());
    let (mut probes, mut probed) = (FuturesUnordered::new(), BTreeSet::new());
    let began = Instant::now();
    let now = || Timestamp::default() + began.elapsed();
    loop {
        let steps = match &*applied.borrow_and_update() {
            Some(network) => backlog.review(network, now()),
            None => Default::default(),
        };
        for syn in &steps.replay {
            if let Err(error) = packets.replay(syn) {
                tracing::debug!(%error, "a held packet is left to its client's retransmission");
            }
        }
        let pause = PAUSE.saturating_mul(u32::try_from(steps.probes.len()).unwrap_or(u32::MAX));
        for port in steps.probes {
            if probed.insert(port) {
                probes.push(probe(port, pause.min(MAX_PAUSE)));
            }
        }
        let is_waiting = !steps.report.is_empty();
        // Under a flood, only the last client changes, which the next repetition reports.
        holding.send_if_modified(|shown| {
            let last = std::mem::replace(shown, steps.report);
            epochs(&last).ne(epochs(shown))
        });
        tokio::select! {
            attempts = packets.next() => for attempt in attempts? {
                backlog.add(attempt, now());
            },
            Some((port, is_ready)) = probes.next() => {
                probed.remove(&port);
                if is_ready {
                    backlog.set_listening(port, now());
                }
            }
            changed = applied.changed() => if changed.is_err() {
                return Ok(());
            },
            () = tokio::time::sleep(REPORT_PERIOD), if is_waiting => {}
        }
    }
}

fn epochs(report: &ActivityReport) -> impl Iterator<Item = u64> {
    report.values().map(|activity| activity.epoch)
}

async fn probe(port @ (_, address): Probe, pause: Duration) -> (Probe, bool) {
    let is_ready = orch_dataplane::is_ready(address).await;
    if !is_ready {
        tokio::time::sleep(pause).await;
    }
    (port, is_ready)
}
