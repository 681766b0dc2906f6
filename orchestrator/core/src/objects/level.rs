//! What an orchd understands, as one number.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What an orchd understands: everything of this level and of those below.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// The level of the first release, and of nodes and data that name none.
    pub const FIRST: Self = Self(1);
    /// The level of version 0.4.0.
    pub const FOURTH: Self = Self(4);
    /// The level of version 0.5.0.
    pub const FIFTH: Self = Self(5);
    /// The level of version 0.6.0.
    pub const SIXTH: Self = Self(6);
    /// The level of this orchd.
    pub const CURRENT: Self = Self::SIXTH;
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
