//! Responses that the programs build themselves.

pub mod arp;
pub mod dns;
pub mod refusals;
