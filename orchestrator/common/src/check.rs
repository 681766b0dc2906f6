//! The result of a health check that only reports.

use serde::{Deserialize, Serialize};

/// The health of a running container, in the engine's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Check {
    /// It has neither passed yet, nor failed often enough.
    Starting,
    /// It passes.
    Healthy,
    /// It has failed too often in a row.
    Unhealthy,
}
