//! The past deployments of a Compose project.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::Names;
use orch_project::history::{Change, Origin, Outcome};
use serde::{Deserialize, Serialize};

use crate::base::ids::PlanId;
use crate::objects::{Meta, ServiceSpec};

/// Identifies a [`HistoryEntry`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryKey {
    /// The name of the project.
    pub stack: String,
    /// Counts its deployments, from 1.
    pub number: u64,
}

/// One deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// Its project and number.
    pub key: HistoryKey,
    /// Versions and times. It was created when the deployment began.
    pub meta: Meta,
    /// Who has deployed what.
    pub origin: Origin,
    /// What it changes, by service.
    pub changes: BTreeMap<String, BTreeSet<Change>>,
    /// The services with changes that it has never reached.
    #[serde(default, skip_serializing_if = "Names::is_empty")]
    pub skipped: Names,
    /// Its plan, until that has ended.
    pub plan: Option<PlanId>,
    /// The `spec_version` with which each service must serve for it to succeed; `None` once its
    /// outcome is final.
    pub awaited: Option<BTreeMap<String, u64>>,
    /// How it has ended.
    pub outcome: Outcome,
    /// Why it has failed. An engine's error in it may quote a command.
    pub error: Option<String>,
    /// The project's services after its success, while a rollback can return to it. Jobs and
    /// finished one-shots are left out.
    pub specs: Option<BTreeMap<String, ServiceSpec>>,
    /// For each of those, the entries of its environment that the Compose files did not have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub external_variables: BTreeMap<String, Names>,
    /// The named checkpoints that were made while it ran. It keeps its specs for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub checkpoints: BTreeSet<PlanId>,
    /// Whether only those keep its specs. A rollback then needs its number.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retired: bool,
}

impl HistoryEntry {
    /// Whether a rollback can return to it, and none has undone it.
    pub fn is_way_back(&self) -> bool {
        self.specs.is_some() && self.outcome == Outcome::Succeeded && !self.is_retired
    }

    /// Releases its images and files, or does so once its last named checkpoint is gone.
    pub(crate) fn retire(&mut self) {
        self.is_retired = !self.checkpoints.is_empty();
        if !self.is_retired {
            self.specs = None;
        }
    }
}
