//! The roles of API clients.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a caller is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Bans clients, and nothing else.
    Bouncer,
    /// Reads objects, without the values that are often passwords.
    Viewer,
    /// Runs stacks, without access to hosts or to other stacks.
    Deployer,
    /// Runs all services and nodes, and so can become root.
    Operator,
    /// Also manages the swarm, its keys and its tokens.
    Admin,
}

impl Role {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Viewer,
        Self::Deployer,
        Self::Operator,
        Self::Admin,
        Self::Bouncer,
    ];

    /// The name that users give.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bouncer => "bouncer",
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    /// The role with this name, in any case.
    pub fn parse(text: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|role| role.as_str().eq_ignore_ascii_case(text))
    }

    /// Whether it may do all that `other` may.
    pub fn includes(self, other: Self) -> bool {
        match other {
            Self::Bouncer => self == other || self >= Self::Operator,
            Self::Viewer | Self::Deployer | Self::Operator | Self::Admin => self >= other,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
