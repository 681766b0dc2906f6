//! Finds out when the routed ports of a starting task accept connections.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use orch_core::base::ids::TaskId;
use orchd_loops::keep;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use super::task_process::TaskProcess;

/// The pause between two attempts is a tenth of the wait so far, within these limits.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(1);

/// A port that has accepted a connection.
pub(super) struct OpenPort {
    pub task: TaskId,
    pub port: u16,
}

/// What is known about the routed ports of one task.
#[derive(Default)]
pub(super) struct Readiness {
    pub open: BTreeSet<u16>,
    probe: Option<PortProbe>,
}

/// Connects to one port until that succeeds, or until it is dropped.
struct PortProbe {
    process: TaskProcess,
    port: u16,
    worker: AbortHandle,
}

impl Readiness {
    /// Probes the first of the `awaited` ports that is not known to be open.
    pub fn follow(
        &mut self,
        process: TaskProcess,
        awaited: &BTreeSet<u16>,
        results: &mpsc::Sender<OpenPort>,
    ) {
        let Some(&port) = awaited.difference(&self.open).next() else {
            self.probe = None;
            return;
        };
        let is_probed = |probe: &PortProbe| probe.port == port && probe.process == process;
        if !self.probe.as_ref().is_some_and(is_probed) {
            let handles = (process.clone(), results.clone());
            let probing = keep("port checks", handles, move |(process, results)| {
                await_port(process, port, results)
            });
            let worker = tokio::spawn(probing).abort_handle();
            self.probe = Some(PortProbe {
                process,
                port,
                worker,
            });
        }
    }

    /// The port for which the task waits.
    pub fn closed_port(&self) -> Option<u16> {
        Some(self.probe.as_ref()?.port)
    }
}

impl Drop for PortProbe {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

async fn await_port(process: TaskProcess, port: u16, results: mpsc::Sender<OpenPort>) {
    let (server, began) = (SocketAddr::new(process.address, port), Instant::now());
    loop {
        let connecting = async { process.socket().await?.connect(server).await };
        if matches!(timeout(TIMEOUT, connecting).await, Ok(Ok(_))) {
            break;
        }
        sleep((began.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
    _ = results
        .send(OpenPort {
            task: process.task,
            port,
        })
        .await;
}
