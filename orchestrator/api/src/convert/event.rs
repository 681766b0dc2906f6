//! Changes of the cluster's objects as Docker's events. Docker itself has no events of tasks.

use std::collections::BTreeMap;

use orch_core::base::time::Timestamp;
use orch_core::objects::service::ServiceMode;
use orch_core::objects::task::TaskOwner;
use orch_core::objects::token::{STACK, Scope};
use orch_core::objects::{FileKind, FloatingIp, Labels, Meta, Node, Service, Task};
use orch_core::store::{Changed, State};
use serde_json::{Value, json};

use super::{address, words};
use crate::wire::filters::Filters;

/// A change of an object of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterEvent {
    pub kind: &'static str,
    pub action: &'static str,
    id: String,
    pub at: Timestamp,
    pub attributes: BTreeMap<String, String>,
    /// The stack of its object.
    pub stack: Option<String>,
}

/// Builder for an event's attributes, and its stack.
#[derive(Default)]
struct Attributes(BTreeMap<String, String>, Option<String>);

impl Attributes {
    fn named(name: &str) -> Self {
        Self::default().with("name", name)
    }

    /// For an object with these labels.
    fn of(name: &str, labels: &Labels) -> Self {
        Self(Self::named(name).0, labels.get(STACK).cloned())
    }

    fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.0.insert(key.to_owned(), value.to_string());
        self
    }

    /// `KEY.old` and `KEY.new`, if they differ.
    fn changed(self, key: &str, old: impl ToString, new: impl ToString) -> Self {
        let (old, new) = (old.to_string(), new.to_string());
        if old == new {
            return self;
        }
        self.with(&format!("{key}.old"), old)
            .with(&format!("{key}.new"), new)
    }
}

/// The events between two states, kind by kind. Removals are dated `now`.
pub fn between(old: &State, new: &State, now: Timestamp) -> Vec<ClusterEvent> {
    let mut events = Vec::new();
    for change in new.changed_nodes(old) {
        events.extend(event("node", &change, |o| (o.id.as_str(), &o.meta), node));
    }
    for change in new.changed_services(old) {
        events.extend(event(
            "service",
            &change,
            |o| (o.id.as_str(), &o.meta),
            service,
        ));
    }
    for change in new.changed_tasks(old) {
        let about = |change: &Changed<'_, Task>| task(new, change);
        events.extend(event("task", &change, |o| (o.id.as_str(), &o.meta), about));
    }
    for change in new.changed_networks(old) {
        let about = |change: &Changed<'_, _>| {
            // A network changes whenever an address is allocated, which is no event.
            let network: &orch_core::objects::Network = change.any()?;
            let is_same = change.is_alike(|old, new| old.spec == new.spec);
            (!is_same).then(|| {
                Attributes::of(&network.spec.name, &network.spec.labels).with("type", "overlay")
            })
        };
        events.extend(event(
            "network",
            &change,
            |o| (o.id.as_str(), &o.meta),
            about,
        ));
    }
    for change in new.changed_files(old) {
        let kind = change.any().map_or(FileKind::Config, |file| file.kind);
        let about = |change: &Changed<'_, orch_core::objects::StoredFile>| {
            change
                .any()
                .map(|file| Attributes::of(&file.spec.name, &file.spec.labels))
        };
        events.extend(event(
            kind.as_str(),
            &change,
            |o| (o.id.as_str(), &o.meta),
            about,
        ));
    }
    for change in new.changed_floating_ips(old) {
        let about = |change: &Changed<'_, FloatingIp>| floating_ip([old, new], change);
        events.extend(event("address", &change, |o| (o.address, &o.meta), about));
    }
    // The state has no time of an object's removal.
    let gone = events.iter_mut().filter(|event| event.action == "remove");
    gone.for_each(|event| event.at = now);
    events
}

