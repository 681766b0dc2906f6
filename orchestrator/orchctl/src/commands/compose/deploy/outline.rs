//! What `up` says about the placement and the data of the services that it deploys.

use std::collections::{BTreeMap, BTreeSet};

use crate::commands::compose::data::files::Deployed;
use crate::model::Node;
use crate::project::outline::{self, Ties};
use crate::project::protection::Setting;
use crate::project::{Plan, Project};
use crate::stack::Stack;

/// A notice for each new service that does not get the anonymous volumes of its predecessor.
pub fn empty_volumes(selected: &BTreeSet<String>, plan: &Plan, deployed: &Deployed) -> Vec<String> {
    let new = selected.iter().filter(|name| {
        plan.generations.contains_key(*name)
            && !deployed.services.contains_key(*name)
            && plan.adopted.keys().all(|(owner, _)| owner != *name)
    });
    new.map(|name| {
        format!(
            "{name} starts with empty anonymous volumes; its earlier ones stay until \"down -v\""
        )
    })
    .collect()
}

/// The outline of a stack's services, unless they are all deployed with the same one.
pub fn changed_outline(
    project: &Project,
    stack: &Stack,
    plan: &Plan,
    deployed: &Deployed,
    home: Option<&Node>,
) -> Vec<String> {
    let services = stack
        .services
        .iter()
        .map(|service| (project.name_of(&service.name), Ties::of(&service.spec)));
    let services = BTreeMap::from_iter(services);
    let is_known = |(name, ties): (&&str, &Ties<'_>)| {
        deployed
            .services
            .get(*name)
            .is_some_and(|spec| Ties::of(spec) == *ties)
    };
    if services.iter().all(is_known) {
        return Vec::new();
    }
    let node = home.map_or("", |home| &home.description.hostname);
    let mut lines = outline::lines(&services, &project.bound_to_host(plan), node);
    if !project.has_setting(Setting::Schedule) {
        lines.extend(outline::unsaved(project, &services));
    }
    lines
}
