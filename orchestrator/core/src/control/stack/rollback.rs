//! Turns an earlier deployment into a new one. It goes through the same checks as any other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_project::graph::Graph;
use orch_project::history::{Change, Origin, Outcome};
use orch_project::labels::ONE_OFF;
use orch_project::request::{Deployment, Operation, Request, Verb};
use orch_project::variables::VariableChoice;
use orch_project::{Names, hint};

use super::history::{is_one_shot, restores_alike};
use super::retention::RESTORABLE;
use super::{Resources, Submission, changes, current_stack, failed_job, restored};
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
    /// The services to take back, by their names in the files or in the cluster; none for all.
    pub services: Names,
    /// Needed if variables differ that the Compose files do not have.
    pub variables: Option<VariableChoice>,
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
    /// What it changes, by service.
    pub changes: BTreeMap<String, BTreeSet<Change>>,
    /// The variables that its choice has decided about.
    pub variables: Names,
}

/// The services that go back.
#[derive(Default)]
struct Restored {
    services: BTreeMap<String, PlannedService>,
    notices: Vec<String>,
    /// What the user may expect, and does not get.
    missing: Vec<String>,
}

impl Rollback {
    /// Fails if the deployment is not kept, or if one of its services cannot be restored.
    pub fn prepare(mut self, state: &State) -> Result<PreparedRollback, ControlError> {
        self.services = self.selected(state)?;
        let target = match self.number {
            None if !self.services.is_empty() => self.target_of_services(state),
            None => target(state, &self.stack, None).and_then(|it| unless_forward(state, it)),
            number => target(state, &self.stack, number),
        };
        let target = target.map_err(ControlError::FailedPrecondition)?;
        let Restored {
            mut services,
            mut notices,
            missing,
        } = self.restore(state, target)?;
        if services.is_empty() && !missing.is_empty() {
            return Err(ControlError::FailedPrecondition(format!(
                "a rollback to deployment {} would change nothing: {}. Revert the commit, and \
                 repeat your \"up\", with --build if the project builds images",
                target.key.number,
                missing.join("; ")
            )));
        }
        let variables = self.settle_variables(state, target, &mut services)?;
        let mut changes = BTreeMap::new();
        services.retain(|name, planned| {
            let service = state.stack_service(&self.stack, name);
            let found = changes::between(service.map(|it| &it.spec), Some(&planned.spec));
            let is_needed = !found.is_empty() || service.is_some_and(|it| it.is_updating());
            changes.extend(is_needed.then(|| (name.clone(), found)));
            is_needed
        });
        notices.extend(missing);
        notices.sort();
        Ok(PreparedRollback {
            submission: self.submission(state, target, services),
            notices,
            changes,
            variables,
        })
    }

    /// The names in the cluster of the services that the user has named.
    fn selected(&self, state: &State) -> Result<Names, ControlError> {
        let members = current_stack(state, &self.stack).record.services;
        let find = |given: &String| {
            let mut all = members.iter();
            let found = all.find(|(name, member)| *name == given || member.key == *given);
            let (name, _) = found.ok_or_else(|| ControlError::not_found("service", given))?;
            Ok(name.clone())
        };
        self.services.iter().map(find).collect()
    }

    fn selects(&self, name: &String) -> bool {
        self.services.is_empty() || self.services.contains(name)
    }

