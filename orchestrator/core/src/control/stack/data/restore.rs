//! Accepts the restore of a project from backups or from a restore point.

use std::collections::BTreeMap;

use orch_project::data::{RestoreOrder, RestoreSource, SnapshotAddress};
use orch_project::graph::Graph;
use orch_project::history::Origin;
use orch_project::labels::ONE_OFF;
use orch_project::{Names, planner};
use serde::{Deserialize, Serialize};

use super::choice::is_restorable;
use super::hold;
use super::points::{recall_copies, snapshots_of_point};
use super::steps::set_specs;
use crate::base::ids::PlanId;
use crate::base::time::Timestamp;
use crate::control::stack::history::{self, Monitoring, is_one_shot};
use crate::control::stack::{advance, current_stack, make_way, rollback};
use crate::control::volumes::volume_lifecycle::check_restore;
use crate::control::{Actor, ControlError};
use crate::objects::operation::RestoreRequest;
use crate::objects::project_data::{DataInput, RestoreInput, RestorePoint};
use crate::objects::stack::PlannedService;
use crate::objects::{Meta, PlanInput, ServiceSpec, Stack, StackPlan};
use crate::store::{Entropy, State, Tx};
use crate::volumes::volume_lifecycle::project;

/// A request to replace a project's data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProjectRestore {
    /// The project's name.
    pub stack: String,
    /// What to restore.
    pub order: RestoreOrder,
    /// The caller, with whose rights the steps run.
    pub actor: Actor,
    /// Its name for the history.
    pub user: String,
}

/// A restore that has begun.
pub(in crate::control::stack) struct Accepted {
    pub id: PlanId,
    notices: Vec<String>,
}

/// The deployment to return to.
struct Target {
    origin: Origin,
    specs: BTreeMap<String, ServiceSpec>,
}

/// What a restore replaces. See [`RestoreInput`].
struct Staged {
    volumes: Names,
    archived: Names,
    target: Option<Target>,
}

/// What happens to the services, all of which are stopped.
#[derive(Default)]
struct Services {
    running: Names,
    started: Names,
    /// The jobs and one-shots.
    suspended: Names,
    /// The earlier specs of those that are rolled back.
    specs: BTreeMap<String, PlannedService>,
    notices: Vec<String>,
}

impl ProjectRestore {
    /// Tries it on a copy of the state. Returns a sentence for each service that stays as it is.
    pub fn dry_run(&self, state: &State, now: Timestamp) -> Result<Vec<String>, ControlError> {
        let mut entropy = Entropy::from_seed(now.as_nanos());
        Ok(self.begin(&mut Tx::new(state, now, &mut entropy))?.notices)
    }

    /// Begins it, unless a later step is known to fail.
    pub(in crate::control::stack) fn begin(
        &self,
        tx: &mut Tx<'_>,
    ) -> Result<Accepted, ControlError> {
        if tx.is_being_restored(&self.stack) {
            hold::check(tx, &self.stack)?;
        }
        let stack = current_stack(tx, &self.stack);
        if stack.version != self.order.version {
            return Err(ControlError::OutOfSequence);
        }
        self.accept(tx, stack).map_err(|reason| {
            let stack = &self.stack;
            ControlError::FailedPrecondition(format!("cannot restore project {stack}: {reason}"))
        })
    }

    fn accept(&self, tx: &mut Tx<'_>, mut stack: Stack) -> Result<Accepted, String> {
        if tx.volumes_being_deleted(&self.stack).next().is_some() {
            return Err("another command is deleting its volumes".to_owned());
        }
        history::review(tx, &self.stack, Monitoring::CutShort);
        let id = PlanId::from_random(tx.random());
        let Staged {
            volumes,
            archived,
            target,
        } = self.stage(tx, &id, &stack)?;
        let services = self.services(tx, &stack, target.as_ref())?;
        try_out(tx, |tx| set_specs(tx, &self.stack, &services.specs))?;
        let plan = planner::plan_restore(&stack.record, &services.started)?;
        let is_undo = self.order.source == RestoreSource::Undo;
        let point = self.point(&stack).cloned().map(Box::new);
        stack.version += 1;
        tx.put(stack);
        make_way(tx, &self.stack, &plan, &Graph::default()).map_err(|error| error.to_string())?;
        tx.put(PlanInput {
            id: id.clone(),
            meta: Meta::default(),
            token: self.actor.token.clone(),
            rights: self.actor.rights.clone(),
            services: services.specs,
            originals: BTreeMap::new(),
            replacements: BTreeMap::new(),
            data: Some(Box::new(DataInput::Restore(RestoreInput {
                volumes,
                is_undo,
                point,
                archived,
                running: services.running,
                suspended: services.suspended,
                rollback: target.map(|target| target.origin),
            }))),
        });
        let stored = StackPlan {
            id: id.clone(),
            meta: Meta::default(),
            stack: self.stack.clone(),
            plan,
        };
        advance(tx, stored);
        let notices = services.notices;
        Ok(Accepted { id, notices })
    }

