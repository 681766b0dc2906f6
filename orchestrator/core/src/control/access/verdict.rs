//! The wording of refusals, and how several become one.
//!
//! A refusal names the smallest way out first: an edit, then a grant. It names the role operator
//! only if no grant would do.

use std::fmt::Display;

use crate::base::refusal::{ControlError, MissingRight};

pub(super) type Verdict = Result<(), ControlError>;

/// Bounds a refusal, and the leader's work for it.
const MAX_LISTED: usize = 50;

/// Fails with everything that any of the `verdicts` refuses, each once.
pub(super) fn all(verdicts: impl IntoIterator<Item = Verdict>) -> Verdict {
    let mut missing = Vec::new();
    for error in verdicts.into_iter().filter_map(Result::err) {
        for right in error.into_missing_rights()? {
            if !missing.contains(&right) {
                missing.push(right);
            }
        }
        if missing.len() >= MAX_LISTED {
            break;
        }
    }
    refuse(missing)
}

/// Fails unless nothing is `missing`.
pub(super) fn refuse(missing: impl IntoIterator<Item = MissingRight>) -> Verdict {
    let mut missing = missing.into_iter();
    let Some(MissingRight {
        field,
        reason,
        grant,
    }) = missing.next()
    else {
        return Ok(());
    };
    Err(ControlError::Forbidden {
        field,
        reason,
        grant,
        others: missing.collect(),
    })
}

pub(super) fn forbidden(field: impl Into<String>, reason: impl Into<String>) -> ControlError {
    ControlError::Forbidden {
        field: field.into(),
        reason: reason.into(),
        grant: None,
        others: Vec::new(),
    }
}

pub(super) fn needs_operator(field: impl Into<String>, what: impl Display) -> ControlError {
    forbidden(field, format!("{what} needs the role operator"))
}

/// Refuses `what`, which a token with `flag` could use.
pub(super) fn needs_grant(field: impl Into<String>, what: &str, flag: &str) -> ControlError {
    ControlError::Forbidden {
        field: field.into(),
        reason: format!("{what} needs a token with {flag}"),
        grant: Some(flag.to_owned()),
        others: Vec::new(),
    }
}

/// Refuses `what`, which the user can do without after an `edit`.
pub(super) fn needs_edit(
    field: impl Into<String>,
    what: impl Display,
    edit: impl Display,
) -> ControlError {
    let operator = "Otherwise it needs the role operator, which is root on every node";
    forbidden(field, format!("{what} is not allowed: {edit}. {operator}"))
}

/// Refuses an object if it is not the caller's.
pub(super) fn refuse_if(is_used: bool, field: impl Into<String>, what: impl Display) -> Verdict {
    match is_used {
        true => Err(needs_operator(field, what)),
        false => Ok(()),
    }
}

/// Refuses an optional setting if it is used.
pub(super) fn refuse_setting(
    is_used: bool,
    field: impl Into<String>,
    what: impl Display,
) -> Verdict {
    match is_used {
        true => Err(needs_edit(field, what, "remove it")),
        false => Ok(()),
    }
}
