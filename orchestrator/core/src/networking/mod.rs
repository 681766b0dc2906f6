//! Addresses, names, routes and tunnels.
//!
//! Users write networks, ports, bans and routes through [`crate::control`]. [`allocate`] writes the
//! addresses and ports of networks, services and tasks, and [`floating`] the holders of floating
//! IPs. [`network`] and [`http`] derive from the store what each node's data plane and proxy must
//! hold.

pub mod allocate;
pub(crate) mod bans;
pub mod floating;
pub mod http;
pub mod key_change;
pub mod network;
pub mod primary;
pub mod reach;
