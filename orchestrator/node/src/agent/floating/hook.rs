//! Runs `--address-hook` on the holder of a floating IP.
//!
//! The hook is repeated after it has succeeded, because a late call of the previous holder may
//! still take effect. It runs only while a session confirms that this node is the holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use orch_core::objects::floating::{Claim, Obstacle};
use orchd_link::ManagerClient;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Failures after which another node should try.
const ATTEMPTS: u32 = 3;
/// The pauses begin with these, and double up to [`LONGEST_PAUSE`].
const AFTER_FAILURE: Duration = Duration::from_secs(1);
const AFTER_SUCCESS: Duration = Duration::from_secs(4);
/// Also the time for which a node whose hook has failed is passed over.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Bytes of standard error that go into the report.
const MESSAGE_BYTES: usize = 200;

/// The hook's part of a node's report on an address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    pub obstacle: Option<Obstacle>,
    pub claim: Option<(u32, Claim)>,
}

pub(super) type Outcomes = watch::Sender<BTreeMap<IpAddr, Outcome>>;

#[derive(Clone)]
pub(super) struct Hook {
    pub path: PathBuf,
    pub timeout: Duration,
    pub client: ManagerClient,
    pub outcomes: Outcomes,
}

impl Hook {
    /// Acquires an address again and again, until the guard is dropped.
    pub fn start(&self, (address, epoch): (IpAddr, u32)) -> DropGuard {
        let (hook, ended) = (self.clone(), CancellationToken::new());
        let guard = ended.clone().drop_guard();
        tokio::spawn(async move {
            ended.run_until_cancelled(hook.repeat(address, epoch)).await;
            tokio::time::sleep(LONGEST_PAUSE).await;
            hook.outcomes.send_if_modified(|all| {
                let claim = all.get(&address).and_then(|outcome| outcome.claim.as_ref());
                claim.is_some_and(|(last, _)| *last == epoch) && all.remove(&address).is_some()
            });
        });
        guard
    }

    async fn repeat(&self, address: IpAddr, epoch: u32) {
        let (mut successes, mut failures) = (0_u32, 0_u32);
        loop {
            self.client.connected_at_last().await;
            let (claim, first, count) = match self.run(address).await {
                Ok(()) => {
                    (successes, failures) = (successes.saturating_add(1), 0);
                    (Claim::Held, AFTER_SUCCESS, successes)
                }
                Err(error) => {
                    tracing::warn!(%address, error, "the address hook has failed");
                    failures = failures.saturating_add(1);
                    (Claim::Failed(error), AFTER_FAILURE, failures)
                }
            };
            // Once the address is here, an outage of the cloud's API is no reason to move it.
            let obstacle = match &claim {
                Claim::Failed(error) if successes == 0 && failures >= ATTEMPTS => {
                    Some(Obstacle::HookFailed(error.clone()))
                }
                Claim::Failed(_) | Claim::Held | Claim::InUse(_) | Claim::Superseded => None,
            };
            let claim = Some((epoch, claim));
            self.outcomes
                .send_modify(|all| drop(all.insert(address, Outcome { obstacle, claim })));
            let pause = first.saturating_mul(2_u32.saturating_pow(count - 1));
            tokio::time::sleep(pause.min(LONGEST_PAUSE)).await;
        }
    }

    async fn run(&self, address: IpAddr) -> Result<(), String> {
        let mut command = Command::new(&self.path);
        command
            .args(["acquire", &address.to_string()])
            .process_group(0);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let cannot_run = |error| format!("cannot run {}: {error}", self.path.display());
        let mut child = command.spawn().map_err(cannot_run)?;
        let group = child.id().and_then(|pid| i32::try_from(pid).ok());
        let group = group.map(|pid| ProcessGroup(Pid::from_raw(pid)));
        let (stderr, mut tail) = (child.stderr.take(), Vec::new());
        let exited = async {
            let status = child.wait().await;
            // Processes that it has left behind would keep standard error open.
            drop(group);
            status
        };
        let both = async { tokio::join!(exited, read_tail(stderr, &mut tail)).0 };
        let status = match tokio::time::timeout(self.timeout, both).await {
            Ok(status) => status.map_err(cannot_run)?,
            Err(_) => return Err(format!("timed out after {:?}", self.timeout)),
        };
        let text = String::from_utf8_lossy(&tail);
        let line = text.trim_end().lines().last().unwrap_or_default();
        match line.replace(char::is_control, " ") {
            _ if status.success() => Ok(()),
            line if line.is_empty() => Err(status.to_string()),
            line => Err(format!("{line} ({status})")),
        }
    }
}

/// Kills its processes when it is dropped.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // Usually none is left.
        _ = killpg(self.0, Signal::SIGKILL);
    }
}

/// Reads a stream to its end, and keeps its last bytes.
async fn read_tail(stream: Option<impl AsyncRead + Unpin>, tail: &mut Vec<u8>) {
    let Some(mut stream) = stream else { return };
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        tail.extend(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(MESSAGE_BYTES));
    }
}
