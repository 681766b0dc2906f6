//! `TaskTemplate`: what each task of a service runs, with which resources, where.

use std::time::Duration;

use orch_api_types::{
    NetworkAttachment, Placement, Platform, Preference, ResourceAmounts, Resources, RestartPolicy,
    TaskSpec,
};
use orch_core::base::ids::NetworkId;
use orch_core::objects::task as model;
use serde_json::Value;

use super::{container, generic, log_driver};
use crate::convert::scalar::{nanos, nonzero_span};
use crate::convert::{ConvertError, words};

/// The only runtime: orchd does not run plugins as services.
const RUNTIME: &str = "container";

/// Replaces names of networks in a service's spec by their ids, as the store keeps them.
pub fn resolve_networks<E>(
    spec: &mut Value,
    resolve: impl Fn(&str) -> Result<NetworkId, E>,
) -> Result<(), E> {
    for place in ["/TaskTemplate/Networks", "/Networks"] {
        let Some(Value::Array(networks)) = spec.pointer_mut(place) else {
            continue;
        };
        for target in networks
            .iter_mut()
            .filter_map(|network| network.get_mut("Target"))
        {
            if let Some(name) = target.as_str() {
                *target = Value::from(resolve(name)?.as_str());
            }
        }
    }
    Ok(())
}

/// Names of networks must have been resolved.
pub fn decode(wire: TaskSpec) -> Result<model::TaskSpec, ConvertError> {
    Ok(model::TaskSpec {
        container: container::decode(wire.container_spec)?,
        resources: model::Resources {
            limits: decode_amounts(&wire.resources.limits),
            reservations: decode_amounts(&wire.resources.reservations),
            generic: generic::decode(wire.resources.reservations.generic_resources)?,
            swap_bytes: wire.resources.swap_bytes,
            memory_swappiness: wire.resources.memory_swappiness,
        },
        restart: wire.restart_policy.map(decode_restart).transpose()?,
        placement: decode_placement(wire.placement),
        networks: decode_networks(wire.networks)?,
        log_driver: wire.log_driver.map(log_driver::decode),
        force_update: wire.force_update,
    })
}

pub fn encode(spec: &model::TaskSpec) -> TaskSpec {
    TaskSpec {
        container_spec: container::encode(&spec.container),
        resources: Resources {
            limits: encode_amounts(spec.resources.limits),
            reservations: ResourceAmounts {
                generic_resources: generic::encode(&spec.resources.generic),
                ..encode_amounts(spec.resources.reservations)
            },
            swap_bytes: spec.resources.swap_bytes,
            memory_swappiness: spec.resources.memory_swappiness,
        },
        restart_policy: spec.restart.as_ref().map(encode_restart),
        placement: encode_placement(&spec.placement),
        networks: encode_networks(&spec.networks),
        log_driver: spec.log_driver.as_ref().map(log_driver::encode),
        force_update: spec.force_update,
        runtime: RUNTIME.to_owned(),
    }
}

pub fn decode_networks(
    wire: Vec<NetworkAttachment>,
) -> Result<Vec<model::NetworkAttachmentConfig>, ConvertError> {
    wire.into_iter()
        .map(|network| {
            let target = NetworkId::parse(&network.target)
                .map_err(|error| ConvertError::invalid("network", error.to_string()))?;
            Ok(model::NetworkAttachmentConfig {
                target,
                aliases: network.aliases,
                driver_options: network.driver_opts,
            })
        })
        .collect()
}

pub fn encode_networks(networks: &[model::NetworkAttachmentConfig]) -> Vec<NetworkAttachment> {
    networks
        .iter()
        .map(|network| NetworkAttachment {
            target: network.target.to_string(),
            aliases: network.aliases.clone(),
            driver_opts: network.driver_options.clone(),
        })
        .collect()
}

fn decode_amounts(wire: &ResourceAmounts) -> model::ResourceAmounts {
    model::ResourceAmounts {
        nano_cpus: wire.nano_cpus,
        memory_bytes: wire.memory_bytes,
        pids: wire.pids,
    }
}

fn encode_amounts(amounts: model::ResourceAmounts) -> ResourceAmounts {
    ResourceAmounts {
        nano_cpus: amounts.nano_cpus,
        memory_bytes: amounts.memory_bytes,
        pids: amounts.pids,
        generic_resources: Vec::new(),
    }
}

fn decode_restart(wire: RestartPolicy) -> Result<model::RestartPolicy, ConvertError> {
    let condition = words::parse(
        "RestartPolicy.Condition",
        words::RESTART_CONDITIONS,
        &wire.condition,
    )?;
    Ok(model::RestartPolicy {
        condition: condition.unwrap_or(model::RestartCondition::Any),
        delay: wire.delay.map(Duration::from_nanos),
        max_attempts: wire.max_attempts,
        window: nonzero_span(wire.window),
    })
}

fn encode_restart(policy: &model::RestartPolicy) -> RestartPolicy {
    RestartPolicy {
        condition: words::word(words::RESTART_CONDITIONS, policy.condition).to_owned(),
        delay: policy.delay.map(nanos),
        max_attempts: policy.max_attempts,
        window: policy.window.map_or(0, nanos),
    }
}

fn decode_placement(wire: Placement) -> model::Placement {
    model::Placement {
        constraints: wire.constraints.into(),
        preferences: wire
            .preferences
            .into_iter()
            .map(|p| p.spread.spread_descriptor)
            .collect(),
        max_replicas: wire.max_replicas,
        platforms: wire
            .platforms
            .into_iter()
            .map(|p| (p.os, p.architecture))
            .collect(),
    }
}

fn encode_placement(placement: &model::Placement) -> Placement {
    let preference = |descriptor: &String| Preference::spread_over(descriptor);
    let platform = |(os, architecture): &(String, String)| Platform {
        architecture: architecture.clone(),
        os: os.clone(),
    };
    Placement {
        constraints: placement.constraints.to_source(),
        preferences: placement.preferences.iter().map(preference).collect(),
        max_replicas: placement.max_replicas,
        platforms: placement.platforms.iter().map(platform).collect(),
    }
}
