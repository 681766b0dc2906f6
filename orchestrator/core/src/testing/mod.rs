//! A small cluster for unit tests, and the property tests of whole passes.

pub(crate) mod fixture;
pub(crate) mod happenings;
pub(crate) mod properties;