    /// Lets the nodes fetch the snapshots.
    fn stage(&self, tx: &mut Tx<'_>, id: &PlanId, stack: &Stack) -> Result<Staged, String> {
        if let RestoreSource::Backup {
            snapshots,
            deployment,
        } = &self.order.source
        {
            if snapshots.is_empty() {
                return Err("none of its volumes has such a backup".to_owned());
            }
            project::stage(tx, id, &requests(tx, stack, snapshots)?)?;
            let target = deployment.map(|number| self.earlier_deployment(tx, number));
            return Ok(Staged {
                volumes: snapshots.keys().cloned().collect(),
                archived: Names::new(),
                target: target.transpose()?,
            });
        }
        let point = self.point(stack).ok_or("it has no restore to undo")?;
        let snapshots = snapshots_of_point(tx, stack, point)?;
        project::stage(tx, id, &requests(tx, stack, &snapshots)?)?;
        let archived = Names::from_iter(snapshots.into_keys());
        try_out(tx, |tx| recall_copies(tx, id, stack, point, &archived))?;
        let volumes = point
            .copies
            .keys()
            .map(|name| stack.record.successor(name, &stack.name));
        Ok(Staged {
            volumes: volumes.cloned().collect(),
            archived,
            target: self.replaced_deployment(point),
        })
    }

    /// The restore point that it returns to, unless it fetches snapshots.
    pub fn point<'a>(&self, stack: &'a Stack) -> Option<&'a RestorePoint> {
        match &self.order.source {
            RestoreSource::Backup { .. } => None,
            RestoreSource::Undo => stack.last_restore.as_deref(),
            RestoreSource::Kept(id) => stack.restore_point(id),
        }
    }

    fn earlier_deployment(&self, state: &State, number: u64) -> Result<Target, String> {
        let entry = rollback::target(state, &self.stack, Some(number))?;
        Ok(Target {
            origin: Origin {
                user: self.user.clone(),
                commit: entry.origin.commit.clone(),
                rollback_to: Some(number),
                ..Origin::default()
            },
            specs: entry.specs.clone().unwrap_or_default(),
        })
    }

    fn replaced_deployment(&self, last: &RestorePoint) -> Option<Target> {
        let replaced = last.deployment.clone()?;
        Some(Target {
            origin: Origin {
                user: self.user.clone(),
                ..replaced.origin
            },
            specs: replaced.specs,
        })
    }

    /// No job or one-shot starts again, because it may be the migration that is being undone.
    fn services(
        &self,
        state: &State,
        stack: &Stack,
        target: Option<&Target>,
    ) -> Result<Services, String> {
        let continues =
            |last: &&RestorePoint| last.is_holding || self.order.source == RestoreSource::Undo;
        let earlier = stack.last_restore.as_deref().filter(continues);
        let mut found = Services::default();
        for service in state.stack_services(&self.stack) {
            let (name, is_scheduled) = (&service.spec.name, service.runs.is_some());
            if service.spec.labels.contains_key(ONE_OFF) {
                continue;
            } else if service.runs_once() && !is_scheduled {
                found.suspended.insert(name.clone());
                continue;
            }
            let old = target.and_then(|target| target.specs.get(name));
            let is_stopped = stack
                .record
                .services
                .get(name)
                .is_some_and(|of| of.is_stopped);
            let was_running = earlier.is_some_and(|last| last.running.contains(name));
            if !is_stopped && is_one_shot(state, service, old.unwrap_or(&service.spec)) {
                found
                    .notices
                    .push(format!("{name} runs only once, so it stays stopped"));
                found.suspended.insert(name.clone());
                continue;
            }
            let is_running = !is_scheduled && (!is_stopped || was_running);
            if is_running {
                found.running.insert(name.clone());
            }
            if let Some(old) = old {
                let planned = PlannedService {
                    spec: old.clone(),
                    credentials: None,
                };
                found.specs.insert(name.clone(), planned);
            } else if target.is_some() && is_scheduled {
                return Err(format!(
                    "the scheduled job {name} is newer than that deployment, and would run on the \
                     old data: remove it first, with \"orchctl service rm {name}\""
                ));
            } else if target.is_some() {
                found.notices.push(format!(
                    "{name} is not part of that deployment, so it stays stopped"
                ));
                continue;
            }
            if is_running {
                found.started.insert(name.clone());
            }
        }
        let names = target.into_iter().flat_map(|target| target.specs.keys());
        let removed = names.filter(|name| !stack.record.services.contains_key(*name));
        found.notices.extend(
            removed.map(|name| format!("{name} has been removed since, and is not created again")),
        );
        found.notices.sort();
        Ok(found)
    }
}

fn requests(
    state: &State,
    stack: &Stack,
    snapshots: &BTreeMap<String, SnapshotAddress>,
) -> Result<Vec<RestoreRequest>, String> {
    let mut requests = Vec::new();
    for (name, snapshot) in snapshots {
        if !is_restorable(state, stack, name) {
            return Err(format!("{name} is not one of its volumes"));
        }
        let request = RestoreRequest {
            name: snapshot.volume.clone(),
            new_name: (*name != snapshot.volume).then(|| name.clone()),
            repository: Some(snapshot.repository.clone()),
            snapshot: Some(snapshot.id.clone()),
            ..RestoreRequest::default()
        };
        check_restore(&request).map_err(|error| error.to_string())?;
        requests.push(request);
    }
    Ok(requests)
}

/// Runs a later step on a copy of the state.
fn try_out<T>(
    tx: &Tx<'_>,
    step: impl FnOnce(&mut Tx<'_>) -> Result<T, String>,
) -> Result<(), String> {
    let mut entropy = Entropy::from_seed(tx.now().as_nanos());
    step(&mut Tx::new(tx, tx.now(), &mut entropy)).map(drop)
}
