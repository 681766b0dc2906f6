//! Reads and writes the memory of packets in words of 4 bytes, even at addresses that are not
//! multiples of 4.
//!
//! Headers in a packet may begin two bytes after a multiple of 4. The compiler assumes that BPF
//! cannot access words at such addresses, and would read each word byte by byte. But kernels on x86
//! and arm64 allow this access. So the access is written in assembly.

use core::arch::asm;

/// Copies `len` bytes from the packet's memory at `from` to `to`. `len` must be known when the
/// program is compiled.
///
/// # Safety
///
/// Both `from` and `to` must have room for `len` bytes.
#[inline(always)]
pub unsafe fn load(from: usize, to: *mut u8, len: usize) {
    let mut done = 0;
    // SAFETY: the caller guarantees that `from` and `to` have `len` bytes each, and the loops stay
    // within these.
    unsafe {
        while done + 4 <= len {
            let word: u64;
            asm!(
                "{0} = *(u32 *)({1} + 0)",
                out(reg) word,
                in(reg) from + done,
                options(nostack, readonly, pure),
            );
            to.add(done).cast::<u32>().write_unaligned(word as u32);
            done += 4;
        }
        while done < len {
            let byte = ((from + done) as *const u8).read();
            to.add(done).write(byte);
            done += 1;
        }
    }
}

/// Copies `len` bytes from `from` to the packet's memory at `to`. `len` must be known when the
/// program is compiled.
///
/// # Safety
///
/// Both `from` and `to` must have room for `len` bytes, and the packet must be writable.
#[inline(always)]
pub unsafe fn store(from: *const u8, to: usize, len: usize) {
    let mut done = 0;
    // SAFETY: the caller guarantees that `from` and `to` have `len` bytes each, and that the packet
    // is writable. The loops stay within these bytes.
    unsafe {
        while done + 4 <= len {
            let word: u32 = from.add(done).cast::<u32>().read_unaligned();
            asm!(
                "*(u32 *)({0} + 0) = {1}",
                in(reg) to + done,
                in(reg) u64::from(word),
                options(nostack),
            );
            done += 4;
        }
        while done < len {
            ((to + done) as *mut u8).write(from.add(done).read());
            done += 1;
        }
    }
}
