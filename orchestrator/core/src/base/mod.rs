//! Plain values and helpers that all subjects use: IDs, time, encodings, differences and refusals.
//!
//! Nothing here writes to the store.

pub(crate) mod alarm;
pub mod codec;
pub(crate) mod codec_types;
pub mod difference;
pub mod elements;
pub mod ids;
pub(crate) mod marks;
pub mod planted;
pub mod refusal;
pub mod scope;
pub mod time;
