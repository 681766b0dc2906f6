//! One module for each place at which packets or socket calls enter the data plane.

pub mod from_host;
pub mod from_task;
pub mod from_tunnel;
pub mod from_uplink;
pub mod from_wireguard;
pub mod socket;
pub mod tcp_timers;