    /// The last success with another version of a selected service, which no rollback has undone.
    fn target_of_services<'a>(&self, state: &'a State) -> Result<&'a HistoryEntry, String> {
        let differs = |entry: &HistoryEntry, name: &String| {
            let old = entry.specs.as_ref().and_then(|specs| specs.get(name));
            let both = old.zip(state.stack_service(&self.stack, name));
            both.is_some_and(|(old, today)| !old.task.is_like(&today.spec.task))
        };
        let mut limit = u64::MAX;
        for entry in state.history(&self.stack) {
            if entry.key.number > limit {
                continue;
            } else if entry.is_way_back() && self.services.iter().any(|it| differs(entry, it)) {
                return Ok(entry);
            }
            let only = &entry.origin.only;
            if only.is_empty() || !only.is_disjoint(&self.services) {
                limit = entry.origin.rollback_to.unwrap_or(limit);
            }
        }
        let (stack, names) = (&self.stack, Vec::from_iter(self.services.iter().cloned()));
        Err(format!(
            "cannot roll {} back: no deployment that is kept has an earlier version; see \"orchctl \
             stack history {stack}\"",
            names.join(", ")
        ))
    }

    fn restore(&self, state: &State, target: &HistoryEntry) -> Result<Restored, ControlError> {
        let (number, mut earlier) = (target.key.number, target.specs.clone().unwrap_or_default());
        earlier.retain(|name, _| self.selects(name));
        let mut found = Restored::default();
        let members = state
            .stack_services(&self.stack)
            .filter(|it| self.selects(&it.spec.name));
        for service in members.filter(|service| !service.spec.labels.contains_key(ONE_OFF)) {
            let name = &service.spec.name;
            // A service that the user has named must not be passed over.
            let skipped = match self.services.is_empty() {
                true => &mut found.notices,
                false => &mut found.missing,
            };
            match earlier.remove(name) {
                _ if failed_job::has_failed(state, service) => skipped.push(format!(
                    "the job {name} has failed, and keeps that version until the next \"up\""
                )),
                old if is_one_shot(state, service, old.as_ref().unwrap_or(&service.spec)) => {
                    skipped.push(format!("{name} runs only once, so it stays as it is"))
                }
                None => skipped.push(format!(
                    "{name} was not running after deployment {number}, so it stays as it is"
                )),
                Some(old) => {
                    let spec = restored::spec(state, service, &old)
                        .map_err(|reason| refusal(service, number, &reason))?;
                    found.notices.extend(route_notices(&service.spec, &old));
                    found.missing.extend(missing_routes(&service.spec, &old));
                    if spec != service.spec || service.is_updating() {
                        let credentials = None;
                        found
                            .services
                            .insert(name.clone(), PlannedService { spec, credentials });
                    }
                }
            }
        }
        let removed = earlier.keys();
        found.missing.extend(
            removed.map(|name| format!("{name} has been removed since, and is not created again")),
        );
        Ok(found)
    }

    /// Applies the user's choice to the external variables that differ, and returns their names.
    fn settle_variables(
        &self,
        state: &State,
        target: &HistoryEntry,
        services: &mut BTreeMap<String, PlannedService>,
    ) -> Result<Names, ControlError> {
        let (record, mut all) = (current_stack(state, &self.stack).record, Names::new());
        for (name, planned) in services {
            let Some(service) = state.stack_service(&self.stack, name) else {
                continue;
            };
            let (today, earlier) = (
                &service.spec.task.container,
                &mut planned.spec.task.container,
            );
            let mut differing = restored::differing_variables(today, earlier);
            // Without an entry, it was last deployed by a release that did not say.
            if let Some(known) = record.variables.get(name) {
                let former = target.external_variables.get(name);
                differing.retain(|it| {
                    known.external.contains(it) || former.is_some_and(|all| all.contains(it))
                });
            }
            if self.variables == Some(VariableChoice::Keep) {
                restored::keep_variables(today, earlier, &differing);
            }
            all.extend(differing);
        }
        if self.variables.is_some() || all.is_empty() {
            return Ok(all);
        }
        Err(ControlError::FailedPrecondition(format!(
            "deployment {} had other values for variables that are not in the Compose files: {}. \
             Add \"--variables keep\" to keep today's values, as after a change of a password, or \
             \"--variables restore\" to restore them too",
            target.key.number,
            Vec::from_iter(all).join(", ")
        )))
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
            origin: Origin {
                user: self.user,
                commit: target
                    .origin
                    .commit
                    .clone()
                    .filter(|_| self.services.is_empty()),
                rollback_to: Some(target.key.number),
                only: self.services,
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

/// Fails if a default `target` would undo the rollback of single services.
fn unless_forward<'a>(state: &State, target: &'a HistoryEntry) -> Result<&'a HistoryEntry, String> {
    let stack = &target.key.stack;
    let newest = state.history(stack).next().map(|entry| &entry.origin);
    match newest
        .filter(|it| !it.only.is_empty())
        .and_then(|it| it.rollback_to)
    {
        Some(number) if number < target.key.number => Err(format!(
            "the last rollback took only some services back. To take all to their deployment, run \
             \"{}\". To undo it, give the number {} instead",
            hint::compose(stack, &format!("rollback {number}")),
            target.key.number
        )),
        _ => Ok(target),
    }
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
