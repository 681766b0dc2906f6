//! Limits what the tasks of one service add to the cluster's state.

use super::{Verdict, invalid};
use crate::objects::ServiceSpec;
use crate::objects::service::ServiceMode;

/// Each task has a copy of its service's labels and task spec, and one transaction may write all
/// tasks. A manager then needs several times this much memory.
const MAX_BYTES: u64 = 64 << 20;

pub(super) fn check(spec: &ServiceSpec) -> Verdict {
    let tasks = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => max_concurrent.min(total_completions),
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    };
    let encoded = rmp_serde::to_vec(&(&spec.labels, &spec.task));
    let bytes = encoded.map_or(0, |encoded| encoded.len() as u64);
    if bytes.saturating_mul(tasks) <= MAX_BYTES {
        return Ok(());
    }
    invalid(format!(
        "service {} is too large: each of its {tasks} tasks would store {} KiB, and the limit for \
         all is {} MiB. Use at most {} replicas, or move large labels and variables into a config",
        spec.name,
        bytes.div_ceil(1024),
        MAX_BYTES >> 20,
        MAX_BYTES / bytes
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{service_spec, with_labels};

    #[test]
    fn large_spec_limits_the_replicas() {
        let label = "x".repeat(500_000);
        let large = |replicas| with_labels(service_spec("web", replicas), &[("note", &label)]);
        assert!(check(&large(100)).is_ok() && check(&service_spec("web", 65_536)).is_ok());
        let refusal = check(&large(200)).unwrap_err().to_string();
        assert!(refusal.contains("at most 134 replicas"), "{refusal}");
    }
}
