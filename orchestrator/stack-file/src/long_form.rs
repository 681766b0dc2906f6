//! Converts short forms to long ones, so that files can be merged and there is one form to read.

use super::tree::{Diagnostic, Map, Node, Place, Value};

/// Sections of a file, all of which have entries by name.
pub(crate) const SECTIONS: [&str; 5] = ["services", "networks", "volumes", "secrets", "configs"];
/// Fields that can be `[KEY=VALUE]` instead of `KEY: VALUE`.
const PAIRS: [&str; 4] = ["environment", "labels", "sysctls", "annotations"];
/// Fields that can be one text instead of a list with one item.
const LISTS: [&str; 5] = ["dns", "dns_search", "dns_opt", "tmpfs", "env_file"];

/// Converts a list entry in its short form.
type Short = fn(&Place, &str, &mut Vec<Diagnostic>) -> Result<Node, String>;

/// Lists whose entries have a short form.
const ENTRIES: [(&str, Short); 3] = [
    ("secrets", source),
    ("configs", source),
    ("volumes", volume),
];

/// Converts everything that has a short form.
pub(crate) fn write_out(
    document: &mut Node,
    warnings: &mut Vec<Diagnostic>,
) -> Result<(), Diagnostic> {
    for section in SECTIONS {
        let entries = document.get_mut(section).and_then(Node::as_map_mut);
        for entry in entries.into_iter().flat_map(Map::values_mut) {
            pairs(entry)?;
            if section == "services" {
                service(entry, warnings)?;
            }
        }
    }
    Ok(())
}

fn pairs(entry: &mut Node) -> Result<(), Diagnostic> {
    for key in PAIRS {
        if let Some(node) = entry.get_mut(key) {
            to_pairs(node)?;
        }
    }
    Ok(())
}

fn service(service: &mut Node, warnings: &mut Vec<Diagnostic>) -> Result<(), Diagnostic> {
    if let Some(deploy) = service.get_mut("deploy") {
        pairs(deploy)?;
    }
    for key in LISTS {
        if let Some(node) = service.get_mut(key)
            && node.as_text().is_some()
        {
            let item = Node::new(node.place.clone(), node.value.clone());
            node.value = Value::List(vec![item]);
        }
    }
    if let Some(node) = service.get_mut("extra_hosts") {
        to_hosts(node)?;
    }
    if let Some(node) = service.get_mut("depends_on") {
        let started = |at: &Node| {
            let condition = Node::text(&at.place, "service_started");
            Node::map(&at.place, [("condition", condition)])
        };
        to_names(node, started)?;
    }
    if let Some(node) = service.get_mut("networks") {
        to_names(node, |at| Node::null(at.place.clone()))?;
    }
    for (key, write_out) in ENTRIES {
        let items = service.get_mut(key).map(Node::items_mut);
        for item in items.into_iter().flatten() {
            if let Some(text) = item.as_text() {
                *item =
                    write_out(&item.place, text, warnings).map_err(|words| item.fault(words))?;
            }
        }
    }
    Ok(())
}

/// Converts `[KEY=VALUE]` to `KEY: VALUE`. All values become texts in quotes, because other
/// programs read them.
fn to_pairs(node: &mut Node) -> Result<(), Diagnostic> {
    if let Value::List(items) = &node.value {
        let mut map = Map::new();
        for item in items {
            let text = item.as_text();
            let text = text.ok_or_else(|| item.fault("expected a string: KEY=VALUE"))?;
            let (key, value) = match text.split_once('=') {
                Some((key, value)) => (key, Node::text(&item.place, value)),
                None => (text, Node::null(item.place.clone())),
            };
            item.check_key(key)?;
            map.insert(key.to_owned(), value);
        }
        node.value = Value::Map(map);
    }
    let values = node.as_map_mut().into_iter().flat_map(Map::values_mut);
    for value in values {
        if let Value::Text { plain, .. } = &mut value.value {
            *plain = false;
        }
    }
    Ok(())
}

/// Converts `[NAME]` to `NAME: ...`.
fn to_names(node: &mut Node, value: impl Fn(&Node) -> Node) -> Result<(), Diagnostic> {
    let Value::List(items) = &node.value else {
        return Ok(());
    };
    let mut map = Map::new();
    for item in items {
        let name = item.as_text();
        let name = name.ok_or_else(|| item.fault("expected a name"))?;
        item.check_key(name)?;
        map.insert(name.to_owned(), value(item));
    }
    node.value = Value::Map(map);
    Ok(())
}

/// Converts `NAME: ADDRESS` and `NAME: [ADDRESS]` to `[NAME:ADDRESS]`: a name may have several.
fn to_hosts(node: &mut Node) -> Result<(), Diagnostic> {
    let Some(map) = node.as_map() else {
        return Ok(());
    };
    let mut hosts = Vec::new();
    for (name, value) in map {
        let addresses = match &value.value {
            Value::List(items) => items.as_slice(),
            Value::Null | Value::Text { .. } | Value::Map(_) => std::slice::from_ref(value),
        };
        for address in addresses {
            let text = address.as_text();
            let text = text.ok_or_else(|| address.fault("expected an address"))?;
            hosts.push(Node::text(&address.place, format!("{name}:{text}")));
        }
    }
    node.value = Value::List(hosts);
    Ok(())
}

/// A secret or config that is only a name.
fn source(place: &Place, name: &str, _: &mut Vec<Diagnostic>) -> Result<Node, String> {
    Ok(Node::map(place, [("source", Node::text(place, name))]))
}

/// `[SOURCE:]TARGET[:OPTIONS]`
fn volume(place: &Place, text: &str, warnings: &mut Vec<Diagnostic>) -> Result<Node, String> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [target] => (None, *target, ""),
        [source, target] => (Some(*source), *target, ""),
        [source, target, options] => (Some(*source), *target, *options),
        _ => return Err(format!("\"{text}\" is not [SOURCE:]TARGET[:OPTIONS]")),
    };
    if target.is_empty() || source == Some("") {
        return Err(format!("\"{text}\" is not [SOURCE:]TARGET[:OPTIONS]"));
    }
    let kind = match source.is_some_and(|source| source.starts_with(['/', '.', '~'])) {
        true => "bind",
        false => "volume",
    };
    let text = |text: &str| Node::text(place, text);
    let mut mount = Map::from([
        ("type".to_owned(), text(kind)),
        ("target".to_owned(), text(target)),
    ]);
    mount.extend(source.map(|source| ("source".to_owned(), text(source))));
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let (key, value) = match option {
            "ro" => ("read_only", text("true")),
            "nocopy" => ("volume", Node::map(place, [("nocopy", text("true"))])),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                ("bind", Node::map(place, [("propagation", text(option))]))
            }
            "rw" => {
                mount.remove("read_only");
                continue;
            }
            "z" | "Z" if kind == "bind" => {
                let words =
                    format!("volume option \"{option}\" is ignored: SELinux is not supported");
                warnings.push(text(option).fault(words));
                continue;
            }
            // The engine labels volumes anyway. The other options are Docker Desktop's.
            "z" | "Z" | "cached" | "delegated" | "consistent" => continue,
            _ => {
                let words =
                    format!("unknown volume option \"{option}\" is ignored: use ro, rw or nocopy");
                warnings.push(text(option).fault(words));
                continue;
            }
        };
        mount.insert(key.to_owned(), value);
    }
    Ok(Node::new(place.clone(), Value::Map(mount)))
}
