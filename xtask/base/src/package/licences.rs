//! Collects the licences of the libraries that the programs contain. Most licences require that
//! their text is included.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::arch::Arch;
use crate::workspace;

/// A file is a licence if its name, in capitals, begins with one of these words.
const FILES: [&str; 4] = ["LICEN", "COPYING", "COPYRIGHT", "NOTICE"];

/// The first lines of [`text`], which say where the libraries' sources are. The Mozilla Public
/// License requires such a notice (section 3.2).
const SOURCES: &str = "The source code of each library is at https://crates.io/crates/NAME/VERSION.\n\
    The text of MPL-2.0 is in /usr/share/common-licenses and at https://mozilla.org/MPL/2.0/.\n\n";

/// The texts of all licences. Each text appears once, below the names of the libraries that have
/// it.
pub fn text(arch: Arch) -> Result<String> {
    let metadata = workspace::cargo().words("metadata --format-version 1 --locked");
    let metadata = metadata.args(["--filter-platform", &arch.triple()]).ok()?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let used = used(&metadata);
    let mut libraries: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in items(&metadata["packages"]) {
        // Skips the workspace's own packages, which have no source in cargo's list, and the
        // packages that the installed programs do not use.
        if package["source"].is_null() || !used.contains(word(&package["id"])) {
            continue;
        }
        let name = format!(
            "{} {} ({})",
            word(&package["name"]),
            word(&package["version"]),
            package["license"].as_str().unwrap_or("see below")
        );
        let manifest = Path::new(word(&package["manifest_path"]));
        let folder = manifest.parent().context("a manifest is in a folder")?;
        for text in licences(folder)? {
            libraries.entry(text).or_default().push(name.clone());
        }
    }
    let parts = libraries.iter().map(|(text, names)| {
        let line = "-".repeat(72);
        format!(
            "{line}\n{}\n{line}\n\n{}\n\n",
            names.join("\n"),
            text.trim()
        )
    });
    Ok(SOURCES.to_owned() + &parts.collect::<String>())
}

/// The ids of the Rust packages orchd, orchctl and orchd-standin, and of all packages on which they
/// depend, directly or not. Dependencies for tests and build scripts are left out.
fn used(metadata: &Value) -> BTreeSet<&str> {
    let nodes = items(&metadata["resolve"]["nodes"]).map(|node| (word(&node["id"]), node));
    let nodes: BTreeMap<&str, &Value> = nodes.collect();
    let programs = items(&metadata["packages"]).filter(|package| {
        matches!(
            word(&package["name"]),
            "orchd" | "orchctl" | "orchd-standin"
        )
    });
    let mut found = BTreeSet::new();
    let mut next: Vec<&str> = programs.map(|package| word(&package["id"])).collect();
    while let Some(id) = next.pop() {
        if !found.insert(id) {
            continue;
        }
        let needs = nodes.get(id).map(|node| items(&node["deps"]));
        // Follows only normal dependencies, whose kind is null in cargo's list. The other kinds are
        // for tests and for build scripts.
        let linked = needs
            .into_iter()
            .flatten()
            .filter(|need| items(&need["dep_kinds"]).any(|kind| kind["kind"].is_null()));
        next.extend(linked.map(|need| word(&need["pkg"])));
    }
    found
}

/// The texts of the licence files in a library's folder. If there are none, a note that says so.
fn licences(folder: &Path) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_file() && FILES.iter().any(|begin| name.starts_with(begin)) {
            texts.push(fs::read_to_string(entry.path())?);
        }
    }
    if texts.is_empty() {
        texts.push("These come without a text.".to_owned());
    }
    Ok(texts)
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn word(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
