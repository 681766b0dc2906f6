//! Takes orchd's priority away from the programs that it runs: rsync, restic and hooks.

/// The processes of `orchd-helpers.service`. The file is missing without systemd or cgroup v2.
pub(crate) const HELPERS_CGROUP: &str =
    "/sys/fs/cgroup/system.slice/orchd-helpers.service/cgroup.procs";

/// A shell command that leaves orchd's cgroup, and gives up its nice value and its protection from
/// the OOM killer: when memory is short, a copy or a backup should end before a task does. The
/// child does this itself, because it could fork before its parent has moved it.
pub(crate) fn demotion() -> String {
    format!(
        r#"{{
            echo 0 >{HELPERS_CGROUP}
            echo 500 >/proc/self/oom_score_adj
            [ "$(nice)" -ge 0 ] || renice 0 $$
        }} >/dev/null 2>&1"#
    )
}
