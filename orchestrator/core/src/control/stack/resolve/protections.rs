//! Notes the protections that users add with `service update`, and keeps them in deployments.

use orch_common::labels::endpoint::OPTION_PREFIX;
use orch_project::protection::{self, Protection, Subject, protections};
use orch_project::record::Flags;
use orch_project::request::Deployment;

use crate::control::stack::record::{current_stack, store};
use crate::objects::options::endpoint::port_label;
use crate::objects::service::PortConfig;
use crate::objects::{PlanInput, ServiceSpec, Stack};
use crate::store::{State, Tx};

/// What [`keep`] has to say.
#[derive(Debug, Default)]
pub(super) struct Kept {
    pub notices: Vec<String>,
    /// One for each protection that the files leave no place for.
    pub refusals: Vec<String>,
}

/// Call this after a user has updated a single service.
pub(in crate::control) fn note_added_protections(tx: &mut Tx<'_>, before: &State) {
    let after = State::clone(tx);
    for change in after.changed_services(before) {
        let (Some(old), Some(new)) = (change.old, change.new) else {
            continue;
        };
        let added = &protections(&new.spec.labels) - &protections(&old.spec.labels);
        if !added.is_empty()
            && let Some(project) = after.project_of(new)
        {
            let mut stack = current_stack(tx, &project.name);
            let known = stack.record.added_protections.entry(new.spec.name.clone());
            known.or_default().extend(added);
            store(tx, stack);
        }
    }
}

/// Adds those protections to the specs in `input`. One that a file sets is the file's from now on.
pub(super) fn keep(
    state: &State,
    stack: &mut Stack,
    deployment: &Deployment,
    input: &mut PlanInput,
) -> Kept {
    let (record, mut kept) = (&mut stack.record, Kept::default());
    for (name, added) in &mut record.added_protections {
        let Some(deployed) = state.stack_service(&stack.name, name).map(|it| &it.spec) else {
            continue;
        };
        if let Some(planned) = input.services.get_mut(name) {
            let (spec, flags) = (&mut planned.spec, deployment.settings.get(name));
            *added = &*added - &protections(&spec.labels);
            let (applicable, homeless): (protection::Protections, _) = added
                .iter()
                .cloned()
                .partition(|it| applies_to(it, spec, flags));
            let lost = homeless.iter().filter(|it| is_exposed(it, deployed, spec));
            kept.refusals.extend(lost.map(|it| refusal(name, it)));
            let mut labels = spec.labels.to_source();
            let keys = protection::keep(&applicable, &deployed.labels, &mut labels);
            spec.labels = labels.into();
            kept.notices.extend(keys.iter().map(|key| {
                format!(
                    "{name} keeps {key}, which was added by hand. To remove that, run \"orchctl \
                     service update --label-rm {key} {name}\""
                )
            }));
        }
    }
    // A route can pass to another port, or to another service.
    for (name, added) in &record.added_protections {
        let Some(deployed) = state.stack_service(&stack.name, name) else {
            continue;
        };
        for planned in input.services.values() {
            let lost = protection::bypassed(added, &deployed.spec.labels, &planned.spec.labels);
            kept.refusals.extend(lost.map(|it| refusal(name, it)));
        }
    }
    record
        .added_protections
        .retain(|_, added| !added.is_empty());
    kept
}

/// Whether a spec has what a protection is for, and no flag of `up` decides about it.
fn applies_to(protection: &Protection, spec: &ServiceSpec, flags: Option<&Flags>) -> bool {
    let label = protection.label.as_str();
    match Subject::of(label) {
        Some(Subject::Data) => {
            let mut flags = flags.into_iter().flat_map(Flags::keys);
            let section = if label.contains(".recover.") {
                "recover"
            } else {
                "backup"
            };
            spec.task.is_stateful() && !flags.any(|flag| flag.starts_with(section))
        }
        Some(Subject::Port) if label.starts_with(&format!("{OPTION_PREFIX}publish.")) => spec
            .endpoint
            .ports
            .iter()
            .any(|port| label.starts_with(&port_label(port.target, port.protocol, ""))),
        Some(Subject::Route) => {
            let prefix = &label[..label.rfind('.').map_or(0, |end| end + 1)];
            let mut keys = spec.labels.keys();
            keys.any(|key| key.starts_with(prefix))
        }
        Some(Subject::Policy | Subject::Port) | None => true,
    }
}

/// Whether the clients of a protected port would get to another port of the container unchecked.
fn is_exposed(protection: &Protection, deployed: &ServiceSpec, spec: &ServiceSpec) -> bool {
    let label = &protection.label;
    let option = label.rsplit('.').next().unwrap_or_default();
    let key = |port: &PortConfig| port_label(port.target, port.protocol, option);
    let mut protected = deployed
        .endpoint
        .ports
        .iter()
        .filter(|old| key(old) == *label);
    deployed.labels.contains_key(label)
        && protected.any(|old| {
            spec.endpoint.ports.iter().any(|new| {
                (new.published, new.protocol) == (old.published, old.protocol)
                    && !spec.labels.contains_key(&key(new))
            })
        })
}

fn refusal(service: &str, protection: &Protection) -> String {
    let label = &protection.label;
    format!(
        "{label} was added to {service} by hand, and the files move what it protects. Put it under \
         deploy.labels for the new port or service, or run \"orchctl service update --label-rm \
         {label} {service}\""
    )
}