fn event<'a, T, I: ToString>(
    kind: &'static str,
    change: &Changed<'a, T>,
    what: impl Fn(&'a T) -> (I, &'a Meta),
    about: impl Fn(&Changed<'a, T>) -> Option<Attributes>,
) -> Option<ClusterEvent> {
    let (id, meta) = what(change.any()?);
    let action = match (change.old, change.new) {
        (None, _) => "create",
        (Some(_), Some(_)) => "update",
        (Some(_), None) => "remove",
    };
    let Attributes(attributes, stack) = about(change)?;
    Some(ClusterEvent {
        kind,
        action,
        id: id.to_string(),
        at: meta.updated_at,
        attributes,
        stack,
    })
}

/// `None` if the change is not worth an event; so in the functions below.
fn node(change: &Changed<'_, Node>) -> Option<Attributes> {
    let named = Attributes::named(change.any()?.name());
    let (Some(old), Some(new)) = (change.old, change.new) else {
        return Some(named);
    };
    let state = |node: &Node| words::word(words::NODE_STATES, node.shown_state());
    let availability = |node: &Node| words::word(words::AVAILABILITIES, node.spec.availability);
    let role = |node: &Node| words::word(words::ROLES, node.serves_as());
    let attributes = named
        .changed("state", state(old), state(new))
        .changed("availability", availability(old), availability(new))
        .changed("role", role(old), role(new));
    (attributes.0.len() > 1 || old.spec != new.spec).then_some(attributes)
}

fn floating_ip(
    [before, after]: [&State; 2],
    change: &Changed<'_, FloatingIp>,
) -> Option<Attributes> {
    let named = Attributes::named(&change.any()?.address.to_string());
    let (Some(old), Some(new)) = (change.old, change.new) else {
        return Some(named);
    };
    let holders = |state, ip| address::holders(state, ip).join(",");
    let attributes = named.changed("holder", holders(before, old), holders(after, new));
    (attributes.0.len() > 1).then_some(attributes)
}

fn service(change: &Changed<'_, Service>) -> Option<Attributes> {
    let named = change
        .any()
        .map(|it| Attributes::of(&it.spec.name, &it.spec.labels))?;
    let (Some(old), Some(new)) = (change.old, change.new) else {
        return Some(named);
    };
    let replicas = |service: &Service| match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas.to_string(),
        ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
            String::new()
        }
    };
    let update = |service: &Service| {
        let status = service.update_status.as_ref();
        status.map_or("", |status| words::word(words::UPDATE_STATES, status.state))
    };
    let image = |service: &Service| service.spec.task.container.image.clone();
    let attributes = named
        .changed("replicas", replicas(old), replicas(new))
        .changed("image", image(old), image(new))
        .changed("updatestate", update(old), update(new));
    let is_event = attributes.0.len() > 1 || old.spec != new.spec;
    is_event.then(|| match new.canary() {
        Some(_) => attributes.with("canary", true),
        None => attributes,
    })
}

fn task(state: &State, change: &Changed<'_, Task>) -> Option<Attributes> {
    let task: &Task = change.any()?;
    let TaskOwner::Service {
        id,
        name,
        slot,
        labels,
    } = &task.owner
    else {
        return None;
    };
    let mut named = Attributes::of(&format!("{name}.{slot}"), labels).with("service", id);
    if let Some(node) = task.node.as_ref().and_then(|id| state.node(id)) {
        named = named.with("node", node.name());
    }
    let (Some(old), Some(new)) = (change.old, change.new) else {
        return Some(named);
    };
    let known = named.0.len();
    let [before, after] = [old, new].map(|task| task.status.state.as_str());
    let mut attributes = named.changed("state", before, after);
    if old.status.error != new.status.error && !new.status.error.is_empty() {
        attributes = attributes.with("error", &new.status.error);
    }
    (attributes.0.len() > known).then_some(attributes)
}

impl ClusterEvent {
    /// Whether it is about a node or an address, which callers of every stack see.
    pub fn is_public(&self) -> bool {
        matches!(self.kind, "node" | "address")
    }

    /// Whether a caller with this scope sees it.
    pub fn is_in(&self, scope: &Scope) -> bool {
        self.is_public() || scope.has_stack(self.stack.as_deref())
    }

