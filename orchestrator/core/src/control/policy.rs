//! Changes the policy of a network, and warns about policy that does less than users may expect.

use std::collections::BTreeSet;

use super::ControlError;
use crate::ids::NetworkId;
use crate::network::policy::resolve;
use crate::objects::options::policy::{FROM, ONLY, Peer, Policy};
use crate::objects::token::stack_of;
use crate::objects::{Labels, Network, ServiceSpec};
use crate::store::{State, Tx};
use crate::validate;

/// Sets or removes the label `orch.only` of a network, which may be in use.
pub(super) fn restrict_network(
    tx: &mut Tx<'_>,
    id: &NetworkId,
    only: Option<String>,
) -> Result<(), ControlError> {
    let missing = || ControlError::not_found("network", id);
    let mut network = Network::clone(tx.network(id).ok_or_else(missing)?);
    match only {
        Some(rules) => network.spec.labels.insert(ONLY.to_owned(), rules),
        None => network.spec.labels.remove(ONLY),
    };
    validate::network_spec(&network.spec)?;
    tx.put(network);
    Ok(())
}

/// Warnings about the policy of a service.
pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let Some(policy) = spec.options().policy.clone() else {
        return Vec::new();
    };
    let mut warnings = unknown_services(state, &spec.labels, &policy);
    if policy.from.is_some() && !spec.endpoint.ports.is_empty() {
        warnings.push(format!(
            "{FROM} does not apply to published ports, which every task can reach through its \
             node: restrict them with orch.endpoint.publish.PORT/PROTOCOL.allow"
        ));
    }
    warnings
}

/// Warnings about the label `orch.only` of a network.
pub fn only_warnings(state: &State, labels: &Labels) -> Vec<String> {
    let policy = Policy::of_network(labels).unwrap_or_default();
    unknown_services(state, labels, &policy)
}

fn unknown_services(state: &State, labels: &Labels, policy: &Policy) -> Vec<String> {
    let unknown = policy.rules().filter_map(|rule| {
        let Peer::Service(name) = &rule.peer else {
            return None;
        };
        let full = resolve(state, stack_of(labels), name);
        state.service_by_name(&full).is_none().then_some(name)
    });
    let unknown = BTreeSet::from_iter(unknown);
    let warn = |name| format!("network policy names the service {name}, which does not exist yet");
    unknown.into_iter().map(warn).collect()
}
