//! Services as listed and as shown by `inspect --pretty`.

use orch_api_types::orch::Iteration;
use orch_api_types::{EndpointSpec, Port, ServiceSpec};
use serde::Deserialize;

use super::Schedule;

/// A service.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Service {
    #[serde(rename = "ID")]
    pub id: String,
    pub created_at: String,
    pub spec: ServiceSpec,
    pub endpoint: Endpoint,
    pub update_status: Option<UpdateStatus>,
    pub service_status: Option<ServiceStatus>,
    pub job_status: Option<JobStatus>,
    /// Whether a Compose command has stopped it. Only orchd has this field.
    pub stopped: bool,
}

impl Service {
    /// The status of its update, while only a canary runs the new spec.
    pub fn canary_update(&self) -> Option<&UpdateStatus> {
        self.update_status.as_ref().filter(|status| status.canary)
    }

    /// Its schedule, if it has one and was listed with its status.
    pub fn schedule(&self) -> Option<&Schedule> {
        self.service_status.as_ref()?.schedule.as_ref()
    }
}

/// When a job's current iteration began.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobStatus {
    pub job_iteration: Iteration,
    pub last_execution: String,
    /// Whether the latest run of a scheduled job is over.
    pub ended: bool,
}

/// How clients reach a service, as the manager has allocated it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Endpoint {
    pub spec: EndpointSpec,
    pub ports: Vec<Port>,
}

/// State of an update.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateStatus {
    pub state: String,
    pub started_at: Option<String>,
    pub completed_at: Option<String>,
    pub message: String,
    /// Whether only a canary runs the new spec. Only orchd has this field.
    pub canary: bool,
}

/// Numbers of tasks.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceStatus {
    pub running_tasks: u64,
    pub desired_tasks: u64,
    pub completed_tasks: u64,
    /// Why fewer tasks run than should. Docker's API has no such field.
    pub error: String,
    /// Starts on other copies of volumes, as messages. Only orchd has this field.
    pub volume_switches: Vec<String>,
    /// Only with labels that ask for a schedule. Docker's API has no such field either.
    pub schedule: Option<Schedule>,
    /// Whether it has no tasks until a client connects. Only orchd has this field.
    pub asleep: bool,
}
