//! Keeps the stacks of a pattern from taking names that are in use.
//!
//! Where two stacks fit a name, the longer one wins. But under `shop-*`, the deployer and not an
//! admin chooses the longer name: its `shop-admin` would win the image `shop-admin-ui` from the
//! stack `shop`. So against such a stack, a name stays with the service that uses it.

use crate::objects::ServiceSpec;
use crate::objects::mount::MountSource;
use crate::objects::token::{matches_pattern, stack_of};
use crate::store::State;

/// Whether a token covers a stack by a pattern, and none names it.
pub(super) fn is_only_matched(state: &State, stack: &str) -> bool {
    let entries = || state.tokens().flat_map(|token| &token.rights.stacks);
    entries().any(|entry| matches_pattern(entry, stack)) && entries().all(|entry| entry != stack)
}

/// Whether a service whose stack `is_meant` has an image, a volume or a DNS name that `fits`.
pub(super) fn is_used(
    state: &State,
    is_meant: impl Fn(Option<&str>) -> bool,
    fits: impl Fn(&str) -> bool,
) -> bool {
    state
        .services()
        .filter(|service| is_meant(stack_of(&service.spec.labels)))
        .flat_map(|service| [Some(&service.spec), service.previous_spec.as_deref()])
        .flatten()
        .any(|spec| names(spec).iter().any(|name| fits(&name.to_lowercase())))
}

fn names(spec: &ServiceSpec) -> Vec<String> {
    let container = &spec.task.container;
    let mut names = vec![
        spec.name.clone(),
        container.image_ref().repository.to_owned(),
    ];
    names.extend(container.hostname.clone());
    names.extend(
        spec.networks()
            .iter()
            .flat_map(|network| network.aliases.clone()),
    );
    let slots = 1..=spec.replicas().unwrap_or(1).max(1);
    names.extend(slots.map_while(|slot| container.options().name_of_replica(slot)));
    for mount in &container.mounts {
        if let MountSource::Volume { name, .. } = &mount.source {
            names.extend(name.clone());
        }
    }
    names
}
