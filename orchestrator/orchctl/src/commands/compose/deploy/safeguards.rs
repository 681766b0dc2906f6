//! Finds the routes that a deployment takes away or passes on, and the ties that it adds.

use std::collections::BTreeMap;

use orch_common::labels::address::{IPV4, IPV6};
use orch_common::labels::volumes::{MOUNTS, POLICY};
use orch_project::Names;
use orch_project::protection::routes;

use super::prepare::Prepared;

/// A warning for each of them.
pub fn warnings(prepared: &Prepared) -> Vec<String> {
    [lost_routes(prepared), new_ties(prepared)].concat()
}

/// Names the running services that stay with their data from now on.
fn new_ties(prepared: &Prepared) -> Vec<String> {
    let notice = |new: &crate::stack::Service| {
        let old = prepared.stored.services.get(&new.name)?;
        let had_mounts = !old.spec.task_template.container_spec.mounts.is_empty();
        let is_new = |label: &&str| {
            let value = new.spec.labels.get(*label);
            value.is_some_and(|value| value != "prefer") && !old.spec.labels.contains_key(*label)
        };
        let label = [MOUNTS, POLICY]
            .into_iter()
            .find(is_new)
            .filter(|_| had_mounts)?;
        Some(format!(
            "{} now waits for the node with its data, and no longer starts elsewhere without it. \
             To allow that, put \"{label}: prefer\" under deploy.labels",
            new.name
        ))
    };
    prepared.stack.services.iter().filter_map(notice).collect()
}

fn lost_routes(prepared: &Prepared) -> Vec<String> {
    let (mut warnings, planned) = (Vec::new(), &prepared.stack.services);
    let kept = Names::from_iter(planned.iter().flat_map(|new| routes(&new.spec.labels)));
    for old in planned
        .iter()
        .filter_map(|new| prepared.stored.services.get(&new.name))
    {
        let (name, lost) = (&old.spec.name, &routes(&old.spec.labels) - &kept);
        warnings.extend(
            lost.iter()
                .map(|route| format!("WARNING: {name} loses its route {route}")),
        );
    }
    warnings
}

/// For each orphan that can serve until another service takes over its routes, that service. One
/// with ports, data or a fixed address must go first, because the new service may get those too.
pub fn successors(prepared: &Prepared) -> BTreeMap<String, String> {
    let successor = |name: &String| {
        let old = prepared.stored.services.get(name)?;
        let mut mounts = old.spec.task_template.container_spec.mounts.iter();
        let networks = old.spec.task_template.networks.iter();
        let mut options = networks.flat_map(|network| network.driver_opts.keys());
        if !old.endpoint.ports.is_empty()
            || options.any(|option| option == IPV4 || option == IPV6)
            || mounts.any(|mount| !mount.read_only && !mount.source.is_empty())
        {
            return None;
        }
        let (served, mut planned) = (routes(&old.spec.labels), prepared.stack.services.iter());
        let new = planned.find(|new| !routes(&new.spec.labels).is_disjoint(&served))?;
        Some((name.clone(), new.name.clone()))
    };
    prepared.orphans.iter().filter_map(successor).collect()
}
