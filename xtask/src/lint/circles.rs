//! Finds circles of imports between the top modules of a crate, such as a → b → a. A module in a
//! circle can neither be read nor tested without all other modules of the circle.
//!
//! The imports are found in the text of the source files, as rustfmt leaves it. An import is a path
//! that begins with `crate::`, or with enough `super::` to lead to the top of the crate. Tests may
//! import anything.
//!
//! A directory whose `mod.rs` only lists modules is a group. Its members count as top modules,
//! unless they are groups too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

/// Folders in which crates are looked for. Each subfolder that contains `src` counts as a crate.
const CRATES: [&str; 4] = ["orchestrator", "ebpf", "xtask", "."];

/// The name of each module, with the names of the modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// One line of text for each circle of imports that is found in any crate, such as
/// `xtask/src: a → b → a`. Fails only if a file or folder cannot be read.
pub fn check(root: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for folder in CRATES {
        for entry in fs::read_dir(root.join(folder))? {
            let sources = entry?.path().join("src");
            if sources.is_dir() {
                let name = sources.strip_prefix(root).unwrap_or(&sources).display();
                let circles = circles(&imports(&sources)?);
                found.extend(circles.iter().map(|circle| format!("{name}: {circle}")));
            }
        }
    }
    found.sort();
    Ok(found)
}

/// The imports between the top modules of the crate whose source files are in the folder `sources`.
fn imports(sources: &Path) -> Result<Imports> {
    let mut files = Vec::new();
    collect(sources, &mut files)?;
    let groups = groups(sources)?;
    let mut imports = Imports::new();
    for file in files {
        let place = file.strip_prefix(sources)?.with_extension("");
        let mut place: Vec<&str> = place.iter().filter_map(|part| part.to_str()).collect();
        if place.last() == Some(&"mod") {
            place.pop();
        }
        let module = top_module(&place.join("::"), &groups);
        let paths = imported_paths(&fs::read_to_string(&file)?, &place);
        let imported = imports.entry(module.clone()).or_default();
        imported.extend(paths.iter().map(|path| top_module(path, &groups)));
        imported.remove(&module);
    }
    Ok(imports)
}

/// The paths of the modules below `sources` that only group others.
fn groups(sources: &Path) -> Result<BTreeSet<String>> {
    let only_lists = |line: &str| {
        line.is_empty() || line.starts_with("//") || line.split(' ').any(|word| word == "mod")
    };
    let mut groups = BTreeSet::new();
    for entry in fs::read_dir(sources)? {
        let entry = entry?;
        let text = fs::read_to_string(entry.path().join("mod.rs"));
        if text.is_ok_and(|text| text.lines().all(only_lists)) {
            let name = entry.file_name().to_string_lossy().into_owned();
            let inner = self::groups(&entry.path())?;
            groups.extend(inner.iter().map(|inner| format!("{name}::{inner}")));
            groups.insert(name);
        }
    }
    Ok(groups)
}

/// The top module that a path from the crate's root leads into.
fn top_module(path: &str, groups: &BTreeSet<String>) -> String {
    let mut names = path.split("::");
    let mut module = names.next().unwrap_or_default().to_owned();
    while groups.contains(&module)
        && let Some(member) = names.next()
    {
        module = format!("{module}::{member}");
    }
    module
}

/// Adds the Rust files below `folder` to `files`. Skips each file or folder that is called `tests`,
/// `lib` or `main`, which leaves out a crate's tests and its root.
fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_stem().and_then(|name| name.to_str());
        match name {
            Some("tests" | "lib" | "main") | None => {}
            Some(_) if path.is_dir() => collect(&path, files)?,
            Some(_) if path.extension().is_some_and(|kind| kind == "rs") => files.push(path),
            Some(_) => {}
        }
    }
    Ok(())
}

