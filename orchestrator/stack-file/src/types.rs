//! Removes the quotes of numbers and booleans where Docker's clients expect those types. The
//! clients accept quotes there only around variables, as in `replicas: "${N}"`, and the files that
//! this crate writes have values instead of variables.

use super::scalar;
use super::tree::{Node, Value};

/// The fields, with `*` for every entry: those in which `docker stack` converts the values of
/// variables, and `init`.
const PLACES: [&str; 30] = [
    "configs.*.external",
    "networks.*.attachable",
    "networks.*.external",
    "networks.*.internal",
    "secrets.*.external",
    "services.*.configs.*.mode",
    "services.*.deploy.placement.max_replicas_per_node",
    "services.*.deploy.replicas",
    "services.*.deploy.restart_policy.max_attempts",
    "services.*.deploy.rollback_config.max_failure_ratio",
    "services.*.deploy.rollback_config.parallelism",
    "services.*.deploy.update_config.max_failure_ratio",
    "services.*.deploy.update_config.parallelism",
    "services.*.healthcheck.disable",
    "services.*.healthcheck.retries",
    "services.*.init",
    "services.*.ports.*.published",
    "services.*.ports.*.target",
    "services.*.privileged",
    "services.*.read_only",
    "services.*.secrets.*.mode",
    "services.*.stdin_open",
    "services.*.tty",
    "services.*.ulimits.*",
    "services.*.ulimits.*.hard",
    "services.*.ulimits.*.soft",
    "services.*.volumes.*.read_only",
    "services.*.volumes.*.tmpfs.size",
    "services.*.volumes.*.volume.nocopy",
    "volumes.*.external",
];

/// Removes the quotes.
pub(crate) fn complete(document: &mut Node) {
    for place in PLACES {
        at(document, place, &mut unquote);
    }
}

fn at(node: &mut Node, path: &str, act: &mut dyn FnMut(&mut Node)) {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    let mut go_on = |node: &mut Node| match rest {
        "" => act(node),
        rest => at(node, rest, act),
    };
    match (&mut node.value, key) {
        (Value::Map(map), "*") => map.values_mut().for_each(go_on),
        (Value::List(items), "*") => items.iter_mut().for_each(go_on),
        (Value::Map(map), key) => {
            if let Some(node) = map.get_mut(key) {
                go_on(node);
            }
        }
        (Value::Null | Value::Text { .. } | Value::List(_), _) => {}
    }
}

fn unquote(node: &mut Node) {
    let Value::Text { text, plain } = &mut node.value else {
        return;
    };
    let truth = match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some("true"),
        "false" | "no" | "n" | "off" => Some("false"),
        _ => None,
    };
    if let Some(truth) = truth {
        *text = truth.to_owned();
        *plain = true;
    } else if scalar::number(text).as_ref() == Some(text) {
        *plain = true;
    }
}
