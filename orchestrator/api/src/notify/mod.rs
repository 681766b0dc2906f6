//! Sends notifications while this manager leads. [`orch_core::monitoring::notify`] decides what is
//! due.
//!
//! One loop looks for problems, and each receiver has a task of its own, so one that hangs delays
//! nobody. Nothing runs without a receiver.

pub mod endpoint;
mod format;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_core::monitoring::notify::{self, Failure, Message, Outbox};
use orch_core::monitoring::problems::Findings;
use orch_core::objects::Receiver;
use orch_core::store::State;
use orchd_cluster::manager::{ManagerHandle, now};
use orchd_cluster::rpc::control::Control;
use orchd_loops::{Round, observe, observe_now};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::context::Api;
use endpoint::Endpoint;

/// Shortest pause between two searches for problems.
const PAUSE: Duration = Duration::from_secs(3);
/// In a large cluster, the pause is this many times as long as a search takes.
const PAUSE_FACTOR: u32 = 20;
/// The pause stays well below the period of heartbeats.
const LONGEST_PAUSE: Duration = Duration::from_secs(20);

/// Runs for as long as the daemon does.
pub async fn follow(api: Api) {
    api.while_leading(lead).await;
}

/// Dropping it ends the receivers' tasks.
async fn lead(control: Control) -> Option<()> {
    let manager = control.manager();
    let (mut states, found) = (manager.watch(), watch::Sender::default());
    let mut tasks = BTreeMap::<_, AbortOnDropHandle<()>>::new();
    loop {
        let state = manager.state();
        // Only a panic ends a task.
        tasks.retain(|_, task| !task.is_finished());
        let wanted = state.receivers().map(|receiver| {
            let key = (receiver.name.clone(), receiver.meta.created_at);
            let task = tasks.remove(&key).unwrap_or_else(|| {
                let informing = inform(
                    manager.clone(),
                    Receiver::clone(receiver),
                    found.subscribe(),
                );
                AbortOnDropHandle::new(tokio::spawn(observe("notification delivery", informing)))
            });
            (key, task)
        });
        tasks = wanted.collect();
        if tasks.is_empty() {
            states
                .wait_for(|state| state.receivers().next().is_some())
                .await
                .ok()?;
            continue;
        }
        let round = Round::begin();
        let mut pause = PAUSE;
        if let Ok(usage) = manager.usage().await {
            let began = Instant::now();
            let search = move || Findings::of(&state, usage.reports(), now());
            let search = || observe_now("notifications", search);
            if let Ok(Ok(findings)) = tokio::task::spawn_blocking(search).await {
                found.send_replace(Arc::new(findings));
            }
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE, LONGEST_PAUSE);
        }
        drop(round);
        sleep(pause).await;
    }
}

/// Acts after each search, so heartbeats stop if the searches do.
async fn inform(
    manager: ManagerHandle,
    mut receiver: Receiver,
    mut found: watch::Receiver<Arc<Findings>>,
) {
    let mut outbox = Outbox::resume(&receiver, now());
    while found.changed().await.is_ok() {
        let _round = Round::begin();
        let findings = Arc::clone(&found.borrow_and_update());
        // A leader that has lost its quorum, and does not know that yet, stays silent.
        if let Some(message) = outbox.poll(&findings, now())
            && let Ok(state) = manager.current().await
        {
            match send(&state, &receiver, &message).await {
                Ok(()) => outbox.delivered(&message, now()),
                Err(failure) => {
                    tracing::warn!(
                        receiver = receiver.name,
                        error = failure.error,
                        "cannot send a notification"
                    );
                    outbox.failed(failure, now());
                }
            }
        }
        let delivery = outbox.delivery();
        if delivery != receiver.delivery {
            let next = Receiver {
                delivery: delivery.clone(),
                ..receiver.clone()
            };
            let written = manager.write(|tx| {
                notify::record(tx, next);
                Ok(())
            });
            if written.await.is_ok() {
                receiver.delivery = delivery;
            }
        }
    }
}

/// Makes one attempt.
pub async fn send(state: &State, receiver: &Receiver, message: &Message) -> Result<(), Failure> {
    let endpoint = Endpoint::parse(&receiver.url, receiver.format).map_err(endpoint::failure)?;
    let request = format::request(state, receiver, message, now()).map_err(endpoint::failure)?;
    endpoint.send(request).await
}
