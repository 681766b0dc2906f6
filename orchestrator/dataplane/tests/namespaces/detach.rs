//! Detaches a pinned link at once. Removing its pin would do that only later.
#![expect(unsafe_code, reason = "a call of the kernel's that no crate has")]

use std::ffi::CString;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use nix::errno::Errno;

/// `bpf` with the beginning of `union bpf_attr` (`include/uapi/linux/bpf.h`).
fn bpf(command: libc::c_long, attribute: &[u64; 2]) -> nix::Result<i32> {
    let size = size_of_val(attribute);
    // SAFETY: the attribute has the given length and lives until the call returns, and so does
    // everything to which the callers let it point.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, attribute.as_ptr(), size) };
    Errno::result(i32::try_from(result).unwrap())
}

/// Detaches a program whose link is pinned at `path`, as `bpftool link detach` does.
pub fn detach(path: &Path) -> nix::Result<()> {
    const BPF_OBJ_GET: libc::c_long = 7;
    const BPF_LINK_DETACH: libc::c_long = 34;
    let path = CString::new(path.as_os_str().as_bytes()).unwrap();
    // SAFETY: the kernel has just opened this descriptor, and nothing else owns it.
    let link = unsafe { OwnedFd::from_raw_fd(bpf(BPF_OBJ_GET, &[path.as_ptr() as u64, 0])?) };
    let number = u64::from(link.as_raw_fd().cast_unsigned());
    bpf(BPF_LINK_DETACH, &[number.to_le(), 0]).map(drop)
}
