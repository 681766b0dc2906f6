//! The kernel's clocks.

use aya_ebpf::helpers::generated::{bpf_jiffies64, bpf_ktime_get_boot_ns, bpf_ktime_get_coarse_ns};

const NANOSECONDS: u64 = 1_000_000_000;

/// The number of the current tick of the kernel's clock. A tick lasts 1 to 10 ms. The call is
/// cheap: if the kernel translates BPF programs to machine code, it replaces the call by a read
/// from memory (`do_misc_fixups`).
#[inline(always)]
pub fn tick() -> u64 {
    // SAFETY: the helper has no arguments.
    unsafe { bpf_jiffies64() }
}

/// Nanoseconds on the kernel's monotonic clock. The value changes only once per clock tick.
#[inline(always)]
pub fn nanoseconds() -> u64 {
    // SAFETY: the helper has no arguments.
    unsafe { bpf_ktime_get_coarse_ns() }
}

/// Seconds on the kernel's monotonic clock.
#[inline(always)]
pub fn now() -> u32 {
    (nanoseconds() / NANOSECONDS) as u32
}

/// Nanoseconds since the boot. Unlike the monotonic clock, this one counts suspends.
#[inline(always)]
pub fn since_boot() -> u64 {
    // SAFETY: the helper has no arguments.
    unsafe { bpf_ktime_get_boot_ns() }
}
