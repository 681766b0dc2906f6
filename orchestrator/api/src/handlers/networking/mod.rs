//! Networks, addresses, ports and HTTPS.

pub mod addresses;
pub mod bans;
pub mod certificates;
pub mod encryption;
pub mod forward;
pub mod https;
pub mod known_networks;
pub mod net;
pub mod networks;
pub mod ports;
pub mod prune;
