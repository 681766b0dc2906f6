//! A service has no primary, or several.

use std::sync::Arc;

use super::{Kind, Problem};
use crate::networking::primary::{self, claimants, describe, is_confirmed};
use crate::objects::{Service, Task};
use crate::store::State;

/// The most tasks that a problem names.
const NAMED: usize = 5;

/// A service without running tasks has other problems, or none.
pub(super) fn of_service(state: &State, service: &Service) -> Option<Problem> {
    service.spec.options().endpoint.primary.as_ref()?;
    let confirmed = claimants(state, service).filter(|task| is_confirmed(state, task));
    let kind = match confirmed.count() {
        0 => Kind::NoPrimary,
        1 => return None,
        _ => Kind::SeveralPrimaries,
    };
    let tasks = state.tasks_of(Some(&service.id));
    let mut tasks = Vec::from_iter(tasks.filter(|task| task.is_active()));
    tasks.sort_by_key(|task| (!task.status.claims_primary(), task.slot()));
    let answer = |task: &Arc<Task>| {
        let name = describe(state, service, task);
        match task.status.primary_answer {
            _ if !is_confirmed(state, task) => format!("{name} cannot be checked"),
            Some(answer) => format!("{name} {answer}"),
            None => format!("{name} has not been checked yet"),
        }
    };
    let answers = Vec::from_iter(tasks.into_iter().take(NAMED).map(answer));
    let clients = match primary::of(state, service) {
        Some(task) => format!("go to {}", describe(state, service, task)),
        None => "are refused".to_owned(),
    };
    let detail = format!("{}; clients {clients}", answers.join(", "));
    (!answers.is_empty()).then(|| Problem::new(kind, &service.spec.name, detail))
}
