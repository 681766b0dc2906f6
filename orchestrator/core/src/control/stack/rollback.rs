//! Turns an earlier deployment into a new one. It goes through the same checks as any other.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_project::graph::Graph;
use orch_project::history::{Origin, Outcome};
use orch_project::labels::ONE_OFF;
use orch_project::request::{Deployment, Operation, Request, Verb};

use super::history::{is_one_shot, restores_alike};
use super::retention::RESTORABLE;
use super::{Resources, Submission, current_stack, failed_job, restored};
use crate::control::{Actor, ControlError};
use crate::networking::http::routes::locations;
use crate::objects::stack::PlannedService;
use crate::objects::{HistoryEntry, Service, ServiceSpec};
use crate::store::State;

/// A request to return to an earlier deployment.
#[derive(Debug, Clone)]
pub struct Rollback {
    /// The project's name.
    pub stack: String,
    /// The deployment; by default the last one that succeeded before the newest.
    pub number: Option<u64>,
    /// The caller, with whose rights the steps run.
    pub actor: Actor,
    /// Its name for the history.
    pub user: String,
}

/// A rollback that can be submitted.
#[derive(Debug)]
pub struct PreparedRollback {
    /// The new deployment.
    pub submission: Submission,
    /// A sentence for each service that it leaves alone.
    pub notices: Vec<String>,
}

impl Rollback {
    /// Fails if the deployment is not kept, or if one of its services cannot be restored.
    pub fn prepare(self, state: &State) -> Result<PreparedRollback, ControlError> {
        let target =
            target(state, &self.stack, self.number).map_err(ControlError::FailedPrecondition)?;
        let (number, mut earlier) = (target.key.number, target.specs.clone().unwrap_or_default());
        let (mut services, mut notices) = (BTreeMap::new(), Vec::new());
        let mut missing = Vec::new();
        let members = state.stack_services(&self.stack);
        for service in members.filter(|service| !service.spec.labels.contains_key(ONE_OFF)) {
            let name = &service.spec.name;
            match earlier.remove(name) {
                _ if failed_job::has_failed(state, service) => notices.push(format!(
                    "the job {name} has failed, and keeps that version until the next \"up\""
                )),
                old if is_one_shot(state, service, old.as_ref().unwrap_or(&service.spec)) => {
                    notices.push(format!("{name} runs only once, so it stays as it is"))
                }
                None => notices.push(format!(
                    "{name} was not running after deployment {number}, so it stays as it is"
                )),
                Some(old) => {
                    let spec = restored::spec(state, service, &old)
                        .map_err(|reason| refusal(service, number, &reason))?;
                    notices.extend(route_notices(&service.spec, &old));
                    missing.extend(missing_routes(&service.spec, &old));
                    if spec != service.spec || service.is_updating() {
                        services.insert(
                            name.clone(),
                            PlannedService {
                                spec,
                                credentials: None,
                            },
                        );
                    }
                }
            }
        }
        let removed = earlier.keys();
        missing.extend(
            removed.map(|name| format!("{name} has been removed since, and is not created again")),
        );
        if services.is_empty() && !missing.is_empty() {
            return Err(ControlError::FailedPrecondition(format!(
                "a rollback to deployment {number} would change nothing: {}. Revert the commit, \
                 and repeat your \"up\", with --build if the project builds images",
                missing.join("; ")
            )));
        }
        notices.extend(missing);
        notices.sort();
        let submission = self.submission(state, target, services);
        Ok(PreparedRollback {
            submission,
            notices,
        })
    }

    fn submission(
        self,
        state: &State,
        target: &HistoryEntry,
        services: BTreeMap<String, PlannedService>,
    ) -> Submission {
        let deployment = Deployment {
            verb: Verb::Rollback,
            services: services.keys().cloned().collect(),
            waits_until_ready: true,
            ..Deployment::default()
        };
        Submission {
            version: current_stack(state, &self.stack).version,
            stack: self.stack,
            request: Request {
                operation: Operation::Deploy(deployment),
                dependencies: Graph::default(),
                stop_timeout_seconds: None,
            },
            services,
            resources: Resources::default(),
            actor: self.actor,
            outages: BTreeMap::new(),
            origin: Origin {
                user: self.user,
                commit: target.origin.commit.clone(),
                rollback_to: Some(target.key.number),
            },
        }
    }
}

/// The deployment with this number, or the default one, if a rollback can return to it.
pub(super) fn target<'a>(
    state: &'a State,
    stack: &str,
    number: Option<u64>,
) -> Result<&'a HistoryEntry, String> {
    let found = match number {
        Some(number) => state
            .history(stack)
            .find(|entry| entry.key.number == number),
        None => default_target(state, stack),
    };
    let reason = match (found, number) {
        (Some(entry), _) if entry.specs.is_some() => return Ok(entry),
        (_, None) => "it has no earlier deployment to return to".to_owned(),
        (None, Some(number)) => format!("it has no deployment {number}"),
        (Some(entry), Some(number)) if entry.outcome == Outcome::Succeeded => format!(
            "the images and files of deployment {number} are gone, because only the last \
             {RESTORABLE} deployments since \"down\" and those of named backups keep theirs"
        ),
        (Some(_), Some(number)) => format!("deployment {number} has not succeeded"),
    };
    Err(format!(
        "cannot roll project {stack} back: {reason}; see \"orchctl stack history {stack}\""
    ))
}

/// The last success before the newest deployment, preferably one that differs from that.
fn default_target<'a>(state: &'a State, stack: &str) -> Option<&'a Arc<HistoryEntry>> {
    let mut history = state.history(stack);
    let newest = history.next()?;
    let successes = Vec::from_iter(history.filter(|entry| entry.is_way_back()));
    let different = successes
        .iter()
        .find(|entry| !newest.is_way_back() || !restores_alike(state, newest, entry));
    // The newer ones may differ in a service that was removed since, and a rollback says so.
    let is_complete = |entry: &&&Arc<HistoryEntry>| {
        let mut names = entry.specs.iter().flat_map(BTreeMap::keys);
        names.all(|name| state.stack_service(stack, name).is_some())
    };
    different.filter(is_complete).or(successes.first()).copied()
}

fn refusal(service: &Service, number: u64, reason: &str) -> ControlError {
    let name = &service.spec.name;
    let mut advice = "Deploy the files that you want instead".to_owned();
    if service.trial.is_some() {
        advice += &format!(", or undo its last update with \"orchctl service rollback {name}\"");
    }
    ControlError::FailedPrecondition(format!(
        "cannot roll {name} back to deployment {number}: {reason}. {advice}"
    ))
}

fn route_notices(today: &ServiceSpec, old: &ServiceSpec) -> Vec<String> {
    let name = &today.name;
    let added = restored::added_routes(today, old).into_iter();
    added
        .map(|port| format!("{name} loses the newer routes to its port {port}"))
        .collect()
}

/// A route may have been removed to protect something, so it does not come back.
fn missing_routes(today: &ServiceSpec, old: &ServiceSpec) -> Vec<String> {
    let name = &today.name;
    let removed = locations(old).filter(|route| locations(today).all(|kept| kept != *route));
    removed
        .map(|route| format!("{name} does not get its route {route} back"))
        .collect()
}
