//! The protections that users add to a service by hand, and that a deployment keeps.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::labels::{endpoint, http, policy, volumes};
use serde::{Deserialize, Serialize};

use crate::{Labels, Names};

/// An allowlist, a policy, a backup setting, or one middleware of a route.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Protection {
    /// The key of its label.
    pub label: String,
    /// Its item, if that label lists middlewares.
    pub middleware: Option<String>,
}

/// The protections of one service.
pub type Protections = BTreeSet<Protection>;

/// What a label protects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The service's connections.
    Policy,
    /// Its volumes.
    Data,
    /// One of its published ports.
    Port,
    /// Some of its routes.
    Route,
}

impl Subject {
    /// `None` for a label that protects nothing.
    pub fn of(label: &str) -> Option<Self> {
        let option = label.rsplit('.').next().unwrap_or_default();
        let is_for_proxy =
            label.starts_with(http::PREFIX) || label.to_lowercase().starts_with("traefik.");
        if [policy::FROM, policy::TO, policy::MODE].contains(&label) {
            Some(Self::Policy)
        } else if label.starts_with(volumes::BACKUP)
            || [
                volumes::CONSISTENCY,
                volumes::RECOVER_MAX_LOSS,
                volumes::RECOVER_AFTER,
            ]
            .contains(&label)
        {
            Some(Self::Data)
        } else if label.starts_with(endpoint::OPTION_PREFIX) {
            ["allow", "deny", "rate"]
                .contains(&option)
                .then_some(Self::Port)
        } else {
            (is_for_proxy && option.eq_ignore_ascii_case("middlewares")).then_some(Self::Route)
        }
    }
}

/// The protections among these labels.
pub fn protections(labels: &Labels) -> Protections {
    let mut found = Protections::new();
    for (label, value) in labels {
        let protection = |middleware: Option<&str>| Protection {
            label: label.clone(),
            middleware: middleware.map(str::to_owned),
        };
        match Subject::of(label) {
            Some(Subject::Route) => found.extend(items(value).map(Some).map(protection)),
            Some(Subject::Policy | Subject::Data | Subject::Port) => {
                found.extend([protection(None)])
            }
            None => {}
        }
    }
    found
}

/// Gives the `new` labels those of the `added` protections that the `deployed` ones have, and they
/// lack. Returns the keys that it has changed.
pub fn keep(added: &Protections, deployed: &Labels, new: &mut Labels) -> Names {
    let kept = &(added & &protections(deployed)) - &protections(new);
    let mut keys = Names::from_iter(kept.iter().map(|kept| kept.label.clone()));
    // By itself, the audit mode would only weaken the rules in the file.
    if !keys.contains(policy::FROM) && !keys.contains(policy::TO) {
        keys.remove(policy::MODE);
    }
    for key in &keys {
        let mut value = deployed[key].clone();
        if Subject::of(key) == Some(Subject::Route) {
            let is_kept = |item: &&str| {
                kept.iter()
                    .any(|it| it.label == *key && it.middleware.as_deref() == Some(item))
            };
            let of_file = new.get(key).map_or("", String::as_str);
            let list = Vec::from_iter(items(&value).filter(is_kept).chain(items(of_file)));
            // The same middlewares keep their order, so that the spec does not change.
            if BTreeSet::from_iter(list.iter().copied()) != items(&value).collect() {
                value = list.join(",");
            }
        }
        new.insert(key.clone(), value);
    }
    keys
}

/// An `added` middleware of the `deployed` labels that one of its routes lacks in the `new` ones,
/// which may be another service's. A route that goes altogether exposes nothing.
pub fn bypassed<'a>(
    added: &'a Protections,
    deployed: &Labels,
    new: &Labels,
) -> Option<&'a Protection> {
    let (before, after) = (middleware_labels(deployed), middleware_labels(new));
    let (present, planned) = (protections(deployed), protections(new));
    added
        .iter()
        .filter(|it| present.contains(it))
        .find(|protection| {
            let routes = before
                .iter()
                .filter(|(_, label)| **label == protection.label);
            routes
                .filter_map(|(route, _)| after.get(route))
                .any(|label| {
                    !planned.contains(&Protection {
                        label: label.clone(),
                        middleware: protection.middleware.clone(),
                    })
                })
        })
}

/// The routes of a service, as `HOST[/PATH]`.
pub fn routes(labels: &Labels) -> Names {
    middleware_labels(labels).into_keys().collect()
}

/// For each `HOST[/PATH]`, the key of the label with its middlewares.
fn middleware_labels(labels: &Labels) -> BTreeMap<String, String> {
    let mut routes = BTreeMap::new();
    for (key, hosts) in labels
        .iter()
        .filter(|(key, _)| key.starts_with(http::PREFIX))
    {
        if let Some(prefix) = key.strip_suffix("hosts") {
            for route in items(hosts) {
                routes.insert(
                    route.trim_end_matches('/').to_lowercase(),
                    format!("{prefix}middlewares"),
                );
            }
        }
    }
    routes
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ', '\t', '\r', '\n'])
        .filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(text: &str) -> Labels {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        Labels::from_iter(pairs.map(|(key, value)| (format!("orch.{key}"), value.to_owned())))
    }

    fn added(of_file: &str, by_hand: &str) -> Protections {
        &protections(&labels(by_hand)) - &protections(&labels(of_file))
    }

    #[test]
    fn new_file_keeps_only_what_was_added_by_hand() {
        let allow = "endpoint.publish.80/tcp.allow";
        // The earlier file, the labels after a change by hand, the new file, and the result.
        for [earlier, by_hand, file, expected] in [
            ["", "ALLOW=1", "", "ALLOW=1"],
            ["", "ALLOW=1", "ALLOW=2", "ALLOW=2"],
            ["ALLOW=1", "ALLOW=1", "", ""],
            ["", "endpoint.drain=1", "", ""],
            [
                "",
                "volumes.backup=1 volumes.backup.to=a",
                "",
                "volumes.backup=1 volumes.backup.to=a",
            ],
            [
                "",
                "policy.to=a policy.mode=audit",
                "",
                "policy.to=a policy.mode=audit",
            ],
            [
                "policy.to=a",
                "policy.to=a policy.mode=audit",
                "policy.to=a",
                "policy.to=a",
            ],
            ["MW=gzip", "MW=gzip,login", "MW=gzip", "MW=gzip,login"],
            ["MW=gzip", "MW=gzip,login", "MW=cache", "MW=login,cache"],
        ]
        .map(|row| {
            row.map(|text| {
                text.replace("ALLOW", allow)
                    .replace("MW", "http.80.middlewares")
            })
        }) {
            let mut new = labels(&file);
            keep(&added(&earlier, &by_hand), &labels(&by_hand), &mut new);
            assert_eq!(new, labels(&expected), "{by_hand} with the file {file}");
        }
    }

    #[test]
    fn middleware_is_bypassed_if_its_route_moves_without_it() {
        let deployed = "http.80.hosts=A.test http.80.middlewares=login,gzip";
        let added = added("http.80.middlewares=gzip", deployed);
        let is_bypassed = |new: &str| bypassed(&added, &labels(deployed), &labels(new)).is_some();
        assert!(is_bypassed(
            "http.81.hosts=a.test/ http.81.middlewares=gzip"
        ));
        assert!(!is_bypassed(
            "http.81.hosts=a.test http.81.middlewares=login"
        ));
        assert!(!is_bypassed("http.81.hosts=b.test"));
    }
}
