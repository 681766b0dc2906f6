//! Floating IPs.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The body of `POST /orch/addresses`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct AddressSpec {
    /// The floating IP.
    pub address: String,
    /// `arp`, `hook` or `route`; empty for `arp`.
    #[serde(default)]
    pub announce: String,
    /// Placement constraints for its holder.
    #[serde(default)]
    pub constraints: Vec<String>,
}

/// An element of `GET /orch/addresses`, and the response to a creation or a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Address {
    /// The floating IP.
    pub address: IpAddr,
    /// `arp`, `hook` or `route`.
    pub announce: String,
    /// Placement constraints for its holder.
    pub constraints: Vec<String>,
    /// The names of the nodes that attract its traffic: one at most, except with `route`.
    pub holders: Vec<String>,
    /// `active`, `pending` while a holder takes it over, or `unavailable`.
    pub state: String,
    /// What is wrong with it; usually empty.
    pub problem: String,
    /// The services that publish a port on this address alone.
    pub services: Vec<String>,
    /// What the user should know after a creation or a move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
