//! Estimates the memory of a new service that can sleep, from the same service in other stacks.

use std::collections::BTreeSet;

use crate::objects::ServiceSpec;
use crate::store::State;

/// The bytes that one task will probably use. Branches of the same data tell most, because their
/// source may have far more clients. Then comes that source, and then any other branch.
pub(crate) fn memory(state: &State, spec: &ServiceSpec) -> Option<u64> {
    let own = spec.sleep_group()?;
    let suffix = spec.name.strip_prefix(own)?;
    let counterpart = |stack: &str| {
        let service = state.stack_service(stack, &format!("{stack}{suffix}"))?;
        let stats = state.stats_of(&service.id)?;
        let mut bytes = stats.peak_memory.and(stats.expected_memory())?;
        // Its peak may be from a version before the limit.
        let limit = service.spec.task.resources.limits.memory_bytes;
        if limit > 0 {
            bytes = bytes.min(limit);
        }
        Some((service.spec.task.container.image_ref().repository, bytes))
    };
    let (source, image) = (data_source(state, own), spec.task.container.image_ref());
    let (mut of_same_data, mut others) = (Vec::new(), Vec::new());
    for stack in BTreeSet::from_iter(state.sleeper_groups()) {
        let Some((repository, bytes)) = counterpart(stack) else {
            continue;
        };
        // A built image is named after its project.
        let is_sibling = repository == image.repository
            || repository.replacen(stack, own, 1) == image.repository;
        if is_sibling && data_source(state, stack) == source {
            of_same_data.push(bytes);
        } else if is_sibling {
            others.push(bytes);
        }
    }
    median(of_same_data)
        .or_else(|| Some(counterpart(source?)?.1))
        .or_else(|| median(others))
}

fn data_source<'a>(state: &'a State, stack: &str) -> Option<&'a str> {
    let branch = state.stack_by_name(stack)?.record.branch.as_ref()?;
    Some(&branch.source.stack)
}

/// One branch with a leak must not keep all new ones from starting.
fn median(mut sizes: Vec<u64>) -> Option<u64> {
    sizes.sort_unstable();
    sizes.get(sizes.len().checked_sub(1)? / 2).copied()
}
