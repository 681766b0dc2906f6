//! Changes the policy of a network, and warns about policy that does less than users may expect.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::Names;

use crate::base::ids::NetworkId;
use crate::control::ControlError;
use crate::networking::network::policy::{Owner, resolve};
use crate::networking::network::{common, identity_of};
use crate::objects::options::policy::{FROM, ONLY, Peer, Policy};
use crate::objects::token::stack_of;
use crate::objects::{Labels, Network, ServiceSpec};
use crate::store::{State, Tx};
use crate::validate;

/// Sets or removes the label `orch.only` of a network, which may be in use.
pub(crate) fn restrict_network(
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
pub(crate) fn warnings(state: &State, spec: &ServiceSpec, planned: &Names) -> Vec<String> {
    let Some(policy) = spec.options().policy.clone() else {
        return Vec::new();
    };
    let mut warnings = unknown_services(state, &spec.labels, &policy, planned);
    if policy.from.is_some() && !spec.endpoint.ports.is_empty() {
        warnings.push(format!(
            "{FROM} does not apply to published ports, which every task can reach through its \
             node: restrict them with orch.endpoint.publish.PORT/PROTOCOL.allow"
        ));
    }
    warnings
}

/// Warnings about the label `orch.only` of a network.
pub fn only_warnings(state: &State, network: &Network) -> Vec<String> {
    let labels = &network.spec.labels;
    let Some(policy) = Policy::of_network(labels) else {
        return Vec::new();
    };
    let mut warnings = unknown_services(state, labels, &policy, &Names::new());
    let stacks = Vec::from_iter(separated_stacks(state, network));
    if !stacks.is_empty() {
        warnings.push(format!(
            "services of these stacks can no longer reach each other on {}: {}. Their names now \
             resolve on another network, if they share one. Restart programs that resolve a name \
             only once, such as nginx: orchctl service update --force SERVICE",
            network.spec.name,
            stacks.join(", ")
        ));
    }
    warnings
}

/// The stacks with a service that would find another one on the network, if that were open.
fn separated_stacks<'a>(state: &'a State, network: &Network) -> BTreeSet<&'a str> {
    let desired = common(state);
    let policy = desired.policies.get(&Owner::Network(network.vni));
    let mut members = BTreeMap::<&str, Vec<&ServiceSpec>>::new();
    for spec in state.services().map(|service| &service.spec) {
        let identity = identity_of(&spec.name, &spec.labels);
        let mut rules = policy.into_iter().flat_map(Policy::rules);
        if let Some(stack) = stack_of(&spec.labels)
            && spec
                .networks()
                .iter()
                .any(|config| config.target == network.id)
            && !rules.any(|rule| identity.is(&rule.peer))
        {
            members.entry(stack).or_default().push(spec);
        }
    }
    let finds_here = |client: &ServiceSpec, server: &ServiceSpec| {
        let networks = client.networks().iter();
        let networks = networks.filter_map(|config| Some(state.network(&config.target)?.vni));
        let resolver = desired.resolver(None, &Vec::from_iter(networks));
        let found = resolver.find(&server.name.to_lowercase());
        client.name != server.name && found.is_some_and(|(vni, _)| vni == network.vni)
    };
    members.retain(|_, specs| {
        specs
            .iter()
            .any(|client| specs.iter().any(|server| finds_here(client, server)))
    });
    members.into_keys().collect()
}

fn unknown_services(
    state: &State,
    labels: &Labels,
    policy: &Policy,
    planned: &Names,
) -> Vec<String> {
    let unknown = policy.rules().filter_map(|rule| {
        let Peer::Service(name) = &rule.peer else {
            return None;
        };
        let full = resolve(state, stack_of(labels), name);
        let flaw = match state.service_by_name(&full) {
            Some(service) => {
                let owner = service.spec.task.namespaces().network.as_ref()?;
                format!("has the addresses of {owner}: name that one instead")
            }
            None if planned.contains(&full) => return None,
            None => "does not exist yet".to_owned(),
        };
        Some(format!(
            "network policy names the service {name}, which {flaw}"
        ))
    });
    Vec::from_iter(BTreeSet::from_iter(unknown))
}
