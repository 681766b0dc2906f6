//! Completes the record of a project of version 0.5.0 or 0.6.0 from its configs and labels.
//!
//! This spans several objects, so the store's decoder cannot do it. It changes no service.

use std::sync::Arc;

use orch_project::labels::ONE_OFF;
use orch_project::protection::{Protections, Subject, protections};
use orch_project::record::Record;
use orch_project::released::{HOME_SUFFIX, flags};

use crate::objects::{FileKind, Service, Stack, StoredFile};
use crate::store::State;

/// Adds what the record lacks. Repeating it changes nothing.
pub(super) fn take_up(state: &State, stack: &mut Stack) {
    let (name, record) = (stack.name.as_str(), &mut stack.record);
    for config in candidates(state, name) {
        record.take_up_config(name, &config.spec.name, &config.spec.labels);
    }
    for service in state.stack_services(name) {
        let spec = &service.spec;
        if spec.labels.contains_key(ONE_OFF) {
            continue;
        }
        let settings = record.settings.entry(spec.name.clone());
        settings.or_insert_with(|| flags(&spec.labels));
        let mut added = added_by_hand(state, name, service);
        if record.branch.is_some() {
            // The leader has added that one.
            added.retain(|it| Subject::of(&it.label) != Some(Subject::Policy));
        }
        if !added.is_empty() {
            record.added_protections.insert(spec.name.clone(), added);
        }
    }
}

/// The configs whose content [`take_up`] moves into the record, and that no service mounts.
pub(super) fn configs(state: &State, project: &str) -> Vec<Arc<StoredFile>> {
    let mut configs = Vec::from_iter(candidates(state, project).cloned());
    configs.retain(|config| {
        Record::default().take_up_config(project, &config.spec.name, &config.spec.labels)
            && state.services_with(&config.id).next().is_none()
    });
    configs
}

fn candidates<'a>(
    state: &'a State,
    project: &str,
) -> impl Iterator<Item = &'a Arc<StoredFile>> + use<'a> {
    let home = state.file_by_name(FileKind::Config, &format!("{project}{HOME_SUFFIX}"));
    let own = state.stack_files(project);
    own.filter(|file| file.kind == FileKind::Config).chain(home)
}

/// The protections that the last successful deployment did not have. Without a history, any may be.
fn added_by_hand(state: &State, project: &str, service: &Service) -> Protections {
    let mut deployed = state
        .history(project)
        .filter_map(|entry| entry.specs.as_ref());
    let last = deployed
        .next()
        .and_then(|specs| specs.get(&service.spec.name));
    let of_file = last.map(|spec| protections(&spec.labels));
    &protections(&service.spec.labels) - &of_file.unwrap_or_default()
}
