//! What the audit log says about a command: its object, and the names of the changed fields.

use orch_api_types::text::short_list;
use orch_core::base::ids::{FileId, NetworkId, NodeId, ServiceId};
use orch_core::control::{AddressCommand, Command, HttpCommand, TokenCommand, VolumeCommand};
use orch_core::control::{Expiry, ReceiverCommand, TokenUpdate};
use orch_core::objects::http::settings::AcmeSettings;
use orch_core::objects::{ServiceSpec, Token};
use orch_core::store::State;
use orch_units::show_range;
use serde_json::{Value, json};

use crate::convert::services::service;
use crate::convert::{acme, cluster, node, token};

/// Maps whose keys are the user's. A key could be as private as a value.
const MAPS: [&str; 3] = ["Labels", "Options", "Sysctls"];

/// What a request has asked the leader for.
#[derive(Debug, Default)]
pub struct Change {
    /// In place of the route's action.
    pub action: Option<&'static str>,
    pub objects: Vec<String>,
    pub fields: Vec<String>,
    /// Whether it is known to have left everything as it was. Such a request is not recorded.
    pub is_without_effect: bool,
    /// The changes that an accepted plan is going to make. They are recorded in its place.
    pub parts: Vec<Self>,
}

impl Change {
    /// An update names the version that it is based on, so the leader either compares it with the
    /// object that `state` has, or refuses it.
    pub fn of(state: &State, command: &Command) -> Self {
        Self {
            action: matches!(command, Command::RollbackService { .. })
                .then_some("service.rollback"),
            objects: objects(state, command),
            fields: fields(state, command).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Adds a further command of the same request.
    pub fn merge(&mut self, other: Self) {
        self.action = self.action.or(other.action);
        self.objects.extend(other.objects);
        self.objects.dedup();
        self.fields.extend(other.fields);
    }
}

/// For the commands that deployments repeat just in case, and that are the only one of their
/// request: whether their object is the same in both states.
pub fn is_without_effect(command: &Command, before: &State, after: &State) -> bool {
    if let Command::StartService(id) = command {
        let tasks = |state: &State| {
            Vec::from_iter(
                state
                    .tasks_of(Some(id))
                    .map(|task| (task.id.clone(), task.not_before)),
            )
        };
        before.service(id) == after.service(id) && tasks(before) == tasks(after)
    } else if let Command::ReplaceFile { id, .. } = command {
        before.file(id) == after.file(id)
    } else {
        false
    }
}

/// Empty if the path names the object well enough.
fn objects(state: &State, command: &Command) -> Vec<String> {
    let service = |id: &ServiceId| Some(state.service(id)?.spec.name.clone());
    let network = |id: &NetworkId| Some(state.network(id)?.spec.name.clone());
    let file = |id: &FileId| Some(state.file(id)?.spec.name.clone());
    let node = |id: &NodeId| Some(state.node(id)?.name().to_owned());
    Vec::from_iter(match command {
        Command::Rebalance(ids) => return ids.iter().filter_map(service).collect(),
        Command::CreateService { spec, .. } => Some(spec.name.clone()),
        Command::UpdateService { id, .. }
        | Command::RollbackService { id, .. }
        | Command::PromoteService { id, .. }
        | Command::RunService(id)
        | Command::StartService(id)
        | Command::AcceptVolumes { id, .. }
        | Command::RevertVolumes { id, .. }
        | Command::RemoveService(id) => service(id),
        Command::Stack(command) => Some(command.stack().to_owned()),
        Command::CreateNetwork(spec) => Some(spec.name.clone()),
        Command::RemoveNetwork(id)
        | Command::SwitchEncryption { id, .. }
        | Command::RestrictNetwork { id, .. } => network(id),
        Command::Ban(command) => Some(short_list(
            command.ranges().iter().map(|it| show_range(*it)),
        )),
        Command::CreateFile { spec, .. } => Some(spec.name.clone()),
        Command::LabelFile { id, .. }
        | Command::ReplaceFile { id, .. }
        | Command::RemoveFile(id) => file(id),
        Command::PutArtifact(upload) => {
            let id = upload.blobs.first().map(|blob| blob.digest.to_string());
            upload.name.clone().or(id)
        }
        Command::RemoveImage(name)
        | Command::Sleep(name)
        | Command::ForceSleep(name)
        | Command::Wake(name)
        | Command::Volume(VolumeCommand::Remove(name)) => Some(name.clone()),
        Command::UpdateNode { id, .. } | Command::RemoveNode { id, .. } => node(id),
        Command::Receiver(ReceiverCommand::Add(receiver)) => Some(receiver.name.clone()),
        Command::Address(AddressCommand::Create { address, .. }) => Some(address.to_string()),
        Command::Token(TokenCommand::Create(token)) => Some(token.name.clone()),
        Command::Token(TokenCommand::Update(update)) => {
            state.token(&update.id).map(|token| token.name.clone())
        }
        Command::Token(TokenCommand::Remove(id) | TokenCommand::SetCertificate { id, .. }) => {
            state.token(id).map(|it| it.name.clone())
        }
        Command::Volume(_)
        | Command::Address(_)
        | Command::Backup(_)
        | Command::Http(_)
        | Command::Receiver(_)
        | Command::Token(_)
        | Command::UpdateCluster { .. } => None,
    })
}

fn fields(state: &State, command: &Command) -> Option<Vec<String>> {
    let spec = |spec: &ServiceSpec| service::render_spec(spec);
    let (old, new) = if let Command::UpdateService { id, spec: new, .. } = command {
        (spec(&state.service(id)?.spec), spec(new))
    } else if let Command::RollbackService { id, .. } = command {
        let service = state.service(id)?;
        (spec(&service.spec), spec(service.previous_spec.as_deref()?))
    } else if let Command::UpdateNode { id, spec, .. } = command {
        (
            json!(node::encode(&state.node(id)?.spec)),
            json!(node::encode(spec)),
        )
    } else if let Command::LabelFile { id, labels, .. } = command {
        (
            json!({"Labels": state.file(id)?.spec.labels}),
            json!({"Labels": labels}),
        )
    } else if let Command::ReplaceFile { id, spec, .. } = command {
        let old = &state.file(id)?.spec;
        let new = json!({"Labels": spec.labels, "Data": spec.data != old.data});
        (json!({"Labels": old.labels, "Data": false}), new)
    } else if let Command::UpdateCluster { spec, secrets, .. } = command {
        let mut next = orch_core::objects::Cluster::clone(state.cluster()?);
        let old = cluster::render(&next)["Spec"].take();
        next.spec = (**spec).clone();
        let mut new = cluster::render(&next)["Spec"].take();
        new["JoinTokens"] = json!(secrets.tokens.is_some().then_some(true));
        new["UnlockKey"] = json!(secrets.unlock_key.is_some().then_some(true));
        (old, new)
    } else if let Command::Token(TokenCommand::SetRemoteApi { previous, next }) = command {
        let [old, new] = [previous.as_deref(), Some(next)].map(|api| {
            json!(api.map(|it| json!({"Enabled": it.is_enabled, "Port": it.port, "Names": it.names, "CA": it.ca.certificate_pem})))
        });
        (old, new)
    } else if let Command::Token(TokenCommand::Update(update)) = command {
        token_fields(state.token(&update.id)?, update)
    } else if let Command::Http(HttpCommand::Enable {
        acme,
        traefik_labels,
    }) = command
    {
        let old = state.http().and_then(|settings| settings.acme.as_ref());
        (
            http_settings(old, state.follows_traefik_labels()),
            http_settings(acme.as_ref(), *traefik_labels),
        )
    } else {
        return None;
    };
    let mut names = Vec::new();
    differences("", &old, &new, &mut names);
    Some(names)
}

/// The names of the fields in which two specs differ.
pub fn changed_fields(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let mut names = Vec::new();
    differences(
        "",
        &service::render_spec(old),
        &service::render_spec(new),
        &mut names,
    );
    names
}

fn token_fields(old: &Token, update: &TokenUpdate) -> (Value, Value) {
    let mut new = old.rights.clone();
    new.stacks = &(&new.stacks - &update.removed_stacks) | &update.added_stacks;
    new.grants = new.grants.changed(&update.removed, &update.added);
    let mut new = json!(token::render_rights(&new));
    new["ExpiresAt"] = json!((update.expiry != Expiry::Unchanged).then_some(true));
    (json!(token::render_rights(&old.rights)), new)
}

fn http_settings(server: Option<&AcmeSettings>, traefik_labels: bool) -> Value {
    let mut fields = json!(server.map(acme::render).unwrap_or_default());
    fields["EabKey"] = json!(server.and_then(|server| Some(&server.binding.as_ref()?.key.0)));
    json!({"Acme": fields, "TraefikLabels": traefik_labels})
}

fn differences(path: &str, old: &Value, new: &Value, names: &mut Vec<String>) {
    if old == new {
        return;
    }
    let is_map = MAPS.iter().any(|map| path.rsplit('.').next() == Some(map));
    let keys = [old, new]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(|it| it.keys());
    let keys: std::collections::BTreeSet<&String> = keys.filter(|_| !is_map).collect();
    if keys.is_empty() {
        names.push(path.to_owned());
    }
    for key in keys {
        let path = format!("{path}.{key}");
        differences(path.trim_start_matches('.'), &old[key], &new[key], names);
    }
}

#[cfg(test)]
mod tests {
    use orchd_cluster::fixtures;

    use super::*;

    #[test]
    fn update_names_its_service_and_the_changed_fields_but_no_value_or_key() {
        let state = fixtures::state();
        let web = state.service_by_name("web").unwrap();
        let mut spec = web.spec.clone();
        spec.task
            .container
            .env
            .push("PASSWORD=swordfish".to_owned());
        spec.labels
            .insert("swordfish".to_owned(), "swordfish".to_owned());
        let update = Command::UpdateService {
            id: web.id.clone(),
            version: 0,
            spec: Box::new(spec),
            credentials: None,
        };
        let change = Change::of(&state, &update);
        assert_eq!(change.objects, ["web"]);
        assert_eq!(change.fields, ["Labels", "TaskTemplate.ContainerSpec.Env"]);
    }
}
