//! What distinguishes this host from a copy of it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use orch_core::objects::node::HostIdentity;
use sha2::{Digest, Sha256};

/// The id of the system, see machine-id(5). It must not leave the host as it is.
const MACHINE_ID: &str = "/etc/machine-id";
/// The id of the hardware, or of the virtual machine. Not every machine has one.
const HARDWARE_ID: &str = "/sys/class/dmi/id/product_uuid";
/// The id that the kernel draws at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The name of this host.
pub fn name() -> String {
    let name = fs::read_to_string("/proc/sys/kernel/hostname");
    name.unwrap_or_default().trim().to_owned()
}

/// A host name that two programs share only if a process ID means the same to both: it differs
/// between machines, between boots, and between PID namespaces.
pub fn name_of_processes() -> String {
    let namespace = fs::metadata("/proc/self/ns/pid").map_or(0, |file| file.ino());
    // Linux allows 64 bytes.
    format!("{:.32}-{:.12}-{namespace:x}", name(), digest(&[BOOT_ID]))
}

/// This host's identity, without its engine's id.
pub fn identity() -> HostIdentity {
    HostIdentity {
        machine: digest(&[MACHINE_ID, HARDWARE_ID]),
        engine: String::new(),
        boot: digest(&[BOOT_ID]),
    }
}

/// A digest of files; empty if none can be read.
fn digest(files: &[&str]) -> String {
    let read = |file: &&str| fs::read_to_string(file).unwrap_or_default();
    let ids: Vec<String> = files.iter().map(read).collect();
    if ids.iter().all(|id| id.trim().is_empty()) {
        return String::new();
    }
    let mut digest = Sha256::new_with_prefix("orchd host");
    for id in &ids {
        digest.update(id.trim());
        digest.update([0]);
    }
    let digest: [u8; 32] = digest.finalize().into();
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_identity_is_stable_and_does_not_reveal_the_boot_id() {
        let identity = identity();
        assert_eq!(identity, super::identity());
        let boot = fs::read_to_string(BOOT_ID).unwrap();
        assert!(!identity.boot.is_empty() && !identity.boot.contains(boot.trim()));
        assert_eq!(digest(&["/no/such/file"]), "");
    }
}
