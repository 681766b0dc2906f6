//! What an orchd understands, as one number.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What an orchd understands: everything of this level and of those below. It is also the number of
/// the format that this orchd stores. Version 0.N has level N.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// The level of this orchd.
    pub const CURRENT: Self = Self(7);
    /// The oldest level that works in one cluster with this orchd.
    pub const PREVIOUS: Self = Self(6);
}

impl Default for Level {
    fn default() -> Self {
        Self::CURRENT
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
