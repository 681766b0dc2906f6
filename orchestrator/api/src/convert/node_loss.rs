//! Describes what the loss of a node would mean.

use orch_api_types::orch::{self, LossOutcome};
use orch_core::cluster::plan::loss::{Impact, NodeLoss, Outcome};

/// The part `Loss` of a plan.
pub fn encode(loss: NodeLoss) -> orch::NodeLoss {
    let services = loss
        .services
        .into_iter()
        .map(|(name, impact)| service(name, impact));
    orch::NodeLoss {
        ends_quorum: loss.ends_quorum,
        services: services.collect(),
    }
}

fn service(name: String, impact: Impact) -> orch::ServiceLoss {
    let (outcome, delay, reason) = match impact.outcome {
        Outcome::Unaffected => (LossOutcome::Unaffected, None, None),
        Outcome::Shrinks => (LossOutcome::Shrinks, None, None),
        Outcome::FailsOver => (LossOutcome::FailsOver, None, None),
        Outcome::Replaced(delay) => (LossOutcome::Replaced, Some(delay), None),
        Outcome::Recovered(delay) => (LossOutcome::Recovered, Some(delay), None),
        Outcome::Waits(reason) => (LossOutcome::Waits, None, Some(reason)),
        Outcome::Silenced(delay) => (LossOutcome::Silenced, Some(delay), None),
    };
    let data = impact.data.into_iter().map(|data| orch::ExposedData {
        name: data.name,
        size: data.bytes,
        backup_age_seconds: data.backup_age.map(|age| age.as_secs() + 1),
        max_loss_seconds: data.max_loss.map(|limit| limit.as_secs()),
    });
    orch::ServiceLoss {
        name,
        outcome,
        reason: reason.unwrap_or_default(),
        seconds: delay.map(|delay| delay.as_secs()),
        remaining_tasks: impact.remaining as u64,
        data: data.collect(),
    }
}
