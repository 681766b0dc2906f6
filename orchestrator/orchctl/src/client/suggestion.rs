//! Guesses which name was meant when the daemon does not know one.

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::{Client, Error};

/// ` (did you mean "web"?)` for a request about an object that does not exist, or nothing.
pub async fn hint(client: &Client, target: &str) -> String {
    let Some((list, typed)) = subject(target) else {
        return String::new();
    };
    let found = objects(client, list).await;
    // Without the list, the user only gets the daemon's message.
    let found = found.unwrap_or_default();
    let called: Vec<&Value> = found.iter().filter(|o| name(o) == Some(&typed)).collect();
    match called.as_slice() {
        [] => in_stacks(&typed, found.iter().filter_map(name))
            .unwrap_or_else(|| did_you_mean(&typed, found.iter().filter_map(name))),
        [_] => String::new(),
        several => format!(": use the id of one of them: {}", ids(several)),
    }
}

/// The objects of a list. That of volumes has them in a field.
pub async fn objects(client: &Client, list: &str) -> Result<Vec<Value>, Error> {
    let response: Value = client.get(list).json().await?;
    let objects = response.get("Volumes").unwrap_or(&response).as_array();
    Ok(objects.cloned().unwrap_or_default())
}

/// Ids of objects with the same name. Nodes are listed with their states, to distinguish them.
fn ids(objects: &[&Value]) -> String {
    let ids = objects.iter().map(|object| {
        let id = object["ID"].as_str().unwrap_or_default();
        match object["Status"]["State"].as_str() {
            Some(state) => format!("{id} ({state})"),
            None => id.to_owned(),
        }
    });
    ids.collect::<Vec<_>>().join(", ")
}

/// The nearest name in the form that errors add, or nothing.
pub fn did_you_mean<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> String {
    match nearest(typed, names) {
        Some(name) => format!(" (did you mean \"{name}\"?)"),
        None => String::new(),
    }
}

/// The same for a name from a Compose file, which lacks the prefix of its stack.
fn in_stacks<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Option<String> {
    let suffix = format!("_{typed}");
    let meant = Vec::from_iter(names.filter(|name| name.ends_with(&suffix)).take(5));
    (!meant.is_empty()).then(|| format!(" (did you mean \"{}\"?)", meant.join("\" or \"")))
}

/// The list that a request's object is looked up in, and what was typed for it.
fn subject(target: &str) -> Option<(&'static str, String)> {
    const LISTS: [&str; 6] = [
        "/services",
        "/nodes",
        "/networks",
        "/secrets",
        "/configs",
        "/orch/volumes",
    ];
    let path = target.split('?').next()?;
    LISTS.into_iter().find_map(|list| {
        let (_, rest) = path.split_once(&format!("{list}/"))?;
        let typed = rest.split('/').next()?;
        let typed = percent_decode_str(typed).decode_utf8_lossy();
        Some((list, typed.into_owned()))
    })
}

/// The name of any object that the API lists; a node's is its host's.
pub fn name(object: &Value) -> Option<&str> {
    let names = [
        &object["Description"]["Hostname"],
        &object["Spec"]["Name"],
        &object["Name"],
    ];
    names.into_iter().find_map(Value::as_str)
}

/// The nearest name, if `typed` may be a misspelling of it. An exact match is none: then something
/// else is missing.
fn nearest<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // A third of the letters may be wrong, and at least one.
    let tolerated = (typed.chars().count() / 3).max(1);
    names
        .map(|name| (strsim::damerau_levenshtein(name, typed), name))
        .min()
        .filter(|(distance, _)| (1..=tolerated).contains(distance))
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_name_suggests_the_objects_of_all_stacks() {
        let names = || ["blog_data", "metadata", "shop_data"].into_iter();
        let both = r#" (did you mean "blog_data" or "shop_data"?)"#;
        assert_eq!(in_stacks("data", names()).unwrap(), both);
        assert_eq!(in_stacks("ata", names()), None);
    }

    #[test]
    fn misspelled_name_gets_a_suggestion_and_an_unrelated_one_does_not() {
        let names = ["web", "redis", "redis2"];
        for (typed, meant) in [
            ("wbe", Some("web")),
            ("Redis", Some("redis")),
            ("reids2", Some("redis2")),
            ("nobody", None),
            ("redis", None),
            ("", None),
        ] {
            assert_eq!(nearest(typed, names.into_iter()), meant, "{typed}");
        }
    }

    #[test]
    fn message_about_hosts_with_the_same_name_lists_their_ids_and_states() {
        let node = |id, state| serde_json::json!({"ID": id, "Status": {"State": state}});
        let (old, new) = (node("a", "down"), node("b", "ready"));
        assert_eq!(ids(&[&old, &new]), "a (down), b (ready)");
    }

    #[test]
    fn kind_and_name_of_an_object_are_recognised_in_a_request_path() {
        let subject = |target| subject(target).map(|(list, typed)| format!("{list} {typed}"));
        let found = subject("/services/w%2Fb/update?version=3");
        assert_eq!(found.as_deref(), Some("/services w/b"));
        assert_eq!(subject("/tasks/abc"), None);
        assert_eq!(subject("/services?filters=/nodes/x"), None);
    }
}
