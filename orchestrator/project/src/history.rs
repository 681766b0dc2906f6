//! What a project's history says about a deployment. The leader stores these types, and the API
//! shows them.

use serde::{Deserialize, Serialize};

use crate::Names;

/// Who has deployed what.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Origin {
    /// The caller's name in the audit log; empty for what ran before the history began.
    pub user: String,
    /// The Git commit of the project's files, with `-dirty` if they had other changes.
    pub commit: Option<String>,
    /// The number of the deployment that it returns to, if it is a rollback.
    pub rollback_to: Option<u64>,
    /// The services of a rollback that leaves the others alone.
    #[serde(skip_serializing_if = "Names::is_empty")]
    pub only: Names,
}

/// How a deployment has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It has steps left, or its tasks are still being monitored.
    #[default]
    InProgress,
    /// All services that it has changed have served.
    Succeeded,
    /// A step or an update has failed.
    Failed,
    /// A failure action or a user has undone it.
    RolledBack,
    /// A user has canceled it.
    Canceled,
    /// Another command has changed its services first.
    Superseded,
}

/// What a deployment changes about a service. It has no values, so viewers may see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "`Change::word` describes them")]
pub enum Change {
    Created,
    Removed,
    Image,
    Command,
    Environment,
    Files,
    Secrets,
    Replicas,
    Ports,
    Labels,
    Settings,
    Retried,
}

impl Outcome {
    /// Its name for people.
    pub fn word(self) -> &'static str {
        match self {
            Self::InProgress => "in progress",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
            Self::Canceled => "canceled",
            Self::Superseded => "superseded",
        }
    }
}

impl Change {
    /// Its name for people.
    pub fn word(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Removed => "removed",
            Self::Image => "image",
            Self::Command => "command",
            Self::Environment => "environment",
            Self::Files => "files",
            Self::Secrets => "secrets",
            Self::Replicas => "replicas",
            Self::Ports => "ports",
            Self::Labels => "labels",
            Self::Settings => "settings",
            Self::Retried => "retried",
        }
    }
}
