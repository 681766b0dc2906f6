//! Nodes: the spec both ways, and the object as Docker shows it.

use std::collections::BTreeSet;

use orch_api_types::NodeSpec as Spec;
use orch_core::objects::node::{ManagerStatus, Node, NodeDescription, NodeSpec, NodeState};
use orchd_cluster::manager::ManagerHandle;
use serde_json::{Value, json};

use super::cluster::Authorities;
use super::scalar::{filled, nonempty, object};
use super::services::generic;
use super::{ConvertError, lossless, words};

/// A spec as posted. Role and availability must be given, as in Docker.
pub fn decode(input: &Value) -> Result<NodeSpec, ConvertError> {
    let wire: Spec = lossless::parse(input)?;
    let missing = |field| ConvertError::invalid(field, "a value is required");
    let spec = NodeSpec {
        name: nonempty(wire.name),
        labels: wire.labels.into(),
        role: words::parse("Role", words::ROLES, &wire.role)?.ok_or_else(|| missing("Role"))?,
        availability: words::parse("Availability", words::AVAILABILITIES, &wire.availability)?
            .ok_or_else(|| missing("Availability"))?,
    };
    lossless::ensure_kept(input, &encode(&spec))?;
    Ok(spec)
}

pub fn encode(spec: &NodeSpec) -> Spec {
    Spec {
        name: spec.name.clone().unwrap_or_default(),
        labels: spec.labels.to_source(),
        role: words::word(words::ROLES, spec.role).to_owned(),
        availability: words::word(words::AVAILABILITIES, spec.availability).to_owned(),
    }
}

/// What a manager knows of all managers.
#[derive(Debug, Clone, Default)]
pub struct Managers {
    /// The leader.
    pub leader: Option<u64>,
    /// Managers with a vote: the swarm cannot count on others yet.
    pub voters: BTreeSet<u64>,
    /// Managers that answer; only the leader knows them.
    pub active: Option<BTreeSet<u64>>,
}

impl Managers {
    /// The managers as this one sees them.
    pub fn seen_by(manager: &ManagerHandle) -> Self {
        let group = manager.group();
        Self {
            leader: manager.leadership().borrow().leader,
            voters: group.voters,
            active: manager.leads().then_some(group.active),
        }
    }

    fn reachability(&self, manager: &ManagerStatus, node: NodeState) -> &'static str {
        if !self.voters.contains(&manager.raft_id) {
            return "unknown";
        }
        match (&self.active, node) {
            (Some(active), _) if active.contains(&manager.raft_id) => "reachable",
            (Some(_), _) => "unreachable",
            (None, NodeState::Ready) => "reachable",
            (None, NodeState::Down | NodeState::Disconnected | NodeState::Unreachable) => {
                "unreachable"
            }
            (None, NodeState::Unknown) => "unknown",
        }
    }
}

/// A node as Docker shows it.
pub fn render(node: &Node, managers: &Managers, authorities: &Authorities) -> Value {
    let unknown = NodeDescription::default();
    let mut fields = json!({
        "Spec": encode(&node.spec),
        "Description": render_description(node.description.as_ref().unwrap_or(&unknown), authorities),
        "Status": filled(json!({
            "State": words::word(words::NODE_STATES, node.shown_state()),
            "Message": message(node),
            "Addr": node.status.address.map(|a| a.to_string()).unwrap_or_default(),
        })),
    });
    if let Some(manager) = &node.manager {
        fields["ManagerStatus"] = filled(json!({
            "Leader": managers.leader == Some(manager.raft_id),
            "Reachability": managers.reachability(manager, node.status.state),
            "Addr": manager.address.to_string(),
        }));
    }
    object(node.id.as_str(), &node.meta, fields)
}

/// The problem of a node, as a message for users.
fn message(node: &Node) -> String {
    if let Some(unfit) = node.current_fault() {
        return unfit.cause.clone();
    }
    let description = node.description.as_ref();
    let full_disk = description.and_then(|known| known.full_disk.as_ref());
    match (full_disk, &node.certificate_refusal) {
        _ if !node.status.message.is_empty() => node.status.message.clone(),
        (Some(full_disk), _) => full_disk.clone(),
        (None, Some(refusal)) => format!("it gets no certificate: {refusal}"),
        (None, None) => String::new(),
    }
}

/// The same in two words, for lists; empty if a node that answers can do everything.
pub fn problem(node: &Node) -> &str {
    if let Some(unfit) = node.current_fault() {
        return unfit.label();
    }
    let description = node.description.as_ref();
    let has_full_disk = description.is_some_and(|known| known.full_disk.is_some());
    match (has_full_disk, &node.certificate_refusal) {
        (true, _) => "disk full",
        (false, Some(_)) => "no certificate",
        (false, None) => "",
    }
}

fn render_description(node: &NodeDescription, authorities: &Authorities) -> Value {
    let tls = node.tls.as_ref().map(|tls| authorities.of_node(tls));
    let plugins: Vec<_> = node
        .plugins
        .iter()
        .map(|(kind, name)| json!({ "Type": kind, "Name": name }))
        .collect();
    json!({
        "Hostname": node.hostname,
        "Platform": filled(json!({ "Architecture": node.architecture, "OS": node.os })),
        "Resources": filled(json!({
            "NanoCPUs": node.nano_cpus,
            "MemoryBytes": node.memory_bytes,
            "GenericResources": generic::render(&node.generic),
        })),
        "Engine": filled(json!({
            "EngineVersion": node.engine_version,
            "Labels": node.engine_labels,
            "Plugins": plugins,
        })),
        "TLSInfo": tls.unwrap_or_else(|| json!({})),
    })
}

#[cfg(test)]
mod tests {
    use orch_core::objects::node::{Availability, Role};

    use super::*;

    #[test]
    fn node_spec_is_read_back_unchanged_when_posted_again_as_shown() {
        let posted = json!({"Labels": {"zone": ""}, "Role": "worker", "Availability": "drain"});
        let spec = decode(&posted).unwrap();
        assert_eq!(
            (spec.role, spec.availability),
            (Role::Worker, Availability::Drain)
        );
        assert_eq!(decode(&json!(encode(&spec))), Ok(spec));
    }

    #[test]
    fn manager_reachability_is_unknown_without_a_vote_and_unreachable_if_inactive() {
        let status = |raft_id| ManagerStatus {
            raft_id,
            address: "192.0.2.1:2377".parse().unwrap(),
        };
        let mut managers = Managers {
            leader: Some(1),
            voters: [1, 2].into(),
            active: Some([1, 3].into()),
        };
        let ready = NodeState::Ready;
        let words = [1, 2, 3].map(|id| managers.reachability(&status(id), ready));
        assert_eq!(words, ["reachable", "unreachable", "unknown"]);
        // Only the leader has the set of active managers. Others show a voter as reachable if its
        // node is ready.
        managers.active = None;
        let words = [1, 2, 3].map(|id| managers.reachability(&status(id), ready));
        assert_eq!(words, ["reachable", "reachable", "unknown"]);
    }

    #[test]
    fn node_spec_without_availability_or_with_an_unknown_role_is_refused() {
        let refused = |body: Value| decode(&body).unwrap_err().to_string();
        assert_eq!(
            refused(json!({"Role": "worker"})),
            "invalid Availability: a value is required"
        );
        assert_eq!(
            refused(json!({"Role": "king", "Availability": "active"})),
            "invalid Role: \"king\" is not one of worker, manager"
        );
    }
}
