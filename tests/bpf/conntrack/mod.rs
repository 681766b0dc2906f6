//! Connection tracking.

pub mod flows;
pub mod fragments;
pub mod ingress;
pub mod recent;
pub mod shares;
