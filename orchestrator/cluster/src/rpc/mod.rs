//! A manager's side of the calls between nodes. The other side is in the crate `link`.
//!
//! | Module | Subject |
//! |---|---|
//! | `access` | which callers may make which calls: one table, enforced in one place |
//! | `accept` | TLS on accepted connections |
//! | `places` | how many connections an address may have before it authenticates |
//! | `server`, `ca`, `dispatcher`, `feed`, `managers` | the calls that a manager takes |
//! | `control`, `carrier` | a manager's calls to the other managers |
//! | `call_back`, `call_requests` | a manager's connections to nodes, which the nodes open |
//! | `refused` | refused writes on the wire |
//! | `pace` | a rate limiter |
//!
//! Nothing here decides about the cluster: calls become transactions on the manager's handle.

mod accept;
mod access;
mod bulk;
mod ca;
pub mod call_back;
mod call_requests;
pub mod carrier;
pub mod control;
mod dispatcher;
mod feed;
mod managers;
mod pace;
mod places;
mod refused;
pub mod server;
#[cfg(test)]
mod tests;
