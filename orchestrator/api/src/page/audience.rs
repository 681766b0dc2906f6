//! How much of the cluster a login sees.

use orch_core::monitoring::problems::Problem;
use orch_core::objects::token::{Role, Scope};

use crate::access::caller::Caller;
use crate::context::recorded::events::Line;
use crate::redact::{hide_cause, hide_error, mask_error};

/// Logins with equal audiences share a view.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Audience {
    pub scope: Scope,
    /// Errors can quote commands, so the API hides them from viewers. Only `--ui-addr`, which an
    /// admin has to enable, shows them to every role.
    pub sees_errors: bool,
}

impl Audience {
    #[cfg(test)]
    pub const ADMIN: Self = Self {
        scope: Scope::Cluster,
        sees_errors: true,
    };

    pub fn of(caller: &Caller) -> Self {
        let mut audience = Self::as_in_the_api(caller);
        audience.sees_errors |= !caller.identity().is_forwarded;
        audience
    }

    pub fn as_in_the_api(caller: &Caller) -> Self {
        Self {
            scope: caller.scope().clone(),
            sees_errors: caller.identity().role().includes(Role::Deployer),
        }
    }

    pub fn error(&self, error: &str) -> String {
        if self.sees_errors {
            mask_error(error)
        } else {
            hide_error(error)
        }
    }

    /// A message of orchd, which may quote an error after a colon.
    pub fn message(&self, message: &str) -> String {
        if self.sees_errors {
            mask_error(message)
        } else {
            hide_cause(message)
        }
    }

    pub fn problem(&self, mut problem: Problem) -> Problem {
        if !self.sees_errors {
            problem.detail = hide_error(&problem.detail);
            problem.task_error = problem.task_error.as_deref().map(hide_error);
        }
        problem
    }

    /// `None` for an event of another stack.
    pub fn event(&self, line: &Line) -> Option<Line> {
        if !line.is_public && !self.scope.has_stack(line.stack.as_deref()) {
            return None;
        }
        let mut line = line.clone();
        if !self.sees_errors && !line.is_error_free {
            line.group.clear();
            line.text = hide_cause(&line.text);
        }
        Some(line)
    }
}