/// The paths that the source file of `module` imports, from the crate's root.
fn imported_paths(text: &str, module: &[&str]) -> BTreeSet<String> {
    let text = text.split("#[cfg(test)]\nmod tests {").next();
    let lines = text.unwrap_or_default().lines();
    let code = lines.filter(|line| !line.trim_start().starts_with("//"));
    let code: String = code.flat_map(|line| [line.trim(), " "]).collect();
    let mut code = code.replace(&"super::".repeat(module.len()), "crate::");
    for depth in 1..module.len() {
        let parent = format!("crate::{}::", module[..depth].join("::"));
        code = code.replace(&"super::".repeat(module.len() - depth), &parent);
    }
    code.split("crate::").skip(1).flat_map(paths).collect()
}

/// The paths of the use tree with which `text` begins: `a::{b, c}` has `a::b` and `a::c`.
fn paths(text: &str) -> Vec<String> {
    let text = text.trim_start();
    let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_:".contains(c));
    let prefix = &text[..text.len() - rest.len()];
    if !rest.starts_with('{') {
        return Vec::from_iter((!prefix.is_empty()).then(|| prefix.to_owned()));
    }
    let (mut found, mut depth) = (Vec::new(), 0);
    for (at, character) in rest.char_indices() {
        depth += i32::from(character == '{') - i32::from(character == '}');
        match (depth, character) {
            (0, _) => break,
            (1, '{' | ',') => found.extend(paths(&rest[at + 1..])),
            _ => {}
        }
    }
    found.iter().map(|path| format!("{prefix}{path}")).collect()
}

/// The circles of imports, each as a text such as `a → b → a`. Each module that is in any circle
/// appears at least once, but not every circle is listed.
fn circles(imports: &Imports) -> Vec<String> {
    let mut named = BTreeSet::new();
    let mut found = Vec::new();
    for module in imports.keys() {
        if named.contains(module) {
            continue;
        }
        if let Some(circle) = way(imports, module, module) {
            found.push(circle.join(" → "));
            named.extend(circle);
        }
    }
    found
}

/// The modules on the shortest chain of imports from `from` to `to`, including both; `None` if
/// there is no chain. If both are the same module, the chain is a circle.
fn way(imports: &Imports, from: &str, to: &str) -> Option<Vec<String>> {
    let mut ways = vec![vec![from.to_owned()]];
    let mut seen = BTreeSet::new();
    while !ways.is_empty() {
        let mut longer = Vec::new();
        for way in ways {
            let next = way.last().and_then(|last| imports.get(last));
            for module in next.into_iter().flatten() {
                let mut way = way.clone();
                way.push(module.clone());
                if module == to {
                    return Some(way);
                }
                if seen.insert(module.clone()) {
                    longer.push(way);
                }
            }
        }
        ways = longer;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_of_top_modules_by_crate_or_super_are_found_except_in_tests_and_comments() {
        let text = "use crate::one;\nuse crate::{\n    two::{A, B},\n    three,\n};\n\
                    use super::super::four::C;\nuse super::near;\n// crate::comment\n\
                    fn f() { crate::five::g() }\n#[cfg(test)]\nmod tests {\n    use crate::six;\n}";
        let found = imported_paths(text, &["top", "file"]);
        let found: Vec<&str> = found.iter().map(String::as_str).collect();
        let expected = "five::g four::C one three top::near two::A two::B";
        assert_eq!(found.join(" "), expected);
    }

    #[test]
    fn members_of_a_group_count_as_top_modules() {
        let groups = ["group".to_owned()].into();
        assert_eq!(top_module("group::one::Item", &groups), "group::one");
        assert_eq!(top_module("other::one::Item", &groups), "other");
    }

    #[test]
    fn circle_of_imports_is_reported_once_without_modules_that_only_lead_to_it() {
        let imports = [("a", "b"), ("b", "c"), ("c", "a"), ("d", "a")];
        let imports = imports.map(|(from, to)| (from.to_owned(), [to.to_owned()].into()));
        assert_eq!(circles(&imports.into()), ["a → b → c → a"]);
        assert_eq!(circles(&Imports::new()), [""; 0]);
    }
}
