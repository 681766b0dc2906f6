//! Copies a volume from one node to another.

pub(super) mod copier;
pub(super) mod digest;
pub(super) mod protocol;
pub(super) mod source;
pub(super) mod suspects;
pub(super) mod unverified;
