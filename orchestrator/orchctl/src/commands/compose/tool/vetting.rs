//! Refuses the few inputs on which Docker Compose would use up the machine's time or memory.
//!
//! Every other mistake is left to Compose, which knows its own files best.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use orch_stack_file::{Diagnostic, EnvFiles, Node, Source};

use super::{DEFAULT_FILES, Tool, first_file, named_files};
use crate::client::environment;
use crate::input::read_small_file;

/// Compose prints each port of a range, and more than this cannot be read back.
const MAX_RANGE: u32 = 32_768;
/// The size of an env file that Compose is not asked to read.
const MAX_ENV_BYTES: u64 = 64 << 20;

/// The files that were looked at.
#[derive(Default)]
struct Vetting {
    seen: BTreeSet<PathBuf>,
    /// By service: the refusal of its ports, unless a later file may replace them.
    wide_ranges: BTreeMap<String, Option<Diagnostic>>,
}

impl Tool {
    /// Looks at the files that can be found without the project's variables.
    pub(super) fn vet(&self) -> Result<()> {
        let mut files = named_files(&self.flags);
        if files.is_empty()
            && let Some(first) = first_file(&self.flags)
        {
            let overrides = DEFAULT_FILES.map(|name| name.replace(".y", ".override.y"));
            files.push(first.clone());
            files.extend(overrides.map(|name| first.with_file_name(name)));
        }
        let directory = self.base_directory(&files)?;
        let default = self
            .flags
            .env_file
            .is_empty()
            .then(|| directory.join(".env"));
        let mut env_files = self.flags.env_file.iter().chain(&default);
        env_files.try_for_each(|file| vet_variables(file))?;
        let mut vetting = Vetting::default();
        for file in &files {
            vetting.visit(file, &directory)?;
        }
        match vetting.wide_ranges.into_values().flatten().next() {
            Some(refusal) => bail!(refusal),
            None => Ok(()),
        }
    }
}

impl Vetting {
    /// The relative paths of the file begin at `directory`.
    fn visit(&mut self, file: &Path, directory: &Path) -> Result<()> {
        if !file.is_file() || !self.seen.insert(file.canonicalize()?) {
            return Ok(());
        }
        let Ok(bytes) = &read_small_file(file) else {
            return Ok(());
        };
        let name = &file.display().to_string();
        let Some(root) = only_if_explosive(orch_stack_file::parse(Source { name, bytes }))? else {
            return Ok(());
        };
        let mut others = Vec::new();
        for entry in root.get("include").into_iter().flat_map(Node::items) {
            others.extend(paths(entry.get("path").unwrap_or(entry), directory));
        }
        let services = root.get("services").and_then(Node::as_map);
        for (key, service) in services.into_iter().flatten() {
            let extended = service.get("extends").and_then(|it| it.get("file"));
            others.extend(extended.into_iter().flat_map(|it| paths(it, directory)));
            let env_files = service.get("env_file").into_iter();
            for path in env_files.flat_map(|it| paths(it, directory)) {
                if self.seen.insert(path.clone()) {
                    vet_variables(&path)?;
                }
            }
            if let Some(ports) = service.get("ports") {
                let is_sure =
                    service.get("profiles").is_none() && !self.wide_ranges.contains_key(key);
                let refusal = wide_range(key, ports).filter(|_| is_sure);
                self.wide_ranges.insert(key.clone(), refusal);
            }
        }
        for other in others {
            // A file may lend only some of its services.
            let own = self.wide_ranges.clone();
            self.visit(&other, other.parent().unwrap_or(directory))?;
            self.wide_ranges = own;
        }
        Ok(())
    }
}

/// One path, or a list of paths or of maps with the key `path`.
fn paths(node: &Node, directory: &Path) -> Vec<PathBuf> {
    let nodes = node.items().iter().chain([node]);
    let texts = nodes.filter_map(|node| node.get("path").unwrap_or(node).as_text());
    texts.map(|path| directory.join(path)).collect()
}

/// `None` for any other mistake.
fn only_if_explosive<T>(result: Result<T, Diagnostic>) -> Result<Option<T>> {
    match result {
        Err(fault) if fault.is_explosive => Err(fault.into()),
        result => Ok(result.ok()),
    }
}

fn vet_variables(file: &Path) -> Result<()> {
    // A pipe can be read only once.
    let Some(metadata) = file.metadata().ok().filter(|it| it.is_file()) else {
        return Ok(());
    };
    let name = &file.display().to_string();
    ensure!(
        metadata.len() <= MAX_ENV_BYTES,
        "{name}: the file with variables is larger than {} MiB",
        MAX_ENV_BYTES >> 20
    );
    if let Ok(bytes) = &read_small_file(file) {
        only_if_explosive(EnvFiles::default().read(Source { name, bytes }, &environment))?;
    }
    Ok(())
}

fn wide_range(service: &str, ports: &Node) -> Option<Diagnostic> {
    ports.items().iter().find_map(|port| {
        let targets = port.as_text()?.rsplit(':').next()?.split('/').next()?;
        let (first, last) = targets.split_once('-')?;
        let count = last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)?;
        (count >= MAX_RANGE).then(|| {
            port.fault(format!(
                "services.{service}.ports: the range {targets} has too many ports to publish: \
                 remove it, and use network_mode: host"
            ))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::ProjectFlags;

    fn refusal(files: &[(&str, &str)]) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in files {
            std::fs::write(directory.path().join(name), content).unwrap();
        }
        let flags = ProjectFlags {
            project_directory: Some(directory.path().to_owned()),
            ..ProjectFlags::default()
        };
        Tool::find(&flags).err().map(|error| error.to_string())
    }

    #[test]
    fn only_explosive_files_are_refused_before_compose_reads_them() {
        const FILE: &str = "compose.yaml";
        const WIDE: &str = "services: {a: {ports: ['1-65535:1-65535']}}";
        let line = |n: usize| format!("x-{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9));
        let aliases = "x-0: &a0 x\n".to_owned() + &String::from_iter((1..12).map(line));
        let doubling = "A=x\n".to_owned() + &"A=$A$A\n".repeat(40);
        for (files, words) in [
            ([(FILE, "include: [b.yml]"), ("b.yml", &aliases)], "aliases"),
            ([(FILE, "services: {}"), (".env", &doubling)], "expand to"),
            ([(FILE, WIDE), (".env", "")], "services.a.ports"),
        ] {
            let refusal = refusal(&files).unwrap();
            assert!(refusal.contains(words), "{refusal}");
        }
        let replaced = (
            "compose.override.yaml",
            "services: {a: {ports: !override []}}",
        );
        assert_eq!(refusal(&[(FILE, WIDE), replaced]), None);
        assert_eq!(refusal(&[(FILE, "a: ["), (".env", "A=${")]), None);
    }
}
