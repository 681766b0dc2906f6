//! Networks, floating IPs and bans.

pub mod ban;
pub mod encryption;
pub mod floating;
pub mod network;
