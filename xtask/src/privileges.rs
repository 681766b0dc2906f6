//! Checks that this process may run labs and load BPF programs, before anything is installed or
//! built.

use std::fs;

use anyhow::{Result, ensure};

/// Bit numbers from `linux/capability.h`. `CAP_SYS_ADMIN` includes `CAP_BPF`.
const CAPABILITIES: [(u32, &str); 2] = [(12, "CAP_NET_ADMIN"), (21, "CAP_SYS_ADMIN")];

/// Fails with everything that `cargo xtask TASK` lacks.
pub fn require(task: &str) -> Result<()> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    ensure!(
        nix::unistd::geteuid().is_root(),
        "`cargo xtask {task}` needs root: it installs packages, creates network namespaces and \
         loads BPF programs. Run it again after `sudo -E env \"PATH=$PATH\" bash`. \
         `cargo test` needs no privileges"
    );
    let missing = missing(
        &read("/proc/self/status"),
        &read("/proc/self/uid_map"),
        &read("/proc/filesystems"),
    );
    ensure!(
        missing.is_empty(),
        "`cargo xtask {task}` needs {}. Use a virtual machine or a privileged container. \
         `cargo test` needs no privileges",
        missing.join(", ")
    );
    Ok(())
}

fn missing(status: &str, uid_map: &str, filesystems: &str) -> Vec<&'static str> {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    let has_capability = |bit: u32| effective.is_some_and(|set| set & (1 << bit) != 0);
    let has_filesystem = |name| filesystems.split_whitespace().any(|word| word == name);
    // Only the initial user namespace maps all IDs. Kernels without user namespaces have no map.
    let is_real_root = uid_map.is_empty() || uid_map.contains("4294967295");
    let others = [
        (is_real_root, "root outside a user namespace"),
        (has_filesystem("bpf"), "a kernel with BPF"),
        (has_filesystem("cgroup2"), "a kernel with cgroup v2"),
    ];
    let capabilities = CAPABILITIES.map(|(bit, name)| (has_capability(bit), name));
    let all = capabilities.into_iter().chain(others);
    all.filter_map(|(present, name)| (!present).then_some(name))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_in_a_container_learns_what_it_lacks() {
        let (all, docker) = ("CapEff:\t000001ffffffffff", "CapEff:\t00000000a80425fb");
        let (host, kernel) = ("0 0 4294967295", "nodev\tcgroup2\nnodev\tbpf\n");
        assert_eq!(missing(all, host, kernel), [""; 0]);
        assert_eq!(
            missing(docker, host, kernel),
            ["CAP_NET_ADMIN", "CAP_SYS_ADMIN"]
        );
        assert_eq!(
            missing(all, "0 1000 1", kernel),
            ["root outside a user namespace"]
        );
        assert_eq!(missing(all, host, "nodev\tcgroup2"), ["a kernel with BPF"]);
    }
}
