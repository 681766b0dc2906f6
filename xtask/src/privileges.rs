//! Checks that this process may run labs and load BPF programs, before anything is installed or
//! built.

use std::fs;

use anyhow::{Result, bail};
use xtask_base::cmd::Cmd;

/// Bit numbers from `linux/capability.h`. `CAP_SYS_ADMIN` includes `CAP_BPF`.
const CAPABILITIES: [(u32, &str); 2] = [(12, "CAP_NET_ADMIN"), (21, "CAP_SYS_ADMIN")];

/// Linux 6.1 is the oldest kernel that orchd supports.
const OLDEST_KERNEL: [u32; 2] = [6, 1];

/// Fails with everything that `cargo xtask TASK` lacks.
pub fn require(task: &str) -> Result<()> {
    match lacking() {
        Some(need) => bail!("`cargo xtask {task}` needs {need}"),
        None => Ok(()),
    }
}

/// What this process lacks and how to get it, as the end of a sentence with "needs".
pub fn lacking() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        let need = "root, to create network namespaces and load BPF programs. Run the command \
                    again after `sudo -E env \"PATH=$PATH\" bash`";
        return Some(need.to_owned());
    }
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let mut missing = missing(
        &read("/proc/self/status"),
        &read("/proc/self/uid_map"),
        &read("/proc/filesystems"),
    );
    if !is_supported(&read("/proc/sys/kernel/osrelease")) {
        missing.push("Linux 6.1 or later");
    }
    if missing.is_empty() {
        missing = refused();
    }
    if missing.is_empty() {
        return None;
    }
    Some(format!(
        "{}. Use a virtual machine or a privileged container",
        missing.join(", ")
    ))
}

fn is_supported(kernel: &str) -> bool {
    let numbers = kernel
        .split(['.', '-'])
        .map_while(|number| number.trim().parse::<u32>().ok());
    numbers.ge(OLDEST_KERNEL)
}

/// What the kernel refuses despite the capabilities, as under seccomp or AppArmor.
fn refused() -> Vec<&'static str> {
    let namespaces = Cmd::new("unshare").words("--net --mount --pid --cgroup --fork");
    let namespaces = namespaces.words("mount -t bpf bpf /sys/fs/bpf");
    // `BPF_MAP_CREATE` for an array of one element. Every Debian and Ubuntu has Perl, whereas Rust
    // would need `unsafe`, or a library that takes long to build.
    let number = nix::libc::SYS_bpf;
    let script = format!("$map = pack('L4', 2, 4, 4, 1); exit(syscall({number}, 0, $map, 16) < 0)");
    let attempts = [
        (namespaces, "permission to create namespaces and mounts"),
        (
            Cmd::new("perl").args(["-e", &script]),
            "permission to use the bpf system call",
        ),
    ];
    let mut refused = Vec::new();
    for (attempt, need) in attempts {
        // A program that is missing proves nothing.
        if attempt.output().is_ok_and(|output| !output.success()) {
            refused.push(need);
        }
    }
    refused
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
    fn kernels_before_6_1_are_refused() {
        let kernels = [
            "5.15.0-91-generic\n",
            "6.0.9",
            "6.1.0-18-amd64\n",
            "6.12.48+deb13",
            "7.0-rc1",
        ];
        assert_eq!(kernels.map(is_supported), [false, false, true, true, true]);
    }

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
