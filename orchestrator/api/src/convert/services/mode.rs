//! `Mode`: how many tasks a service has, and whether they run to an end.

use orch_api_types::{Job, Mode, Nothing, Replicated};
use orch_core::objects::service::ServiceMode;

use crate::convert::ConvertError;

pub fn decode(wire: Mode) -> Result<ServiceMode, ConvertError> {
    let replicated = |mode: Option<Replicated>| ServiceMode::Replicated {
        replicas: mode.and_then(|mode| mode.replicas).unwrap_or(1),
    };
    match (
        wire.replicated,
        wire.global,
        wire.replicated_job,
        wire.global_job,
    ) {
        (replicas, None, None, None) => Ok(replicated(replicas)),
        (None, Some(Nothing {}), None, None) => Ok(ServiceMode::Global),
        (None, None, None, Some(Nothing {})) => Ok(ServiceMode::GlobalJob),
        (None, None, Some(job), None) => {
            let max_concurrent = job.max_concurrent.unwrap_or(1);
            Ok(ServiceMode::ReplicatedJob {
                max_concurrent,
                total_completions: job.total_completions.unwrap_or(max_concurrent),
            })
        }
        _ => Err(ConvertError::invalid(
            "Mode",
            "must specify only one service mode",
        )),
    }
}

pub fn encode(mode: &ServiceMode) -> Mode {
    let mut wire = Mode::default();
    match *mode {
        ServiceMode::Replicated { replicas } => {
            let replicas = Some(replicas);
            wire.replicated = Some(Replicated { replicas });
        }
        ServiceMode::Global => wire.global = Some(Nothing {}),
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => {
            wire.replicated_job = Some(Job {
                max_concurrent: Some(max_concurrent),
                total_completions: Some(total_completions),
            });
        }
        ServiceMode::GlobalJob => wire.global_job = Some(Nothing {}),
    }
    wire
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(given: Value) -> Result<ServiceMode, ConvertError> {
        decode(serde_json::from_value(given).unwrap())
    }

    #[test]
    fn service_modes_are_read_and_shown_as_by_docker() {
        let replicated = |replicas| ServiceMode::Replicated { replicas };
        let job = |max_concurrent, total_completions| ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        };
        let cases = [
            (
                json!({}),
                replicated(1),
                json!({"Replicated": {"Replicas": 1}}),
            ),
            (
                json!({"Replicated": {}}),
                replicated(1),
                json!({"Replicated": {"Replicas": 1}}),
            ),
            (
                json!({"Global": {}}),
                ServiceMode::Global,
                json!({"Global": {}}),
            ),
            (
                json!({"GlobalJob": {}}),
                ServiceMode::GlobalJob,
                json!({"GlobalJob": {}}),
            ),
            (
                json!({"ReplicatedJob": {"MaxConcurrent": 2}}),
                job(2, 2),
                json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}}),
            ),
            (
                json!({"ReplicatedJob": {"TotalCompletions": 3}}),
                job(1, 3),
                json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 3}}),
            ),
        ];
        for (given, mode, shown) in cases {
            assert_eq!(read(given).unwrap(), mode);
            assert_eq!(json!(encode(&mode)), shown);
        }
        let two = json!({"Global": {}, "Replicated": {"Replicas": 2}});
        assert!(read(two).is_err(), "two modes at once");
    }
}
