//! Makes paths absolute, so that the result means the same in any folder.

use std::path::{Component, Path, PathBuf};

use super::Variables;
use super::tree::{Map, Node, Value};

/// Makes all paths of files on the client absolute. Relative ones start from `folder`.
pub(crate) fn complete(document: &mut Node, folder: &Path, variables: Variables<'_>) {
    for section in ["secrets", "configs"] {
        for entry in entries(document, section) {
            if let Some(file) = entry.get_mut("file") {
                complete_one(file, folder);
            }
        }
    }
    for service in entries(document, "services") {
        for file in items(service, "env_file") {
            match file.get_mut("path") {
                Some(path) => complete_one(path, folder),
                None => complete_one(file, folder),
            }
        }
        for option in items(service, "security_opt") {
            if let Value::Text { text, .. } = &mut option.value
                && let Some(("seccomp", profile)) = text.split_once([':', '='])
                && !["builtin", "unconfined"].contains(&profile)
            {
                *text = format!("seccomp:{}", completed(profile, folder));
            }
        }
        for mount in items(service, "volumes") {
            if mount.get("type").and_then(Node::as_text) != Some("bind") {
                continue;
            }
            let Some(source) = mount.get_mut("source") else {
                continue;
            };
            if let Value::Text { text, .. } = &mut source.value
                && text.starts_with('~')
                && let Some(home) = variables("HOME")
            {
                text.replace_range(..1, &home);
            }
            complete_one(source, folder);
        }
    }
}

fn entries<'a>(document: &'a mut Node, section: &str) -> impl Iterator<Item = &'a mut Node> {
    let section = document.get_mut(section).and_then(Node::as_map_mut);
    section.into_iter().flat_map(Map::values_mut)
}

fn items<'a>(service: &'a mut Node, key: &str) -> &'a mut [Node] {
    service.get_mut(key).map_or(&mut [], Node::items_mut)
}

fn complete_one(node: &mut Node, folder: &Path) {
    if let Value::Text { text, .. } = &mut node.value {
        *text = completed(text, folder);
    }
}

/// An absolute path stays as it is written; so does one that begins with a variable.
fn completed(path: &str, folder: &Path) -> String {
    match path.starts_with(['/', '$']) {
        true => path.to_owned(),
        false => tidy(&folder.join(path)).display().to_string(),
    }
}

/// The same path without `.` and `..`.
fn tidy(path: &Path) -> PathBuf {
    let mut tidy = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => {
                tidy.pop();
            }
            Component::Normal(_) | Component::RootDir | Component::Prefix(_) => tidy.push(part),
        }
    }
    tidy
}
