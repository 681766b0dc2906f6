//! Access to values of maps that other CPUs and the daemon may change at any moment.
//!
//! With a Rust reference, the program would promise the compiler that no other CPU changes the
//! value. No program can promise that here. So [`Shared`] holds a pointer, and reads and writes
//! single fields with volatile accesses. The compiler neither repeats nor merges these, as with
//! `READ_ONCE` and `WRITE_ONCE` in the kernel.
//!
//! A number is thus read as it was either before or after a change. An IP address consists of four
//! words, so it may be read half changed. Wherever a program writes a value, a comment says why
//! such a race does no harm.

use core::arch::asm;

use aya_ebpf::maps::{Array, HashMap, LruHashMap};
use orch_ebpf_common::Flow;

use crate::kernel::numbers::opaque;

/// A pointer to a value in a map, or to a field of such a value, see [`field`]. The value consists
/// of integers, so any content is valid.
///
/// The memory stays readable until the program ends. But if the entry is removed before that, the
/// memory may already belong to another entry, and writing to it would damage that entry. This
/// hardly ever happens, because most entries are removed long after their last use.
pub struct Shared<T>(*mut T);

impl<T> Clone for Shared<T> {
    #[inline(always)]
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Shared<T> {}

/// A hash table whose values the programs change.
pub trait Table<K, V> {
    /// A pointer to the value with this key.
    fn pointer(&self, key: &K) -> Option<*mut V>;
}

impl<K, V> Table<K, V> for HashMap<K, V> {
    #[inline(always)]
    fn pointer(&self, key: &K) -> Option<*mut V> {
        self.get_ptr_mut(key)
    }
}

impl<K, V> Table<K, V> for LruHashMap<K, V> {
    #[inline(always)]
    fn pointer(&self, key: &K) -> Option<*mut V> {
        self.get_ptr_mut(key)
    }
}

/// Gives access to one field of a [`Shared`] value, as in `field!(flow.phase).get()`.
macro_rules! field {
    ($value:ident.$field:ident) => {
        // SAFETY: a `Shared` points to integers in a map, so a pointer to one of its fields does
        // too.
        unsafe { $crate::state::shared::Shared::new(&raw mut (*$value.as_ptr()).$field) }
    };
}
pub(crate) use field;

impl<T: Copy> Shared<T> {
    /// Makes a shared value from a pointer.
    ///
    /// # Safety
    ///
    /// The pointer must lead to a value that is in a map and consists of integers.
    #[inline(always)]
    pub const unsafe fn new(value: *mut T) -> Self {
        Self(value)
    }

    /// Makes a shared value from the argument of an exported function; `None` if that is null.
    ///
    /// # Safety
    ///
    /// The pointer must come from [`Self::as_ptr`].
    #[inline(always)]
    pub unsafe fn from_raw(value: *mut T) -> Option<Self> {
        (!value.is_null()).then_some(Self(value))
    }

    /// The raw pointer to the value in the map.
    #[inline(always)]
    pub const fn as_ptr(self) -> *mut T {
        self.0
    }

    /// Looks up `key` in `table`, and returns a pointer to its value. `None` if the key is missing.
    #[inline(always)]
    pub fn of_table<K>(table: &impl Table<K, T>, key: &K) -> Option<Self> {
        table.pointer(key).map(Self)
    }

    /// A pointer to the element `index` of `array`. `None` if the index is out of range.
    #[inline(always)]
    pub fn of_array(array: &Array<T>, index: u32) -> Option<Self> {
        array.get_ptr_mut(index).map(Self)
    }

    /// Reads the value from the map with a volatile access.
    #[inline(always)]
    pub fn get(self) -> T {
        // SAFETY: the pointer leads to integers in a map, whose memory stays valid until the
        // program ends.
        unsafe { self.0.read_volatile() }
    }

    /// Writes the value into the map with a volatile access. No lock is taken.
    #[inline(always)]
    pub fn set(self, value: T) {
        // SAFETY: the pointer leads to integers in a map, whose memory stays valid until the
        // program ends.
        unsafe { self.0.write_volatile(value) }
    }
}

impl<T, const N: usize> Shared<[T; N]> {
    /// One element of an array; `None` if the index is out of range.
    #[inline(always)]
    pub fn element(self, index: u32) -> Option<Shared<T>> {
        let index = opaque(index as usize);
        // SAFETY: the index is within the array.
        (index < N).then(|| Shared(unsafe { self.0.cast::<T>().add(index) }))
    }
}

impl Shared<u64> {
    /// Atomically writes `new` if the value is still `old`, and returns whether it was.
    #[inline(always)]
    pub fn replace(self, old: u64, new: u64) -> bool {
        let found: u64;
        // SAFETY: the pointer leads to integers in a map, whose memory stays valid until the
        // program ends.
        unsafe {
            asm!(
                "r0 = cmpxchg_64(r1 + 0, r0, r2)",
                inout("r0") old => found,
                in("r1") self.0,
                in("r2") new,
                options(nostack),
            );
        }
        found == old
    }

    /// Adds `number` to a counter that other CPUs may change at the same time. No addition is lost.
    /// This is written in assembly, because Rust has no atomic addition for BPF.
    #[inline(always)]
    pub fn add(self, number: u64) {
        // SAFETY: the pointer leads to integers in a map, whose memory stays valid until the
        // program ends.
        unsafe {
            asm!(
                "lock *(u64 *)({0} + 0) += {1}",
                in(reg) self.0,
                in(reg) number,
                options(nostack),
            );
        }
    }
}

impl Shared<Flow> {
    /// Copies a flow from a map to memory that only this CPU uses. The copy is made word by word,
    /// because a whole flow does not fit into registers.
    #[inline(always)]
    pub fn copy_to(self, to: &mut Flow) {
        self.copy_bytes::<{ size_of::<Flow>() }>(to);
    }

    /// Like [`Self::copy_to`], but without the counters, which every packet writes.
    #[inline(always)]
    pub fn copy_without_counters(self, to: &mut Flow) {
        self.copy_bytes::<{ core::mem::offset_of!(Flow, packets) }>(to);
    }

    #[inline(always)]
    fn copy_bytes<const BYTES: usize>(self, to: &mut Flow) {
        let (from, to) = (self.0.cast::<u64>(), core::ptr::from_mut(to).cast::<u64>());
        for word in 0..BYTES / size_of::<u64>() {
            // SAFETY: `from` and `to` each point to a whole `Flow`, which is aligned to 8 bytes and
            // has at least `BYTES` bytes.
            unsafe { to.add(word).write(from.add(word).read_volatile()) };
        }
    }
}
