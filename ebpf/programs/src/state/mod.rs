//! The maps: shared tables, per-CPU working memory and the event ring.

pub mod event;
pub mod limit;
pub mod maps;
pub mod scratch;
pub mod shared;
