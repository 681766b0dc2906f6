//! Why an operation was refused, with Docker's message where Docker has one.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Why an operation was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ControlError {
    /// The request is invalid in any state.
    #[error("{0}")]
    InvalidArgument(String),
    /// There is no such object.
    #[error("{kind} {name} not found")]
    NotFound {
        /// `service`, `node`, ...
        kind: Cow<'static, str>,
        /// What was asked for.
        name: String,
    },
    /// An id prefix fits several objects.
    #[error("{kind} {name} is ambiguous ({matches} matches found)")]
    Ambiguous {
        /// `service`, `node`, ...
        kind: Cow<'static, str>,
        /// What was asked for.
        name: String,
        /// How many objects it fits.
        matches: usize,
    },
    /// The name is taken.
    #[error("name conflicts with an existing object: {kind} {name} already exists")]
    AlreadyExists {
        /// `service`, `network`, ...
        kind: Cow<'static, str>,
        /// The name.
        name: String,
    },
    /// The object was changed since the caller read it.
    #[error("update out of sequence")]
    OutOfSequence,
    /// The state does not allow it now.
    #[error("{0}")]
    FailedPrecondition(String),
    /// The caller may not do that.
    #[error("{0}")]
    PermissionDenied(String),
    /// The caller's role does not allow a field of the request.
    #[error("{field}: {reason}{}", further_lines(grant.as_ref(), others))]
    Forbidden {
        /// The field, by its name in the Engine API.
        field: String,
        /// What it asks for, and the right that is missing.
        reason: String,
        /// See [`MissingRight::grant`].
        #[serde(default)]
        grant: Option<String>,
        /// What else the request lacks.
        #[serde(default)]
        others: Vec<MissingRight>,
    },
    /// Addresses, ports or identifiers have run out.
    #[error("{0}")]
    ResourceExhausted(String),
    /// This version cannot do it.
    #[error("{0}")]
    Unimplemented(String),
}

/// One thing in a request that its caller may not use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRight {
    /// The field, by its name in the Engine API.
    pub field: String,
    /// What it asks for, and what to do.
    pub reason: String,
    /// The flag of `token update` that would allow it, if there is one.
    pub grant: Option<String>,
}

fn further_lines(grant: Option<&String>, others: &[MissingRight]) -> String {
    let lines = others
        .iter()
        .map(|other| format!("\n{}: {}", other.field, other.reason));
    let grants = others.iter().flat_map(|other| &other.grant).chain(grant);
    let grants = Vec::from_iter(BTreeSet::from_iter(grants.map(String::as_str))).join(" ");
    let advice = format!("\nAn admin can add the grants: orchctl token update TOKEN {grants}");
    lines
        .chain((!grants.is_empty()).then_some(advice))
        .collect()
}

impl ControlError {
    /// All that a [`Forbidden`](Self::Forbidden) lists. Any other error stays one.
    pub fn into_missing_rights(self) -> Result<Vec<MissingRight>, Self> {
        let Self::Forbidden {
            field,
            reason,
            grant,
            mut others,
        } = self
        else {
            return Err(self);
        };
        others.insert(
            0,
            MissingRight {
                field,
                reason,
                grant,
            },
        );
        Ok(others)
    }

    /// An [`InvalidArgument`](Self::InvalidArgument) with this message.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::InvalidArgument(message.into())
    }

    /// A [`NotFound`](Self::NotFound).
    pub(crate) fn not_found(kind: &'static str, name: impl ToString) -> Self {
        Self::NotFound {
            kind: kind.into(),
            name: name.to_string(),
        }
    }
}
