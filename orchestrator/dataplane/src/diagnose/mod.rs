//! Shows what the data plane does, and why.

pub mod doctor;
pub mod events;
pub mod flows;
pub mod inspect;
pub mod shown;
mod shown_policy;
pub mod trace;
