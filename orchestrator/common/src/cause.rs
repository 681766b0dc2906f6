//! Why a task waits or has failed. Decisions use the [`Cause`], and people read its text.

use serde::{Deserialize, Serialize};

const WAITS_FOR_RECOVERY: &str = "waiting for the node with its data";
const WAITS_FOR_ROOM: &str = "waiting for room on the node with its data";
const WAITS_FOR_VOLUME: &str = "waiting for volume ";
const REFUSED_BY_TARGET: &str = ": the target of its move refuses the task: ";
const PULLING: &str = "pulling image: ";
const UNHEALTHY: &str = "unhealthy container";
const INTERRUPTED: &str = "Docker Engine stopped the container when it shut down";
const OUT_OF_MEMORY: &str = ": the container ran out of memory";

/// How many [prevented starts](Cause::is_start_prevented) in a row a replica gets, whatever its
/// restart policy. The engine reports a transient fault just as it does an unknown user.
pub const START_ATTEMPTS: usize = 3;

/// The cause of a task's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// There is no address or no node for it.
    Unschedulable,
    /// The node with its data has a fault.
    WaitsForRecovery,
    /// Another task has to exit on the node with its data.
    WaitsForRoom,
    /// The node of a tracked volume cannot provide it now.
    WaitsForVolume,
    /// A move, backup or restore of its tracked volume is in progress.
    WaitsForOperation,
    /// Its volume should have got the data of another one, and that has failed.
    CloneFailed,
    /// It does not fit on the target of its volume's move.
    RefusedByTarget,
    /// Its image is being pulled from a registry.
    Pulling,
    /// Its image or its files are being fetched from other nodes.
    Fetching,
    /// Its container could not be created or started.
    NotStarted,
    /// The same, because a disk was full.
    DiskFull,
    /// Its health check has failed before it ever passed.
    NeverHealthy,
    /// Its health check has failed after it had passed.
    Unhealthy,
    /// Its process has ended with an error, or its container is gone.
    Exited,
    /// The kernel's OOM killer has ended it.
    OutOfMemory,
    /// Its engine or its host has stopped it while shutting down.
    Interrupted,
    /// It is a sidecar, and is being stopped because the task that it has joined has ended.
    OwnerEnded,
    /// Its process runs, and its `post_start` hooks have not ended.
    RunningHooks,
    /// One of those has failed. The process keeps running.
    PostStartFailed,
    /// A `pre_stop` hook has failed, or taken too long. The process is stopped anyway.
    PreStopFailed,
    /// Only a newer orchd knows it.
    #[serde(other)]
    Other,
}

/// A cause, and its text for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// What decisions use.
    pub cause: Cause,
    /// What people read.
    pub text: String,
}

impl Cause {
    /// Renders the text. `detail` has the names and figures, or all of it if the cause has no fixed
    /// words.
    pub fn with(self, detail: &str) -> Problem {
        let text = match self {
            Self::WaitsForRecovery => format!("{WAITS_FOR_RECOVERY} {detail}"),
            Self::WaitsForRoom => format!("{WAITS_FOR_ROOM} {detail}"),
            Self::WaitsForVolume
            | Self::WaitsForOperation
            | Self::RefusedByTarget
            | Self::CloneFailed => {
                format!("{WAITS_FOR_VOLUME}{detail}")
            }
            Self::Pulling => format!("{PULLING}{detail}"),
            Self::NeverHealthy | Self::Unhealthy => UNHEALTHY.to_owned(),
            Self::Unschedulable
            | Self::Fetching
            | Self::NotStarted
            | Self::DiskFull
            | Self::Exited
            | Self::OutOfMemory
            | Self::Interrupted
            | Self::OwnerEnded
            | Self::RunningHooks
            | Self::PostStartFailed
            | Self::PreStopFailed
            | Self::Other => detail.to_owned(),
        };
        Problem { cause: self, text }
    }

    /// Whether a container could not be started, although nothing is wrong with its command.
    pub fn is_start_prevented(self, exit_code: Option<i64>) -> bool {
        // The engine gives these codes to a command that is not executable, or missing.
        self == Self::NotStarted && !matches!(exit_code, Some(126 | 127))
    }

    /// The detail that [`Self::with`] has put behind the cause's fixed words.
    pub fn detail(self, text: &str) -> &str {
        text.get(self.with("").text.len()..).unwrap_or_default()
    }

