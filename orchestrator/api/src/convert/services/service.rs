//! Services: the spec both ways, and the object as Docker shows it.

use std::time::Duration;

use orch_api_types::{ServiceSpec, UpdateConfig};
use orch_core::objects::Service;
use orch_core::objects::service as model;
use orch_core::objects::task::{RestartCondition, RestartPolicy};
use serde_json::{Value, json};

use super::{endpoint, mode, task_spec};
use crate::convert::scalar::{nanos, nonzero_span, object, rfc3339};
use crate::convert::{ConvertError, lossless, words};

/// Reads a posted spec whose networks have been resolved to ids. Refuses it if anything in it would
/// be lost.
pub fn decode(input: &Value) -> Result<model::ServiceSpec, ConvertError> {
    let wire: ServiceSpec = lossless::parse(input)?;
    let spec = model::ServiceSpec {
        name: wire.name,
        labels: wire.labels.into(),
        task: task_spec::decode(wire.task_template)?,
        mode: mode::decode(wire.mode)?,
        networks: task_spec::decode_networks(wire.networks)?,
        update: wire.update_config.map(decode_update).transpose()?,
        rollback: wire.rollback_config.map(decode_update).transpose()?,
        endpoint: endpoint::decode(wire.endpoint_spec)?,
    };
    lossless::ensure_kept(input, &encode(&spec))?;
    Ok(with_window(input, spec))
}

/// Where a spec has the window of restarts.
const WINDOW: &str = "/TaskTemplate/RestartPolicy/Window";

/// Keeps a window of 0, which the wire type drops. It means the same as no window, but some
/// programs compare the spec that they get with the one that they sent.
fn with_window(input: &Value, mut spec: model::ServiceSpec) -> model::ServiceSpec {
    let is_given = input.pointer(WINDOW).is_some_and(|window| *window == 0);
    if let Some(policy) = spec.task.restart.as_mut().filter(|_| is_given) {
        policy.window = Some(Duration::ZERO);
    }
    spec
}

pub fn render_spec(spec: &model::ServiceSpec) -> Value {
    let mut shown = json!(encode(spec));
    let window = spec.task.restart.as_ref().and_then(|policy| policy.window);
    if window == Some(Duration::ZERO) {
        shown["TaskTemplate"]["RestartPolicy"]["Window"] = json!(0);
    }
    shown
}

fn encode(spec: &model::ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        name: spec.name.clone(),
        labels: spec.labels.to_source(),
        task_template: task_spec::encode(&spec.task),
        mode: mode::encode(&spec.mode),
        update_config: spec.update.as_ref().map(encode_update),
        rollback_config: spec.rollback.as_ref().map(encode_update),
        networks: task_spec::encode_networks(&spec.networks),
        endpoint_spec: endpoint::encode(&spec.endpoint),
    }
}

/// A service as Docker shows it.
pub fn render(service: &Service) -> Value {
    let mut out = object(
        service.id.as_str(),
        &service.meta,
        json!({ "Spec": render_spec(&service.spec), "Endpoint": endpoint::render(service) }),
    );
    if let Some(digest) = &service.spec.task.container.image_digest {
        out["ImageDigest"] = json!(digest);
    }
    if service.is_stopped {
        out["Stopped"] = json!(true);
    }
    if let Some(previous) = &service.previous_spec {
        out["PreviousSpec"] = render_spec(previous);
    }
    // Docker's CLI crashes on a job without this, also before its first run.
    if service.runs_once() {
        out["JobStatus"] = json!({ "JobIteration": { "Index": service.job_iteration() } });
        if let Some(job) = &service.job {
            out["JobStatus"]["LastExecution"] = json!(rfc3339(job.started_at));
        }
        if let Some(runs) = &service.runs {
            out["JobStatus"]["Ended"] = json!(runs.current.is_none());
        }
    }
    if let Some(status) = &service.update_status {
        out["UpdateStatus"] = render_update_status(status);
    }
    out
}

/// A service with Docker's defaults for everything that was not given (`insertDefaults`).
pub fn render_with_defaults(service: &Service) -> Value {
    let mut filled = service.clone();
    let spec = &mut filled.spec;
    spec.task
        .container
        .stop_grace_period
        .get_or_insert(Duration::from_secs(10));
    let restart = spec.task.restart.get_or_insert(RestartPolicy {
        condition: RestartCondition::Any,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    restart.delay.get_or_insert(RestartPolicy::DEFAULT_DELAY);
    let rolls = !spec.mode.is_job();
    for config in [&mut spec.update, &mut spec.rollback] {
        if !rolls {
            break;
        }
        let config = config.get_or_insert(model::UpdateConfig {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: model::FailureAction::Pause,
            monitor: None,
            max_failure_millionths: 0,
            order: model::UpdateOrder::StopFirst,
        });
        config.monitor.get_or_insert(Duration::from_secs(5));
    }
    render(&filled)
}

fn decode_update(wire: UpdateConfig) -> Result<model::UpdateConfig, ConvertError> {
    if !(0.0..=1.0).contains(&wire.max_failure_ratio) {
        let reason = format!("{} is not between 0 and 1", wire.max_failure_ratio);
        return Err(ConvertError::invalid("MaxFailureRatio", reason));
    }
    let action = words::parse(
        "FailureAction",
        words::FAILURE_ACTIONS,
        &wire.failure_action,
    )?;
    let order = words::parse("Order", words::UPDATE_ORDERS, &wire.order)?;
    Ok(model::UpdateConfig {
        parallelism: wire.parallelism,
        delay: Duration::from_nanos(wire.delay),
        failure_action: action.unwrap_or(model::FailureAction::Pause),
        monitor: nonzero_span(wire.monitor),
        max_failure_millionths: (wire.max_failure_ratio * 1e6).round() as u32,
        order: order.unwrap_or(model::UpdateOrder::StopFirst),
    })
}

fn encode_update(config: &model::UpdateConfig) -> UpdateConfig {
    UpdateConfig {
        parallelism: config.parallelism,
        delay: nanos(config.delay),
        failure_action: words::word(words::FAILURE_ACTIONS, config.failure_action).to_owned(),
        monitor: config.monitor.map_or(0, nanos),
        max_failure_ratio: f64::from(config.max_failure_millionths) / 1e6,
        order: words::word(words::UPDATE_ORDERS, config.order).to_owned(),
    }
}

fn render_update_status(status: &model::UpdateStatus) -> Value {
    let mut out = json!({
        "State": words::word(words::UPDATE_STATES, status.state),
        "StartedAt": rfc3339(status.started_at),
        "Message": status.message,
    });
    if status.canary.is_some() {
        out["Canary"] = json!(true);
    }
    if let Some(at) = status.completed_at {
        out["CompletedAt"] = json!(rfc3339(at));
    }
    out
}

#[cfg(test)]
mod tests;
