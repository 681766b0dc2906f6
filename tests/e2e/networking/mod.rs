//! Names, load balancing, tunnels and HTTPS.

pub(crate) mod balancing;
pub(crate) mod exposure;
pub(crate) mod https;
pub(crate) mod names;
pub(crate) mod nat;
pub(crate) mod observability;
pub(crate) mod primary;
pub(crate) mod retries;
pub(crate) mod service_options;
pub(crate) mod shared_ports;
pub(crate) mod sharing;
pub(crate) mod tunnel;
