//! Decisions about a packet, and its delivery to a task, a node or the outside.

pub mod cut;
pub mod decision;
pub mod deliver;
pub mod egress;
pub mod exit;
pub mod gateway;
pub mod hop;
pub mod mtu;
pub mod new_address;
pub mod settle;
