//! Connection tracking: creates flows, finds the flow of a packet, and keeps it up to date.

pub mod asked_address;
pub mod find_socket;
pub mod floating;
pub mod flow;
pub mod follow;
pub mod fragment;
pub mod ingress;
pub mod learn;
pub mod new_flow;
pub mod recent;
pub mod share;
pub mod table;
