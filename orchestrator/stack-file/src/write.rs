//! Writes a tree as YAML.

use std::borrow::Cow;

use saphyr::{Mapping, Scalar, ScalarStyle, Yaml, YamlEmitter};

use super::scalar;
use super::tree::{Node, Value};

/// The tree as a file with the same meaning. If variables were filled in, every "$" is an ordinary
/// character and is written as "$$".
pub(crate) fn to_yaml(node: &Node, interpolated: bool) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    let written = YamlEmitter::new(&mut text).dump(&yaml(node, interpolated));
    debug_assert!(written.is_ok());
    let text = text.strip_prefix("---\n").unwrap_or(&text);
    format!("{}\n", text.trim_ascii_end())
}

fn yaml(node: &Node, interpolated: bool) -> Yaml<'_> {
    match &node.value {
        Value::Null => Yaml::Value(Scalar::Null),
        Value::Text { text, plain } => {
            let written = match interpolated && text.contains('$') {
                true => Cow::Owned(text.replace('$', "$$")),
                false => Cow::Borrowed(text.as_str()),
            };
            // The emitter quotes texts that look like another type. It does not know all forms of
            // numbers, and would also quote the numbers that must not have quotes.
            let style = match scalar::number(text) {
                Some(number) if *plain && number == *text => ScalarStyle::Plain,
                Some(_) => ScalarStyle::DoubleQuoted,
                None if *plain && matches!(text.as_str(), "true" | "false") => ScalarStyle::Plain,
                None => return Yaml::Value(Scalar::String(written)),
            };
            Yaml::Representation(written, style, None)
        }
        Value::List(items) => {
            let items = items.iter().map(|item| yaml(item, interpolated));
            Yaml::Sequence(items.collect())
        }
        Value::Map(map) => {
            let entries = map.iter().map(|(key, node)| {
                let value = match names(key, node) {
                    Some(names) => Yaml::Sequence(names),
                    None => yaml(node, interpolated),
                };
                (Yaml::Value(Scalar::String(key.into())), value)
            });
            Yaml::Mapping(entries.collect::<Mapping<'_>>())
        }
    }
}

/// Docker's client reads `depends_on` as a list of names, so it is written as one if that loses
/// nothing.
fn names<'a>(key: &str, node: &'a Node) -> Option<Vec<Yaml<'a>>> {
    let needed = node.as_map().filter(|_| key == "depends_on")?.iter();
    let names = needed.map(|(name, node)| {
        let condition = node.get("condition")?.as_text()?;
        let is_all = condition == "service_started" && node.as_map()?.len() == 1;
        is_all.then(|| Yaml::Value(Scalar::String(name.into())))
    });
    names.collect()
}
