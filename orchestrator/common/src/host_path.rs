//! What a mounted path of the host is.

use std::path::Path;

/// Paths that every node has, with all that is below them.
const ON_EVERY_NODE: &[&str] = &[
    "/dev",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/ssl/certs/ca-bundle.crt",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run/dbus",
    "/run/udev",
    "/sys",
    "/usr/share/zoneinfo",
    "/var/run/dbus",
];

/// Whether a mount of a host's path means the same on every node.
pub fn is_on_every_node(path: &Path, read_only: bool) -> bool {
    path.ends_with("docker.sock")
        || path == Path::new("/etc/ssl/certs")
        || ON_EVERY_NODE.iter().any(|common| path.starts_with(common))
        || (read_only && path == Path::new("/"))
}

/// Whether what a task writes to a path is data that only its node has. Sockets are not.
pub fn is_local_data(path: &Path) -> bool {
    let is_socket = path
        .extension()
        .is_some_and(|end| end == "sock" || end == "socket");
    let is_in_memory = path.starts_with("/run") || path.starts_with("/var/run");
    !(is_socket || is_in_memory || is_on_every_node(path, false))
}
