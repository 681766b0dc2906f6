//! Real-time kernels on which packets of one processor may get mixed.
//!
//! The programs keep a packet's headers in memory of its processor until they end. On kernels with
//! `PREEMPT_RT`, another packet's program may run there meanwhile, unless the kernel locks its
//! softirqs against each other (`CONFIG_PREEMPT_RT_NEEDS_BH_LOCK`). Before Linux 6.18, it always
//! does.

use std::fs;

use aya::util::KernelVersion;

use crate::error::Error;
use crate::system::build_options;

const LOCK: &str = "CONFIG_PREEMPT_RT_NEEDS_BH_LOCK";
const WITHOUT_LOCK: KernelVersion = KernelVersion::new(6, 18, 0);

/// Refuses this host's kernel if it may mix packets.
pub(crate) fn check() -> Result<(), Error> {
    let read = |name: &str| {
        let file = format!("/proc/sys/kernel/{name}");
        fs::read_to_string(file).unwrap_or_default()
    };
    let (release, build) = (read("osrelease"), read("version"));
    let release = release.trim();
    if !is_realtime(&build) {
        return Ok(());
    }
    let is_new = KernelVersion::current().is_ok_and(|kernel| kernel >= WITHOUT_LOCK);
    match has_lock(build_options::text(release).as_deref(), is_new) {
        true => Ok(()),
        false => Err(Error::RealTime(release.to_owned())),
    }
}

/// By the text that `uname -v` shows.
fn is_realtime(build: &str) -> bool {
    build.split_whitespace().any(|word| word == "PREEMPT_RT")
}

/// Whether softirqs are locked. If the build options do not show it, the kernel's age does.
fn has_lock(options: Option<&str>, is_new: bool) -> bool {
    let mut lines = options.unwrap_or_default().lines();
    let value = lines.find_map(|line| match line.strip_prefix(LOCK) {
        Some(value) => Some(value == "=y"),
        None => line.contains(LOCK).then_some(false),
    });
    value.unwrap_or(!is_new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn realtime_kernels_that_do_not_lock_softirqs_are_recognised() {
        assert!(is_realtime("#1 SMP PREEMPT_RT Debian 6.18.3-1"));
        assert!(!is_realtime("#1 SMP PREEMPT_DYNAMIC Debian 6.18.3-1"));
        let unset = format!("CONFIG_PREEMPT_RT=y\n# {LOCK} is not set\n");
        let set = format!("CONFIG_PREEMPT_RT=y\n{LOCK}=y\n");
        for (options, is_new, expected) in [
            (Some(unset.as_str()), false, false),
            (Some(set.as_str()), true, true),
            (Some("CONFIG_PREEMPT_RT=y\n"), false, true),
            (Some("CONFIG_PREEMPT_RT=y\n"), true, false),
            (None, false, true),
            (None, true, false),
        ] {
            assert_eq!(has_lock(options, is_new), expected, "{options:?} {is_new}");
        }
    }
}
