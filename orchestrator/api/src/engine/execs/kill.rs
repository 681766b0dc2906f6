//! Kills the processes that read the input of an exec. The Engine API has no request for that.

use std::fs;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, getpgid};

use crate::engine::upstream::{DESCRIPTION_LIMIT, Upstream};

/// Kills an exec of this host's engine, if it has an input that ends with its stream. The input of
/// a terminal does not.
pub async fn readers(upstream: &Upstream, id: &str) {
    let path = format!("/exec/{id}/json");
    let Ok(exec) = upstream.get_within(&path, DESCRIPTION_LIMIT).await else {
        return;
    };
    let reads_pipe = exec["OpenStdin"] == true && exec["ProcessConfig"]["tty"] == false;
    if reads_pipe
        && exec["Running"] == true
        && let Some(Ok(pid)) = exec["Pid"].as_i64().map(i32::try_from)
        && let Some(container) = exec["ContainerID"].as_str().filter(|id| !id.is_empty())
    {
        // SIGKILL: a process that handles a signal could go on to read the end of its input.
        for group in process_groups(Pid::from_raw(pid), container) {
            let result = killpg(group, Signal::SIGKILL);
            tracing::info!(container, %group, ?result, "killing an exec whose input was cut");
        }
    }
}

/// The process group of `main`, and then those of other processes with the same input: `su` and
/// `timeout` start groups of their own.
fn process_groups(main: Pid, container: &str) -> Vec<Pid> {
    // The engine's pid means another process if it was reused, or is from another pid namespace.
    let is_in_container = |pid: &Pid| {
        fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|path| path.contains(container))
    };
    let input_of = |pid: Pid| fs::read_link(format!("/proc/{pid}/fd/0")).ok();
    let pipe = input_of(main).filter(|input| input.to_string_lossy().starts_with("pipe:"));
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let readers = pids
        .map(Pid::from_raw)
        .filter(|pid| pipe.is_some() && input_of(*pid) == pipe);
    let mut groups = Vec::new();
    for pid in std::iter::once(main).chain(readers) {
        if let Ok(group) = getpgid(Some(pid))
            && is_in_container(&group)
            && !groups.contains(&group)
        {
            groups.push(group);
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_outside_the_container_are_never_selected() {
        for pid in [Pid::this(), Pid::from_raw(0)] {
            assert_eq!(process_groups(pid, &"c".repeat(64)), []);
        }
    }
}
