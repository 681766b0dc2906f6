//! Accepts the backup of a project.

use std::collections::BTreeMap;

use orch_project::data::check_backup_name;
use orch_project::graph::Graph;
use orch_project::{Names, planner};
use serde::{Deserialize, Serialize};

use super::hold;
use crate::base::ids::PlanId;
use crate::base::time::Timestamp;
use crate::control::stack::{advance, current_stack, history, make_way, retention};
use crate::control::{Actor, Command, ControlError, VolumeCommand};
use crate::objects::backups::{BackupSet, ProjectStamp};
use crate::objects::project_data::DataInput;
use crate::objects::{Meta, PlanInput, StackPlan};
use crate::store::{State, Tx};
use crate::volumes::volume_lifecycle::coverage::{self, Coverage, survey};
use crate::volumes::volume_lifecycle::{
    check_backup_target, default_repository, find_repository, project,
};

/// A request to save all of a project's data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProjectBackup {
    /// The project's name.
    pub stack: String,
    /// With a name, retention spares it.
    pub name: Option<String>,
    /// The caller, who must be allowed to back up each volume.
    pub actor: Actor,
}

impl ProjectBackup {
    /// A sentence for each piece of data that it leaves out.
    pub fn notices(&self, state: &State) -> Vec<String> {
        let found = survey(state, &current_stack(state, &self.stack)).into_iter();
        let notices = found.filter_map(|(name, coverage)| match coverage {
            Coverage::Unused => Some(format!("Leaving out {name}: no task has used it yet")),
            Coverage::LeftOut(reason) => Some(format!("Leaving out {name}: {reason}")),
            Coverage::Saved(_) | Coverage::Unwritten | Coverage::Missing(_) => None,
        });
        notices.collect()
    }

    /// Begins it, unless it can save nothing. Returns the ID of its plan and of its set.
    pub(in crate::control::stack) fn begin(&self, tx: &mut Tx<'_>) -> Result<PlanId, ControlError> {
        if let Some(name) = &self.name {
            check_backup_name(name).map_err(ControlError::invalid)?;
        }
        hold::check(tx, &self.stack)?;
        let volumes = self.volumes(tx, tx.now()).map_err(|reason| {
            let stack = &self.stack;
            ControlError::FailedPrecondition(format!("cannot back up project {stack}: {reason}"))
        })?;
        let id = PlanId::from_random(tx.random());
        let plan = planner::plan_backup(&volumes).map_err(ControlError::invalid)?;
        make_way(tx, &self.stack, &plan, &Graph::default())?;
        history::add_present_deployment(tx, &self.stack);
        if self.name.is_some() {
            retention::keep_code(tx, &self.stack, &id);
        }
        let stamp = ProjectStamp {
            set: Some(BackupSet {
                id: id.clone(),
                name: self.name.clone(),
                volumes: volumes.len(),
            }),
            ..tx.project_stamp(&self.stack)
        };
        tx.put(PlanInput {
            id: id.clone(),
            meta: Meta::default(),
            token: self.actor.token.clone(),
            rights: self.actor.rights.clone(),
            services: BTreeMap::new(),
            originals: BTreeMap::new(),
            replacements: BTreeMap::new(),
            data: Some(Box::new(DataInput::Backup(stamp))),
        });
        let stored = StackPlan {
            id: id.clone(),
            meta: Meta::default(),
            stack: self.stack.clone(),
            plan,
        };
        advance(tx, stored);
        Ok(id)
    }

    /// All that it has to save, also what it cannot: those steps fail, and say why.
    fn volumes(&self, state: &State, now: Timestamp) -> Result<Names, String> {
        if state.is_rehearsal() {
            return Err("this cluster is a rehearsal, which writes to no repository".to_owned());
        }
        let found = survey(state, &current_stack(state, &self.stack));
        let mut names = coverage::saved(&found);
        names.extend(coverage::missing(&found).into_keys().cloned());
        let obstacles = obstacles(state, now, &self.stack, &self.actor, &names);
        if names.is_empty() {
            let notices = self.notices(state).into_iter();
            let notices = String::from_iter(notices.map(|notice| format!(". {notice}")));
            return Err(format!("it has no data to save{notices}"));
        } else if obstacles.len() == names.len() {
            let reasons = obstacles
                .iter()
                .map(|(name, why)| format!("\n{name}: {why}"));
            return Err(format!(
                "none of its data can be saved{}",
                String::from_iter(reasons)
            ));
        }
        Ok(names)
    }
}

/// Why some of a project's data cannot be saved, however long one waits.
pub(super) fn obstacles(
    state: &State,
    now: Timestamp,
    stack: &str,
    actor: &Actor,
    names: &Names,
) -> BTreeMap<String, String> {
    let found = survey(state, &current_stack(state, stack));
    let check = |name: &String| match found.get(name) {
        Some(Coverage::Saved(repository)) => {
            find_repository(state, repository)?;
            check_backup_target(state, repository)?;
            authorize(state, now, actor, name).map_err(|error| error.to_string())?;
            let fault = state.volume(name).and_then(|it| project::fault(state, it));
            fault.map_or(Ok(()), Err)
        }
        Some(Coverage::Missing(reason) | Coverage::LeftOut(reason)) => Err(reason.clone()),
        Some(Coverage::Unused | Coverage::Unwritten) | None => Err("it was removed".to_owned()),
    };
    let failed = names
        .iter()
        .filter_map(|name| Some((name.clone(), check(name).err()?)));
    failed.collect()
}

/// The caller needs what `volume backup` would need.
fn authorize(
    state: &State,
    now: Timestamp,
    actor: &Actor,
    name: &String,
) -> Result<(), ControlError> {
    let backup = VolumeCommand::Backup {
        name: name.clone(),
        repository: state
            .volume(name)
            .and_then(|of| default_repository(state, of)),
    };
    actor.authorize(state, now, &Command::Volume(backup))
}
