//! Address translation, also between IPv4 and IPv6, and MSS clamping.

pub mod family;
pub mod family_error;
pub mod icmp_error;
pub mod mss;
pub mod nat;
pub mod sctp;
