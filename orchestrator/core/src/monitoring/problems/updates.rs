//! Updates and restores that have failed, and rollbacks.

use std::time::Duration;

use orch_project::hint;

use super::{Kind, Problem};
use crate::base::time::Timestamp;
use crate::objects::{Service, Stack};
use crate::store::State;

/// How long a rollback is listed. That outlasts an election.
const ROLLBACK_NOTICE: Duration = Duration::from_mins(10);

/// It lasts while the service is down too, so that an outage does not announce its end.
pub(super) fn paused(service: &Service) -> Option<Problem> {
    let update = service.update_status.as_ref()?;
    (service.has_failed_update() && !service.is_off()).then(|| {
        Problem::new(Kind::UpdatePaused, &service.spec.name, &update.message)
            .caused_at(update.started_at)
    })
}

/// An automatic rollback.
pub(super) fn rolled_back(service: &Service, now: Timestamp) -> Option<Problem> {
    let update = service.update_status.as_ref()?;
    let cause = update.rollback_cause.as_ref()?;
    let is_recent = update
        .completed_at
        .is_none_or(|end| now.since(end) < ROLLBACK_NOTICE);
    (is_recent && !service.has_failed_update()).then(|| {
        Problem::new(Kind::RolledBack, &service.spec.name, cause).caused_at(update.started_at)
    })
}

/// A project that stays stopped. Its services have no problems, as after any `stop`.
pub(super) fn of_restore(state: &State, stack: &Stack) -> Option<Problem> {
    let name = stack.name.as_str();
    (stack.is_held() && !state.is_being_restored(name)).then(|| {
        let detail = format!(
            "its volumes may be from different times: repeat the restore, or run \"{}\"",
            hint::compose(name, "restore --undo")
        );
        Problem::new(Kind::RestoreFailed, name, detail)
            .in_stack(Some(name))
            .at_once()
    })
}

/// The latest rollback that a user has asked for.
pub(super) fn of_stack(state: &State, stack: &str, now: Timestamp) -> Option<Problem> {
    let (entry, target) = state
        .history(stack)
        .find_map(|entry| Some((entry, entry.origin.rollback_to?)))?;
    let began = entry.meta.created_at;
    let mut detail = format!(
        "{} has returned it to deployment {target} ({})",
        entry.origin.user,
        entry.outcome.word()
    );
    let latest = state.history(stack).next()?.key.number;
    if latest != entry.key.number {
        detail = format!("{detail}. Its latest deployment is {latest}");
    }
    let problem = Problem::new(Kind::StackRolledBack, stack, detail);
    (now.since(began) < ROLLBACK_NOTICE).then(|| problem.in_stack(Some(stack)).caused_at(began))
}
