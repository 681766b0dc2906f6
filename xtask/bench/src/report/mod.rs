//! From samples to tables and pictures.

pub(crate) mod curves;
pub(crate) mod machine;
pub(crate) mod plot;
pub(crate) mod results;
pub(crate) mod samples;
pub(crate) mod statistics;
pub(crate) mod table;
