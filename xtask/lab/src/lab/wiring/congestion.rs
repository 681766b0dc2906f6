//! Gives labs CUBIC as their TCP congestion control. BBR's pacing distorts throughput.
//!
//! A new network namespace copies the algorithm of the machine's initial namespace, not that of its
//! creator (`tcp_sk_init`), and may only change to one that the initial namespace allows
//! (`tcp_set_default_congestion_control`). So only the machine's own setting reaches containers.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use xtask_base::cmd::Cmd;

use crate::lab::host::Host;
use crate::lab::layout::NETNS_PREFIX;

/// The kernel's name for the algorithm.
pub const CUBIC: &str = "cubic";
const SYSCTLS: &str = "/proc/sys/net/ipv4";
const DEFAULT: &str = "tcp_congestion_control";
/// The kernel adds each new default to this list.
const ALLOWED: &str = "tcp_allowed_congestion_control";

/// New network namespaces use CUBIC while this exists. A child process restores the machine's
/// settings when its input ends, so that happens even if this process is killed.
#[derive(Debug)]
pub struct Cubic(Option<Child>);

impl Cubic {
    /// Makes CUBIC the default. Fails in a container, unless it is the default already.
    pub fn set() -> Result<Self> {
        let new_namespace = Cmd::new("unshare").words("--net cat").arg(DEFAULT);
        if new_namespace.dir(SYSCTLS).ok()?.trim() == CUBIC {
            return Ok(Self(None));
        }
        Self::set_in(Path::new(SYSCTLS)).with_context(|| {
            format!("cannot select CUBIC: run `sysctl net.ipv4.{DEFAULT}={CUBIC}` on the machine")
        })
    }

    fn set_in(sysctls: &Path) -> Result<Self> {
        let list = fs::metadata(sysctls.join(ALLOWED))?;
        ensure!(
            !list.permissions().readonly(),
            "this is not its initial network namespace"
        );
        let read = |name| fs::read_to_string(sysctls.join(name));
        let restore = format!(r#"read -r _; printf %s "$0" >{DEFAULT}; printf %s "$1" >{ALLOWED}"#);
        let restorer = Command::new("sh")
            .args(["-c", &restore, &read(DEFAULT)?, &read(ALLOWED)?])
            .current_dir(sysctls)
            .stdin(Stdio::piped())
            // Ctrl-C must not reach it.
            .process_group(0)
            .spawn()?;
        let guard = Self(Some(restorer));
        fs::write(sysctls.join(DEFAULT), CUBIC)?;
        Ok(guard)
    }
}

impl Drop for Cubic {
    fn drop(&mut self) {
        // `wait` closes the child's input first.
        if let Some(restorer) = &mut self.0
            && !restorer.wait().is_ok_and(|status| status.success())
        {
            println!("cannot restore net.ipv4.{DEFAULT}; it is still {CUBIC}");
        }
    }
}

/// The algorithms in all network namespaces of the lab, including those of these hosts' containers.
pub fn in_use(hosts: &[Host]) -> Result<BTreeSet<String>> {
    let mut files = format!("/run/netns/{NETNS_PREFIX}*");
    for host in hosts {
        files += &format!(" {}/*", host.path("/run/docker/netns")?.display());
    }
    // A container may end before it is entered.
    let script = format!("for f in {files}; do nsenter --net=$f cat {SYSCTLS}/{DEFAULT}; done; :");
    let printed = Cmd::new("sh").args(["-c", &script]).ok()?;
    ensure!(!printed.is_empty(), "cannot read {DEFAULT} in the lab");
    Ok(printed.lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_and_allowed_algorithms_are_restored() -> Result<()> {
        let sysctls = tempfile::tempdir()?;
        let [default, allowed] = [DEFAULT, ALLOWED].map(|name| sysctls.path().join(name));
        fs::write(&default, "bbr\n")?;
        fs::write(&allowed, "reno bbr\n")?;
        let cubic = Cubic::set_in(sysctls.path())?;
        assert_eq!(fs::read_to_string(&default)?, CUBIC);
        fs::write(&allowed, "reno bbr cubic\n")?;
        drop(cubic);
        assert_eq!(fs::read_to_string(default)?, "bbr\n");
        assert_eq!(fs::read_to_string(allowed)?, "reno bbr\n");
        Ok(())
    }
}
