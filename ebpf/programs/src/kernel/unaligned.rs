//! Reads and writes the memory of packets in words of 4 bytes, even at addresses that are not
//! multiples of 4.
//!
//! Headers in a packet may begin two bytes after a multiple of 4. The compiler assumes that BPF
//! cannot access words at such addresses, and would read each word byte by byte. But kernels on x86
//! and arm64 allow this access. So the access is written in assembly.

use core::arch::asm;

/// Runs `$access` for each whole word within `$len` bytes, with the constant `$at` as its offset,
/// so that the offset becomes part of the instruction. Returns the number of bytes covered.
macro_rules! for_words {
    ($len:ident, $at:ident, $access:block) => {
        for_words!($len, $at, $access, 0 4 8 12 16 20 24 28 32 36 40 44)
    };
    ($len:ident, $at:ident, $access:block, $($offset:literal)*) => {{
        let mut done = 0;
        $({
            const $at: usize = $offset;
            if $at + 4 <= $len {
                $access
                done = $at + 4;
            }
        })*
        done
    }};
}

/// Copies `len` bytes from the packet's memory at `from` to `to`. `len` must be known when the
/// program is compiled.
///
/// # Safety
///
/// Both `from` and `to` must have room for `len` bytes.
#[inline(always)]
pub unsafe fn load(from: usize, to: *mut u8, len: usize) {
    // SAFETY: the caller guarantees that `from` and `to` have `len` bytes each, and the loops stay
    // within these.
    unsafe {
        let mut done = for_words!(len, AT, {
            let word: u64;
            asm!(
                "{0} = *(u32 *)({1} + {2})",
                out(reg) word,
                in(reg) from,
                const AT,
                options(nostack, readonly, pure),
            );
            to.add(AT).cast::<u32>().write_unaligned(word as u32);
        });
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
    // SAFETY: the caller guarantees that `from` and `to` have `len` bytes each, and that the packet
    // is writable. The loops stay within these bytes.
    unsafe {
        let mut done = for_words!(len, AT, {
            let word: u32 = from.add(AT).cast::<u32>().read_unaligned();
            asm!(
                "*(u32 *)({0} + {2}) = {1}",
                in(reg) to,
                in(reg) u64::from(word),
                const AT,
                options(nostack),
            );
        });
        while done < len {
            ((to + done) as *mut u8).write(from.add(done).read());
            done += 1;
        }
    }
}
