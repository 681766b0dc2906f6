//! The cluster's events as short sentences. The many steps of a task's start are left out.

use serde::{Deserialize, Serialize};

use crate::convert::event::ClusterEvent;
use crate::convert::scalar::millis;
use crate::redact::plain_error;

/// A line of the list: an event, or the latest of several that are alike.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// What alike events have in common: all but the time, the slot and the node.
    pub group: String,
    /// The object, or the service if the events are of several of its tasks.
    pub name: String,
    pub text: String,
    pub tone: String,
    /// Of the latest event, in milliseconds since 1970.
    pub time: u64,
    /// The same for the first one.
    pub since: u64,
    pub count: u64,
    /// The stack of its object.
    #[serde(default)]
    pub stack: Option<String>,
    /// Whether it is about a node or an address, which every login sees.
    #[serde(default)]
    pub is_public: bool,
    /// Whether the text is known to quote no error.
    #[serde(default)]
    pub is_error_free: bool,
    /// The node of the latest event's task.
    #[serde(default)]
    pub node: Option<String>,
    /// Whether the events are from several nodes.
    #[serde(default)]
    pub spans_nodes: bool,
}

/// An event as the page shows it; `None` if it is not worth a line.
pub fn show(event: &ClusterEvent) -> Option<Line> {
    let attribute = |name: &str| event.attributes.get(name).map(String::as_str);
    let (text, tone) = match (event.kind, event.action) {
        ("task", "update") => of_task(
            attribute("state.new")?,
            attribute("node"),
            attribute("error"),
        )?,
        ("task", _) => return None,
        (kind, "create") => (format!("{kind} created"), "idle"),
        (kind, "remove") => (format!("{kind} removed"), "idle"),
        (kind, _) => change(kind, event),
    };
    let error = plain_error(attribute("error").unwrap_or_default(), "");
    let time = millis(event.at);
    let name = attribute("name").unwrap_or_default();
    let group = match attribute("service") {
        Some(id) => [id, attribute("state.new").unwrap_or_default(), &error],
        None => [event.kind, name, &text],
    };
    Some(Line {
        group: group.join(" "),
        name: name.to_owned(),
        tone: tone.to_owned(),
        text,
        time,
        since: time,
        count: 1,
        stack: event.stack.clone(),
        is_public: event.is_public(),
        is_error_free: error.is_empty(),
        node: attribute("service")
            .and(attribute("node"))
            .map(str::to_owned),
        spans_nodes: false,
    })
}

fn of_task(state: &str, host: Option<&str>, error: Option<&str>) -> Option<(String, &'static str)> {
    let (verb, tone) = match state {
        "running" => ("runs", "good"),
        "complete" => ("completed", "good"),
        "shutdown" => ("stopped", "idle"),
        "failed" => ("failed", "bad"),
        "rejected" => ("was rejected", "bad"),
        "orphaned" => ("was given up", "bad"),
        _ => return None,
    };
    let host = host.map(|host| format!(" on {host}")).unwrap_or_default();
    let error = error
        .map(|error| format!(": {}", plain_error(error, "")))
        .unwrap_or_default();
    Some((format!("{verb}{host}{error}"), tone))
}

/// The change of an object that is no task.
fn change(kind: &str, event: &ClusterEvent) -> (String, &'static str) {
    let new = event.attributes.iter().filter_map(|(name, value)| {
        let name = name.strip_suffix(".new").filter(|_| !value.is_empty())?;
        Some((name, value.split('@').next().unwrap_or_default()))
    });
    let new: Vec<(&str, &str)> = new.collect();
    let has_canary = event.attributes.contains_key("canary");
    let is_bad = |(name, value): &(&str, &str)| {
        (*name == "state" && *value != "ready") || (value.ends_with("paused") && !has_canary)
    };
    let words = new.iter().map(|(name, value)| match *name {
        "state" => format!("is {value}"),
        "updatestate" if has_canary && *value == "paused" => "canary awaits promotion".to_owned(),
        "updatestate" => format!("update: {}", value.replace('_', " ")),
        name => format!("{name}: {value}"),
    });
    let text = match words.collect::<Vec<_>>().join(", ") {
        text if text.is_empty() => format!("{kind} changed"),
        text => text,
    };
    (
        text,
        if new.iter().any(is_bad) {
            "bad"
        } else {
            "busy"
        },
    )
}

#[cfg(test)]
mod tests {
    use orch_core::base::time::Timestamp;
    use orch_core::objects::service::{CanaryPhase, UpdateState, UpdateStatus};
    use orch_core::store::Change;
    use orchd_cluster::fixtures;

    use super::*;
    use crate::convert::event::between;

    #[test]
    fn paused_update_is_a_problem_unless_it_holds_a_canary() {
        let held = Some(CanaryPhase { stable_version: 1 });
        for (canary, expected) in [
            (None, ["update: paused", "bad"]),
            (held, ["canary awaits promotion", "busy"]),
        ] {
            let (old, mut web) = (fixtures::state(), fixtures::service(1, "web"));
            web.update_status = Some(UpdateStatus {
                state: UpdateState::Paused,
                started_at: Timestamp::default(),
                completed_at: None,
                message: String::new(),
                canary,
                awaited_task: None,
                rollback_cause: None,
            });
            let mut new = old.clone();
            new.apply(old.version() + 1, [Change::Put(web.into())])
                .unwrap();
            let line = show(&between(&old, &new, Timestamp::default())[0]).unwrap();
            assert_eq!([line.text, line.tone], expected);
        }
    }
}
