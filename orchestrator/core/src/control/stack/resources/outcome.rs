//! Collects what becomes of a request's networks, secrets and configs.

use std::collections::BTreeMap;

use orch_project::Names;
use orch_project::plan::Kind;
use orch_project::planner::{Provision, Provisions};
use orch_project::request::Deployment;

use crate::base::ids::NetworkId;
use crate::cluster::consensus::Group;
use crate::control::command::run_unrecorded;
use crate::control::{Actor, Command, ControlError};
use crate::objects::NetworkSpec;
use crate::store::Tx;

/// Why one object of a request cannot be deployed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Its kind.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// The reason.
    pub error: ControlError,
}

/// What has been done, and what is left for the plan.
#[derive(Debug, Default)]
pub(in crate::control::stack) struct Provided {
    pub steps: Provisions,
    /// See [`crate::objects::PlanInput::replacements`].
    pub replacements: BTreeMap<NetworkId, NetworkSpec>,
    /// The networks that are internal once the plan has ended.
    pub internal: Names,
    pub warnings: Vec<String>,
    pub refusals: Vec<Refusal>,
}

pub(super) struct Provider<'a, 't> {
    pub tx: &'a mut Tx<'t>,
    /// With its current rights.
    pub actor: &'a Actor,
    pub stack: &'a str,
    pub deployment: &'a Deployment,
    pub provided: Provided,
}

impl Provider<'_, '_> {
    /// Changes nothing if the command fails, so that the other objects can still be tried.
    pub(super) fn run(&mut self, command: Command) -> Result<(), ControlError> {
        command.check_upgrade(self.tx)?;
        self.tx.attempt(|tx| run_as(tx, self.actor, command))
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.provided.warnings.push(warning);
    }

    pub(super) fn note(
        &mut self,
        kind: Kind,
        name: &str,
        result: Result<Option<Provision>, ControlError>,
    ) {
        let name = name.to_owned();
        match result {
            Ok(Some(provision)) => {
                self.provided.steps.objects.insert((kind, name), provision);
            }
            Ok(None) => {}
            Err(error) => self.provided.refusals.push(Refusal { kind, name, error }),
        }
    }
}

/// Runs a command of a plan, with the rights of the plan's caller.
pub(in crate::control::stack) fn run_as(
    tx: &mut Tx<'_>,
    actor: &Actor,
    command: Command,
) -> Result<(), ControlError> {
    actor.run(tx, command, |tx, command| {
        run_unrecorded(tx, command, &Group::default()).map(drop)
    })
}
