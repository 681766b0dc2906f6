//! Nodes, and what they report about their hosts.

pub(super) mod host_ranges;
pub(super) mod host_rules;
pub(super) mod host_volumes;
pub mod node;
