//! Merges several files as `docker stack` does: later ones override earlier ones.

use std::collections::BTreeMap;

use super::tree::{Map, Merging, Node, Value};

/// Merges the file `over` into `base`, the files before it.
pub(crate) fn files(base: Node, over: Node) -> Node {
    let names = |file: &Node| -> Vec<String> {
        let services = file.get("services").and_then(Node::as_map);
        services.into_iter().flat_map(Map::keys).cloned().collect()
    };
    let mut in_both = names(&base);
    let changed = names(&over);
    in_both.retain(|name| changed.contains(name));
    let place = over.place.clone();
    let mut merged = merge("", Some(base), over).unwrap_or_else(|| Node::null(place));
    // Docker's client sorts the volumes when it merges, and another order would change the service.
    for name in in_both {
        let service = merged
            .get_mut("services")
            .and_then(|all| all.get_mut(&name));
        if let Some(volumes) = service.and_then(|service| service.get_mut("volumes")) {
            let target = |node: &Node| {
                node.get("target")
                    .and_then(Node::as_text)
                    .map(str::to_owned)
            };
            volumes.items_mut().sort_by_key(target);
        }
    }
    merged
}

/// Merges two values of the field `key`. Maps and most lists are combined; otherwise `over`
/// replaces `base`. Returns nothing if the field must be removed.
fn merge(key: &str, base: Option<Node>, over: Node) -> Option<Node> {
    let base = match over.merging {
        Merging::Grow => base.map(|base| base.value),
        Merging::Replace => None,
        Merging::Remove => return None,
    };
    let value = match (base, over.value) {
        (Some(base), Value::Null) => base,
        (Some(Value::Map(base)), Value::Map(over)) if key == "logging" && differ(&base, &over) => {
            Value::Map(over)
        }
        (Some(Value::Map(base)), Value::Map(over)) => Value::Map(maps(base, over)),
        // There is nothing to merge with, but `!reset` still removes entries.
        (_, Value::Map(over)) => Value::Map(maps(Map::new(), over)),
        (Some(Value::List(base)), Value::List(over)) if !is_one(key) => {
            Value::List(lists(key, base, over))
        }
        (_, over) => over,
    };
    Some(Node::new(over.place, value))
}

fn maps(mut base: Map, over: Map) -> Map {
    for (key, node) in over {
        let before = base.remove(&key);
        if let Some(node) = merge(&key, before, node) {
            base.insert(key, node);
        }
    }
    base
}

fn lists(key: &str, mut base: Vec<Node>, over: Vec<Node>) -> Vec<Node> {
    let known = base.iter().enumerate();
    let mut known: BTreeMap<String, usize> = known
        .filter_map(|(index, node)| Some((identity(key, node)?, index)))
        .collect();
    for node in over {
        let identity = identity(key, &node);
        match identity.as_ref().and_then(|identity| known.get(identity)) {
            Some(index) => base[*index] = node,
            None => {
                known.extend(identity.map(|identity| (identity, base.len())));
                base.push(node);
            }
        }
    }
    base
}

/// Whether both name a log driver, and not the same one: options of one do not fit another.
fn differ(base: &Map, over: &Map) -> bool {
    let driver = |map: &Map| map.get("driver").and_then(Node::as_text).map(str::to_owned);
    driver(over).is_some() && driver(base).is_some() && driver(base) != driver(over)
}

/// Whether a list is replaced as a whole: a command, or the names on a network.
fn is_one(key: &str) -> bool {
    matches!(key, "command" | "entrypoint" | "test" | "aliases")
}

/// Identifies a list entry: a later one with the same identity replaces it.
fn identity(key: &str, node: &Node) -> Option<String> {
    let field = |name: &str| node.get(name).and_then(Node::as_text);
    match key {
        "volumes" => field("target").map(str::to_owned),
        "secrets" | "configs" => field("source").map(str::to_owned),
        "ports" => Some(match node.as_text() {
            Some(text) => port_identity(text),
            None => {
                let protocol = field("protocol").unwrap_or("tcp");
                let outside = field("published");
                let inside = field("target").unwrap_or_default();
                named_port(outside, inside, protocol)
            }
        }),
        _ => node.as_text().map(str::to_owned),
    }
}

/// The identity of a port in the form `[IP:][PUBLISHED:]TARGET[/PROTOCOL]`.
fn port_identity(text: &str) -> String {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    match ports.rsplit_once(':') {
        Some((outside, inside)) => {
            let outside = outside.rsplit(':').next();
            named_port(outside.filter(|port| !port.is_empty()), inside, protocol)
        }
        None => named_port(None, ports, protocol),
    }
}

/// A port is identified by its published number, or by its target if it has none.
fn named_port(outside: Option<&str>, inside: &str, protocol: &str) -> String {
    match outside {
        Some(outside) => format!("{outside}/{protocol}"),
        None => format!(":{inside}/{protocol}"),
    }
}
