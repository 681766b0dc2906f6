//! Stores the flags and service names of `up` in the project's record, so that they outlive a
//! failed deployment.

use std::collections::BTreeMap;

use orch_project::labels::{FLAG, ONE_OFF};
use orch_project::record::Record;
use orch_project::request::{Operation, Request, Verb};

use super::names::aliases;
use super::record::{current_stack, store};
use crate::objects::stack::PlannedService;
use crate::objects::token::stack_of;
use crate::objects::{Labels, ServiceSpec};
use crate::store::{State, Tx};

/// Takes up the flags of an accepted request, for all its services at once.
pub(super) fn accept(
    record: &mut Record,
    request: &Request,
    services: &BTreeMap<String, PlannedService>,
) {
    if let Operation::Deploy(deployment) = &request.operation {
        let aliases = services.values().flat_map(|service| aliases(&service.spec));
        let in_files = &request.dependencies.0;
        // Only the selected services bring their aliases.
        let has_all = in_files.keys().all(|name| services.contains_key(name));
        if has_all && matches!(deployment.verb, Verb::Up | Verb::Create) {
            record.declared.clear();
        }
        if matches!(deployment.verb, Verb::Up | Verb::Create | Verb::Run) {
            record
                .declared
                .extend(in_files.keys().cloned().chain(aliases));
        }
    }
    match &request.operation {
        Operation::Deploy(deployment) if matches!(deployment.verb, Verb::Up | Verb::Create) => {
            // A service may have been renamed before it was ever created.
            record.settings.retain(|name, _| {
                record.services.contains_key(name) || request.dependencies.0.contains_key(name)
            });
            for (name, service) in services {
                if !service.spec.labels.contains_key(ONE_OFF) {
                    record.settings.insert(name.clone(), flags(&service.spec));
                }
            }
        }
        Operation::Remove(_) if record.services.is_empty() => {
            record.settings.clear();
            record.declared.clear();
        }
        Operation::Deploy(_)
        | Operation::Remove(_)
        | Operation::Start(_)
        | Operation::Stop(_)
        | Operation::Kill(_) => {}
    }
}

/// Lets the labels decide again for the services whose flags another client has changed.
pub(super) fn follow_labels(tx: &mut Tx<'_>, before: &State) {
    let after = State::clone(tx);
    for change in after.changed_services(before) {
        if let Some(service) = change.new
            && change
                .old
                .is_none_or(|old| flags(&old.spec) != flags(&service.spec))
            && let Some(name) = stack_of(&service.spec.labels)
            && after.stack_by_name(name).is_some()
        {
            let mut stack = current_stack(tx, name);
            stack.record.settings.remove(&service.spec.name);
            store(tx, stack);
        }
    }
}

fn flags(spec: &ServiceSpec) -> Labels {
    let mut labels = spec.labels.to_source();
    labels.retain(|key, _| key.starts_with(FLAG));
    labels
}
