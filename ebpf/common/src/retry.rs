//! Short TCP timers inside the cluster, and the retry of a connection on another task.
//!
//! The program `tcp_timers` shortens the timer of a socket's SYN, and leaves a [`ticket`] in the
//! map `CONNECTING`. The load balancer takes the ticket, and so knows that this client repeats its
//! SYN within milliseconds. See "Retries" in `docs/design/load-balancing.md`.

use crate::address::Address;

/// Entries of `CONNECTING`: one for each source port.
pub const CONNECTING_ENTRIES: u32 = 65_536;
/// The most tasks that may refuse one connection. The last of these refusals reaches the client.
pub const ATTEMPTS: u32 = 3;
/// Added to [`crate::Flow::packets`] of the replies when the client's SYN goes to another task.
/// Each reply increments that counter before it is delivered, so either the reply or the retry
/// comes first, on every CPU.
pub const ABANDONED: u64 = 1 << 63;

/// The timers of TCP connections inside the cluster. All zero for Linux's own.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timers {
    /// Ticks of the kernel's clock until a SYN is first repeated; 0 for Linux's second.
    pub syn_ticks: u16,
    /// How often a SYN is repeated then.
    pub syn_retries: u16,
    /// Milliseconds that the kernel waits beyond the round trip before it repeats a segment.
    pub rto_min: u16,
    /// Milliseconds for which it may delay an acknowledgement.
    pub delayed_ack_max: u16,
}

/// The value in `CONNECTING`, at the socket's port, for a socket with these addresses. Never zero.
#[inline(always)]
pub const fn ticket(local: &Address, peer: &Address) -> u32 {
    (local.v4().get().rotate_left(16) ^ peer.v4().get()) << 1 | 1
}
