//! Thin hosts use the files and programs of this machine, with only a few folders of their own. The
//! lab starts their daemons itself, without systemd. Thin hosts boot in a second or two.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, bail};
use xtask_base::workspace;

use super::host::{Daemon, Host};
use super::layout::{Description, switch_address};
use super::{first_process, memory};

/// Shell script that starts a daemon of a host. It writes the daemon's process number to a file,
/// and joins the host's cgroup, if there is one.
const START: &str = r#"echo $$ >"$1"; [ ! -d "$2" ] || echo 0 >"$2/cgroup.procs"
shift 2; exec "$@""#;
/// Shell script that runs a command with its output in a log, and adds a failure in the words of
/// systemd. As there, SIGTERM is not a failure.
const SUPERVISE: &str = r#"exec >>"$1" 2>&1 </dev/null; shift; "$@"; status=$?
if [ $status = 0 ] || [ $status = 143 ]; then exit; fi
if [ $status -gt 128 ]; then end="killed, status=$((status - 128))/$(kill -l $status)"
else end="exited, status=$status/FAILURE"; fi
echo "Main process exited, code=$end""#;

/// Boots a thin host without starting a daemon. The host's network must exist already.
pub fn boot(host: Host, lab: &Description) -> Result<()> {
    let switch = switch_address();
    let variables = [
        ("NODE", host.name()),
        ("STATE", host.state().display().to_string()),
        ("NODES", lab.nodes.to_string()),
        ("SUBNET", switch.trim_end_matches(".254").to_owned()),
        ("RESOLV_CONF", lab.environment.resolv_conf()),
    ];
    let script = include_str!("thin.sh");
    first_process::start(host, script, &variables, &host.run().join("ready"))
}

/// Mounts a new ext4 file system as the engine's directory. The loop device ends with the host.
/// Its file is on this machine's disk, because data in memory would count as the host's.
pub fn add_disk(host: Host, mebibytes: u64) -> Result<()> {
    let script = r#"set -e; file=$(mktemp --tmpdir="$2" disk.XXXXXX); trap 'rm "$file"' EXIT
        mkdir "$0"; mkfs.ext4 -q -m 0 "$file" "$1"M; mount -o loop,discard "$file" "$0""#;
    let shell = host.cmd("sh")?.args(["-c", script]);
    shell
        .arg(host.state().join("engine"))
        .arg(mebibytes.to_string())
        .arg(workspace::target())
        .ok()
        .map(drop)
}

/// Starts a program in the background as a daemon of the host, and does not wait until it answers.
/// Fails if this daemon runs already.
pub fn start(host: Host, daemon: Daemon, program: &str, args: &[String]) -> Result<()> {
    if host.running(daemon) {
        bail!("{} runs on {} already", daemon.name(), host.name());
    }
    host.cmd("setsid")?
        .args(["-f", "sh", "-c", SUPERVISE, "sh"])
        .arg(host.log(daemon))
        .args(["sh", "-c", START, "sh"])
        .arg(pid_file(host, daemon))
        .arg(memory::of_daemons(host))
        .arg(program)
        .args(args)
        .env("RUST_BACKTRACE", "1")
        .env("NO_COLOR", "1")
        .ok()
        .map(drop)
}

/// The process number of a daemon, as seen on the host; `None` if the daemon does not run.
pub fn pid(host: Host, daemon: Daemon) -> Option<u32> {
    let pid = fs::read_to_string(pid_file(host, daemon))
        .ok()?
        .trim()
        .parse()
        .ok()?;
    let stat = fs::read_to_string(host.path(&format!("/proc/{pid}/stat")).ok()?).ok()?;
    let state = stat.rsplit(')').next()?.split_whitespace().next()?;
    (state != "Z").then_some(pid)
}

/// The file with the process number of a daemon. It stays when the daemon ends.
pub fn pid_file(host: Host, daemon: Daemon) -> PathBuf {
    host.run().join(format!("{}.pid", daemon.name()))
}
