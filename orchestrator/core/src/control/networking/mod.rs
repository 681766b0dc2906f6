//! Operations on networks, addresses, routes and policy.

pub(super) mod attachment;
pub(super) mod balancing;
pub(super) mod ban;
pub(super) mod confinement;
pub(super) mod encryption;
pub(super) mod floating;
pub(super) mod forward;
pub(super) mod http;
pub(super) mod network;
pub(super) mod policy;
pub(super) mod ports;