    /// Whether the task's health check has failed.
    pub fn is_unhealthy(self) -> bool {
        matches!(self, Self::NeverHealthy | Self::Unhealthy)
    }

    /// Whether the task had come up before this ended it.
    pub fn follows_start(self) -> bool {
        matches!(
            self,
            Self::Unhealthy | Self::Exited | Self::OutOfMemory | Self::Interrupted
        )
    }
}

impl Problem {
    /// A task does not fit on the target of the move of `volume`.
    pub fn refused_by_target(volume: &str, why: &str) -> Self {
        Cause::RefusedByTarget.with(&format!("{volume}{REFUSED_BY_TARGET}{why}"))
    }

    /// The engine has refused to create or to start a container, with this error.
    pub fn not_started(error: &str) -> Self {
        match is_about_full_disk(error) {
            true => Cause::DiskFull.with(error),
            false => Cause::NotStarted.with(error),
        }
    }

    /// How a process has ended; `None` if it has succeeded.
    pub fn of_exit(exit: &Exit) -> Option<Self> {
        let error = match exit.is_interrupted {
            true => INTERRUPTED,
            false => &exit.error,
        };
        let cause = match exit.code {
            _ if exit.is_interrupted => Cause::Interrupted,
            code if exit.is_out_of_memory && code != 0 => Cause::OutOfMemory,
            _ if is_about_full_disk(error) => Cause::DiskFull,
            _ => Cause::Exited,
        };
        if exit.code == 0 {
            return (!error.is_empty()).then(|| cause.with(error));
        }
        let mut text = format!("task: non-zero exit ({})", exit.code);
        if exit.is_out_of_memory {
            text.push_str(OUT_OF_MEMORY);
        }
        if !error.is_empty() {
            text = format!("{text}: {error}");
        }
        Some(cause.with(&text))
    }
}

/// The end of a container's process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exit {
    /// The process's exit code.
    pub code: i64,
    /// Whether the kernel killed it because memory ran out.
    pub is_out_of_memory: bool,
    /// Whether the engine stopped it while shutting down.
    pub is_interrupted: bool,
    /// The engine's error message, if there is one.
    pub error: String,
}

impl Exit {
    /// An exit with this code, of which nothing else is known.
    pub fn with_code(code: i64) -> Self {
        Self {
            code,
            ..Self::default()
        }
    }
}

/// The engine has no code for this. It passes the kernel's message on, in Go's spelling.
fn is_about_full_disk(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    error.contains("no space left on device")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit(change: impl FnOnce(&mut Exit)) -> Problem {
        let mut exit = Exit::with_code(137);
        change(&mut exit);
        Problem::of_exit(&exit).unwrap()
    }

    #[test]
    fn errors_have_their_documented_texts() {
        let killed = "task: non-zero exit (137)";
        #[rustfmt::skip]
        let cases = [
            (Cause::Unschedulable.with("no suitable node"), "no suitable node"),
            (Cause::WaitsForRecovery.with("(n1): down"),
                "waiting for the node with its data (n1): down"),
            (Cause::WaitsForRoom.with("(n1): full"),
                "waiting for room on the node with its data (n1): full"),
            (Cause::WaitsForVolume.with("db: lost"), "waiting for volume db: lost"),
            (Problem::refused_by_target("db", "full"),
                "waiting for volume db: the target of its move refuses the task: full"),
            (Problem::not_started("No such image"), "No such image"),
            (Problem::not_started("no such file"), "no such file"),
            (Problem::not_started("No space left on device"),
                "No space left on device"),
            (Cause::NeverHealthy.with(""), "unhealthy container"),
            (Cause::Unhealthy.with(""), "unhealthy container"),
            (exit(|_| ()), killed),
            (exit(|exit| exit.is_out_of_memory = true),
                &format!("{killed}: the container ran out of memory")),
            (exit(|exit| exit.is_interrupted = true),
                &format!("{killed}: Docker Engine stopped the container when it shut down")),
        ];
        for (problem, text) in cases {
            assert_eq!(problem.text, text);
        }
    }

    #[test]
    fn progress_has_a_detail_and_success_is_no_problem() {
        let pulling = Cause::Pulling.with("40 %").text;
        assert_eq!(pulling, "pulling image: 40 %");
        assert_eq!(Cause::Pulling.detail(&pulling), "40 %");
        assert_eq!(Problem::of_exit(&Exit::with_code(0)), None);
    }
}
