//! Parsed packet headers.

pub mod ip;
pub mod packet;
pub mod quoted;
