//! Safe wrappers around the kernel's helpers and packet buffers.

pub mod clock;
pub mod numbers;
pub mod skb;
pub mod unaligned;
