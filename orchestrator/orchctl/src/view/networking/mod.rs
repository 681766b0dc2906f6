//! Networks and their traffic.

pub(super) mod address;
pub(super) mod ban;
pub(super) mod flows;
pub(super) mod net;
pub(super) mod network;
pub(super) mod ports;
pub(super) mod trace;
