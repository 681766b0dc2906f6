//! The past deployments of a Compose project.

use std::collections::{BTreeMap, BTreeSet};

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
}

impl HistoryEntry {
    /// Whether a rollback can return to it, and nothing has spoken against it since its success.
    pub fn is_way_back(&self) -> bool {
        self.specs.is_some() && self.outcome == Outcome::Succeeded
    }
}
