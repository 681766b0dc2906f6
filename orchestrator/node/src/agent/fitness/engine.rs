//! Probes the engine. A ping is cheap, but an engine also answers it while its containerd hangs. So
//! it is asked for its description too, less often.

use std::path::PathBuf;
use std::time::Duration;

use orch_core::objects::node::NodeDescription;
use orchd_loops::tick;
use tokio::sync::watch;
use tokio::time::Instant;

use super::check::Check;
use crate::engine::{Engine, EngineError};

/// Time between two descriptions.
const INFO_PERIOD: Duration = Duration::from_secs(10);
const CAUSE: &str = "engine unavailable: Docker Engine does not answer";

/// The engine's description of its host, and its directories, the data root first.
pub type EngineInfo = (NodeDescription, Vec<PathBuf>);

/// Never ends by itself.
pub(super) async fn watch(
    engine: Engine,
    mut ping: Check,
    mut describe: Check,
    info: watch::Sender<Option<EngineInfo>>,
) {
    let mut due = Instant::now();
    loop {
        let describing = async {
            let found = engine.describe_with_folders().await;
            answered(found.map(|found| drop(info.send_replace(Some(found)))))
        };
        if !ping
            .run(CAUSE, async { answered(engine.ping().await) })
            .await
        {
            due = Instant::now();
        } else if due <= Instant::now() && describe.run(CAUSE, describing).await {
            due = tick::next(INFO_PERIOD);
        }
        ping.pause().await;
    }
}

/// A refusal, such as that of an authorization plugin, is an answer.
fn answered(outcome: Result<(), EngineError>) -> Result<(), String> {
    match outcome {
        Err(error) if error.is_unreachable() => Err(CAUSE.to_owned()),
        Ok(()) | Err(_) => Ok(()),
    }
}
