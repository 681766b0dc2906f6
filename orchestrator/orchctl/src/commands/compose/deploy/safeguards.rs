//! Finds the routes, protections and volumes that a deployment would take away.

use std::collections::BTreeMap;

use orch_api_types::Mount;
use orch_common::labels::address::{IPV4, IPV6};
use orch_common::labels::policy;
use orch_common::labels::volumes::{MOUNTS, POLICY};
use orch_project::Names;
use orch_project::protection::{self, routes};

use super::prepare::Prepared;
use crate::project::{ANONYMOUS, DIRECTORY};

/// A warning for each of them.
pub fn warnings(prepared: &Prepared) -> Vec<String> {
    [
        lost_routes(prepared),
        lost_protections(prepared),
        replaced_volumes(prepared),
        new_ties(prepared),
    ]
    .concat()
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

/// A second Compose file can give a running database the volume of a test.
fn replaced_volumes(prepared: &Prepared) -> Vec<String> {
    let is_named = |mount: &&Mount| {
        let labels = &mount.volume_options.labels;
        mount.kind == "volume"
            && !mount.read_only
            && !mount.source.is_empty()
            && !labels.contains_key(ANONYMOUS)
            && !labels.contains_key(DIRECTORY)
    };
    let mut warnings = Vec::new();
    for new in &prepared.stack.services {
        let Some(old) = prepared.stored.services.get(&new.name) else {
            continue;
        };
        let mounts = &new.spec.task_template.container_spec.mounts;
        for former in old
            .spec
            .task_template
            .container_spec
            .mounts
            .iter()
            .filter(is_named)
        {
            let is_kept = mounts.iter().any(|mount| mount.source == former.source);
            if !is_kept && mounts.iter().any(|mount| mount.target == former.target) {
                warnings.push(format!(
                    "WARNING: {} gets another volume at {}, and its data stays behind in {}",
                    new.name, former.target, former.source
                ));
            }
        }
    }
    warnings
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

/// The files replace all labels, also those that a user has added by hand.
fn lost_protections(prepared: &Prepared) -> Vec<String> {
    let (mut warnings, planned) = (Vec::new(), &prepared.stack.services);
    for (name, deployed) in &prepared.stored.services {
        let old = &deployed.spec.labels;
        // A route can pass to another service, as when that is renamed.
        let mut losses = Vec::from_iter(
            planned
                .iter()
                .flat_map(|new| protection::lost_middlewares(old, &new.spec.labels)),
        );
        if let Some(new) = planned.iter().find(|new| new.name == *name) {
            losses.extend(protection::lost_options(old, &new.spec.labels));
        }
        // The leader gives a branch this policy, and only `--egress open` takes it away.
        if prepared.branch.is_some() {
            let confinement = format!("stack:{}", prepared.project.name);
            losses.retain(|loss| loss.label != policy::TO || loss.value != confinement);
        }
        warnings.extend(losses.iter().map(|loss| {
            format!(
                "WARNING: {name} loses {}. To keep that, put \"{}: {}\" under deploy.labels",
                loss.what, loss.label, loss.value
            )
        }));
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
