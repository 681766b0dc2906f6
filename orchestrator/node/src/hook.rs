//! Runs the programs that operators give to orchd.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use crate::priority::demotion;

/// Bytes of standard error that go into the report.
const MESSAGE_BYTES: usize = 200;

/// Runs a hook with all its processes for at most `timeout`. An error has its last line of
/// standard error.
pub async fn run(program: &Path, arguments: &[&str], timeout: Duration) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    let script = format!(r#"{}; exec "$@""#, demotion());
    command
        .args(["-c", &script, "orchd"])
        .arg(program)
        .args(arguments);
    command.process_group(0);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let cannot_run = |error| format!("cannot run {}: {error}", program.display());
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
    let status = match tokio::time::timeout(timeout, both).await {
        Ok(status) => status.map_err(cannot_run)?,
        Err(_) => return Err(format!("timed out after {timeout:?}")),
    };
    let text = String::from_utf8_lossy(&tail);
    let line = text.trim_end().lines().last().unwrap_or_default();
    match line.replace(char::is_control, " ") {
        _ if status.success() => Ok(()),
        line if line.is_empty() => Err(status.to_string()),
        line => Err(format!("{line} ({status})")),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn result_has_the_last_error_line_and_does_not_wait_for_leftover_processes() {
        let long = Duration::from_secs(60);
        for (script, timeout, error) in [
            ("tail -f /dev/null &", long, None),
            ("test $(cat /proc/self/oom_score_adj) = 500", long, None),
            (
                "seq 99999 >&2; echo cannot $0 $1 >&2; exit 3",
                long,
                Some("cannot acquire 192.0.2.1 (exit status: 3)"),
            ),
            (
                "tail -f /dev/null",
                Duration::from_millis(10),
                Some("timed out after 10ms"),
            ),
        ] {
            let arguments = ["-c", script, "acquire", "192.0.2.1"];
            let result = run(Path::new("sh"), &arguments, timeout).await;
            assert_eq!(result.err().as_deref(), error);
        }
    }
}
