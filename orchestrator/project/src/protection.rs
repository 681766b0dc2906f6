//! Finds the protections that a service's new labels no longer have.

use std::collections::BTreeMap;

use orch_common::labels::{endpoint, http, policy, volumes};

use crate::{Labels, Names};

/// A protection that goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// Its name for people, such as `its backup schedule`.
    pub what: String,
    /// The label that would keep it.
    pub label: String,
    /// That label's value.
    pub value: String,
}

/// The middlewares that a route loses. A route that goes altogether exposes nothing.
pub fn lost_middlewares(old: &Labels, new: &Labels) -> Vec<Loss> {
    let (before, mut losses) = (middleware_labels(old), Vec::new());
    for (route, label) in middleware_labels(new) {
        let Some(value) = before.get(&route).and_then(|label| old.get(label)) else {
            continue;
        };
        let lost = missing_items(value, new.get(&label));
        if !lost.is_empty() {
            losses.push(Loss {
                what: format!("the middleware {lost} on {route}"),
                label,
                value: value.clone(),
            });
        }
    }
    losses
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

fn missing_items(old: &str, new: Option<&String>) -> String {
    let kept = Vec::from_iter(items(new.map_or("", String::as_str)));
    Vec::from_iter(items(old).filter(|item| !kept.contains(item))).join(", ")
}

/// The allowlists, policies and backup settings that a service loses.
pub fn lost_options(old: &Labels, new: &Labels) -> Vec<Loss> {
    let mut losses = Vec::from_iter(old.iter().filter_map(|(label, value)| {
        Some(Loss {
            what: describe_loss(label, value, new.get(label))?,
            label: label.clone(),
            value: value.clone(),
        })
    }));
    let audits = |labels: &Labels| {
        labels
            .get(policy::MODE)
            .is_some_and(|mode| mode.trim().eq_ignore_ascii_case("audit"))
    };
    let has_rules = old.contains_key(policy::FROM) || old.contains_key(policy::TO);
    if has_rules && !audits(old) && audits(new) {
        losses.push(Loss {
            what: "the enforcement of its network policy".to_owned(),
            label: policy::MODE.to_owned(),
            value: "enforce".to_owned(),
        });
    }
    losses
}

fn describe_loss(label: &str, old: &str, new: Option<&String>) -> Option<String> {
    let lower = label.to_lowercase();
    if lower.starts_with("traefik.") && lower.ends_with(".middlewares") {
        let lost = missing_items(old, new);
        return (!lost.is_empty()).then(|| format!("the middleware {lost}"));
    } else if new.is_some() {
        return None;
    } else if let Some(rest) = label.strip_prefix(http::PREFIX)
        && let [_, group, "middlewares"] = Vec::from_iter(rest.split('.'))[..]
    {
        // If its paths go too, a shorter route inherits their requests.
        return Some(format!("the middlewares of its route group {group}"));
    }
    let what = match label {
        policy::FROM => "its network policy for incoming connections",
        policy::TO => "its network policy for outgoing connections",
        volumes::BACKUP => "its backup schedule",
        volumes::VERIFY => "the verification of its backups",
        volumes::RECOVER_MAX_LOSS => "its automatic recovery",
        _ => match label
            .strip_prefix(endpoint::OPTION_PREFIX)?
            .rsplit('.')
            .next()?
        {
            "allow" => "an allowlist",
            "deny" => "a denylist",
            "rate" => "a rate limit",
            _ => return None,
        },
    };
    Some(what.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn losses(old: &str, new: &str) -> String {
        let [old, new] = [old, new].map(|text| {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            Labels::from_iter(pairs.map(|(key, value)| (format!("orch.{key}"), value.to_owned())))
        });
        let all = [lost_middlewares(&old, &new), lost_options(&old, &new)].concat();
        Vec::from_iter(all.into_iter().map(|loss| loss.what)).join("; ")
    }

    #[test]
    fn middlewares_are_compared_by_route_whatever_its_port() {
        let old = "http.80.hosts=A.test http.80.middlewares=login,gzip";
        let moved = "http.81.hosts=a.test/ http.81.middlewares=gzip";
        assert_eq!(losses(old, moved), "the middleware login on a.test");
        assert_eq!(losses(old, &format!("{moved},login")), "");
        assert_eq!(losses(old, ""), "");
    }

    #[test]
    fn removed_option_is_a_loss_but_an_edited_one_is_not() {
        for (label, what) in [
            ("endpoint.publish.80/tcp.allow", "an allowlist"),
            ("policy.to", "its network policy for outgoing connections"),
            ("volumes.backup", "its backup schedule"),
            (
                "http.80.admin.middlewares",
                "the middlewares of its route group admin",
            ),
            ("endpoint.drain", ""),
        ] {
            assert_eq!(losses(&format!("{label}=1"), ""), what);
            assert_eq!(losses(&format!("{label}=1"), &format!("{label}=2")), "");
        }
        let audited = losses("policy.to=a", "policy.to=a policy.mode=audit");
        assert_eq!(audited, "the enforcement of its network policy");
    }
}
