//! The commands for networks, addresses, policy and HTTPS.

pub(super) mod address;
pub(super) mod forward;
pub(super) mod http;
pub(super) mod net;
pub(super) mod network;
pub(super) mod policy;