    /// As Docker shows it.
    pub fn render(&self) -> Value {
        json!({
            "Type": self.kind,
            "Action": self.action,
            "Actor": { "ID": self.id, "Attributes": self.attributes },
            "scope": "swarm",
            "time": self.at.as_nanos() / 1_000_000_000,
            "timeNano": self.at.as_nanos(),
        })
    }

    /// Whether the event passes a client's filters.
    pub fn fits(&self, filters: &Filters) -> bool {
        let is_it = |text: &str| {
            let name = self.attributes.get("name").map_or("", String::as_str);
            self.id.starts_with(text) || name.starts_with(text)
        };
        // A filter by an object of one kind excludes events of all other kinds.
        let kinds = ["container", "image", "volume", "plugin", "daemon"];
        let of_engine = kinds.iter().any(|kind| !filters.values(kind).is_empty());
        let kinds = ["node", "service", "task", "network", "secret", "config"];
        let of_cluster = kinds.iter().all(|kind| match self.kind == *kind {
            true => filters.any(kind, is_it),
            false => filters.values(kind).is_empty(),
        });
        !of_engine
            && of_cluster
            && filters.any("type", |kind| kind == self.kind)
            && filters.any("scope", |scope| scope == "swarm")
            && filters.any("event", |action| action == self.action)
            && filters.labels("label", &self.attributes)
    }
}

#[cfg(test)]
mod tests {
    use orch_core::store::{Change, ObjectKey};
    use orch_core::tasks::task_state::TaskState;
    use orchd_cluster::fixtures;

    use super::*;

    fn after(state: &State, change: Change) -> Vec<Value> {
        let mut next = state.clone();
        next.apply(state.version() + 1, [change]).unwrap();
        between(state, &next, Timestamp::default())
            .iter()
            .map(ClusterEvent::render)
            .collect()
    }

    #[test]
    fn changes_of_services_and_tasks_become_docker_events() {
        let state = fixtures::state();
        let mut web = fixtures::service(1, "web");
        assert_eq!(
            after(&state, Change::Put(web.clone().into())),
            [] as [Value; 0]
        );
        web.spec.mode = ServiceMode::Replicated { replicas: 3 };
        let scaled = after(&state, Change::Put(web.clone().into()));
        assert_eq!(
            (&scaled[0]["Type"], &scaled[0]["Action"]),
            (&json!("service"), &json!("update"))
        );
        let expected = json!({"name": "web", "replicas.old": "1", "replicas.new": "3"});
        assert_eq!(scaled[0]["Actor"]["Attributes"], expected);
        let gone = after(&state, Change::Remove(ObjectKey::Service(web.id)));
        assert_eq!(gone[0]["Action"], "remove");
        let mut task = Task::clone(state.tasks().find(|t| t.service().is_some()).unwrap());
        task.status.state = TaskState::Failed;
        task.status.error = "exit 1".to_owned();
        let failed = after(&state, Change::Put(task.into()));
        let attributes = &failed[0]["Actor"]["Attributes"];
        assert_eq!(
            (&attributes["state.new"], &attributes["error"]),
            (&json!("failed"), &json!("exit 1"))
        );
    }

    #[test]
    fn event_filters_select_by_kind_name_and_action() {
        let state = fixtures::state();
        let events = between(&State::default(), &state, Timestamp::default());
        let count = |filters: Value| {
            let names = ["type", "event", "scope", "service", "task", "container"];
            let filters = Filters::parse(&filters.to_string(), &names).unwrap();
            events.iter().filter(|event| event.fits(&filters)).count()
        };
        assert_eq!(count(json!({"type": ["service"]})), 2);
        assert_eq!(count(json!({"service": ["web"]})), 1);
        assert_eq!(count(json!({"type": ["task"], "event": ["create"]})), 3);
        assert_eq!(count(json!({"event": ["remove"]})), 0);
        assert_eq!(
            count(json!({"container": ["c"]})) + count(json!({"scope": ["local"]})),
            0
        );
    }
}
