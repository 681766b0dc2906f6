//! The lab's network, and what can lie between its hosts.

pub mod clouds;
pub mod congestion;
pub(super) mod delay;
pub mod links;
pub(super) mod nat;
pub mod nebula;
pub mod vpn;
