//! Commands for networks and their traffic.

pub(super) mod address;
pub(super) mod ban;
mod blocklist;
pub(super) mod flows;
pub(super) mod forward;
pub(super) mod net;
pub(super) mod network;
pub(super) mod policy;
