//! What this crate asks the kernel for beside its network: system calls, mounts, build options.

pub(crate) mod build_options;
pub(crate) mod ip_header;
pub(crate) mod kernel;
pub(crate) mod mounts;
pub(crate) mod packets;
