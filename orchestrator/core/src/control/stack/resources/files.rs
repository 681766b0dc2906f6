//! The secrets and configs of a deployment.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::plan::Kind;
use orch_project::planner::Provision;
use orch_project::request::Verb;

use super::outcome::Provider;
use super::request::{Resources, has_same_content};
use crate::base::ids::FileId;
use crate::control::{Command, ControlError, StackPart};
use crate::objects::stack::PlannedService;
use crate::objects::{FileKind, FileSpec};

pub(super) fn kind_of(kind: FileKind) -> Kind {
    match kind {
        FileKind::Secret => Kind::Secret,
        FileKind::Config => Kind::Config,
    }
}

/// Creates a secret or config, or gives it new content and labels. The project's services get that
/// content in their turn, and other services at once.
pub(super) fn store(
    provider: &mut Provider<'_, '_>,
    kind: FileKind,
    spec: &FileSpec,
) -> Result<Option<Provision>, ControlError> {
    let Some(known) = provider.tx.file_by_name(kind, &spec.name).cloned() else {
        let spec = spec.clone();
        provider.run(Command::CreateFile { kind, spec })?;
        return Ok(Some(Provision::Created));
    };
    let is_same = has_same_content(&known.spec, spec) && known.spec.labels == spec.labels;
    // The outcome confirms a guess of a secret, so only those who may change it get one.
    if is_same && kind == FileKind::Config {
        let part = StackPart::ExternalFile(kind, &spec.name);
        provider
            .actor
            .authorize_part(provider.tx, provider.stack, part)?;
        return Ok(None);
    }
    let mut except = provider.deployment.services.clone();
    if provider.deployment.verb != Verb::Swarm {
        let own = provider.tx.stack_services(provider.stack);
        except.extend(own.map(|service| service.spec.name.clone()));
    }
    provider.run(Command::ReplaceFile {
        id: known.id.clone(),
        version: known.meta.version,
        spec: spec.clone(),
        except,
    })?;
    Ok((!is_same).then_some(Provision::Changed))
}

/// Refuses those that the specs name, but that neither the request nor the cluster has.
pub(super) fn check_external(
    provider: &mut Provider<'_, '_>,
    resources: &Resources,
    services: &BTreeMap<String, PlannedService>,
) {
    let mut external = BTreeSet::new();
    for service in services.values() {
        for mount in &service.spec.task.container.files {
            let is_declared = resources.files(mount.kind).contains_key(&mount.source);
            if mount.file == FileId::LOWEST && !is_declared {
                external.insert((mount.kind, &mount.source));
            }
        }
    }
    for (kind, name) in external {
        let result = check_exists(provider, kind, name);
        provider.note(kind_of(kind), name, result.map(|()| None));
    }
}

fn check_exists(
    provider: &Provider<'_, '_>,
    kind: FileKind,
    name: &str,
) -> Result<(), ControlError> {
    let part = StackPart::ExternalFile(kind, name);
    provider
        .actor
        .authorize_part(provider.tx, provider.stack, part)?;
    if provider.tx.file_by_name(kind, name).is_some() {
        return Ok(());
    }
    let noun = kind.as_str();
    Err(ControlError::FailedPrecondition(format!(
        "{noun} \"{name}\" is declared as external, but could not be found: run \"orchctl {noun} \
         create {name} FILE\""
    )))
}
