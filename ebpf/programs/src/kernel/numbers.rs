//! Checksums and random numbers, which helper functions of the kernel compute.

use core::arch::asm;

use aya_ebpf::helpers::generated::{bpf_csum_diff, bpf_get_prandom_u32};

/// The one's complement sum of the first `len` bytes and of `seed`. It may need more than 16 bits,
/// because only newer kernels fold it. `len` must be a multiple of 4. Returns `seed` if `len` is
/// larger than `bytes.len()`.
#[inline(always)]
pub fn sum(bytes: &mut [u8], len: usize, seed: u32) -> u32 {
    if len > bytes.len() {
        return seed;
    }
    let (none, all) = (core::ptr::null_mut(), bytes.as_mut_ptr().cast());
    // SAFETY: `len` is at most the length of `bytes`, and the helper only reads them.
    unsafe { bpf_csum_diff(none, 0, all, len as u32, seed) as u32 }
}

/// A pseudo-random number from the kernel. It is not suitable for secrets.
#[inline(always)]
pub fn random() -> u32 {
    // SAFETY: the helper has no arguments.
    unsafe { bpf_get_prandom_u32() }
}

/// Hides what the compiler knows about a number, so that it keeps a bounds check that the verifier
/// needs. Unlike `black_box`, this uses no stack.
#[inline(always)]
pub fn opaque(mut number: usize) -> usize {
    // SAFETY: the instruction changes nothing. Without one, the line information is invalid.
    unsafe { asm!("{0} += 0", inout(reg) number, options(nomem, nostack)) };
    number
}
