//! The runs of scheduled jobs.

use serde::Deserialize;

/// What became of the schedule in a service's labels. Fields that do not apply are empty.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Schedule {
    pub next_run: String,
    pub last_run: String,
    pub left_out: Option<LeftOut>,
    /// The service of swarm-cronjob that follows the schedule instead of orchd.
    pub left_to: String,
    /// Why orchd does not follow it.
    pub warning: String,
    /// What is wrong with the labels of swarm-cronjob, whoever follows them.
    pub fault: String,
}

/// A scheduled time without a run.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LeftOut {
    pub at: String,
    pub why: String,
}
