//! The benchmarks of the data plane, and their baselines.

pub(crate) mod balance;
pub(crate) mod datapath;
pub(crate) mod failover;
pub(crate) mod fixed_tunnel;
pub(crate) mod http;
pub(crate) mod kernel;
pub(crate) mod many;
pub(crate) mod measure;
pub(crate) mod paths;
pub(crate) mod plain;
pub(crate) mod policy;
pub(crate) mod programs;
pub(crate) mod requests;
pub(crate) mod scene;
pub(crate) mod shares;
pub(crate) mod wireguard;
