//! Compose files and their variables, as the command line names them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use orch_stack_file::{Document, EnvFiles, MAX_BYTES, Options, Source};

use crate::args::ComposeFiles;
use crate::output;

/// The values of `${NAME}`. The environment takes precedence over files.
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Reads the files with variables: those that are named, or else `.env` beside the first one.
    pub fn read(files: &ComposeFiles) -> Result<Self> {
        let beside = folder(files)?.join(".env");
        let mut paths = files.env_file.clone();
        // A folder of that name is something else, such as a Python environment.
        if paths.is_empty() && beside.exists() && !beside.is_dir() {
            paths.push(beside);
        }
        let mut files = EnvFiles::default();
        for path in paths {
            let name = &path.display().to_string();
            let bytes = File::open(&path).and_then(read);
            let bytes = &bytes.with_context(|| format!("cannot read {name}"))?;
            files.read(Source { name, bytes }, &|name| std::env::var(name).ok())?;
        }
        for warning in &files.warnings {
            output::diagnostic(&warning.to_string());
        }
        Ok(Self(files.values))
    }

    pub fn get(&self, name: &str) -> Option<String> {
        let typed = std::env::var(name).ok();
        typed.or_else(|| self.0.get(name).cloned())
    }

    /// The profiles whose services are deployed besides those without a profile.
    pub fn profiles(&self, files: &ComposeFiles) -> Vec<String> {
        if !files.profile.is_empty() {
            return files.profile.clone();
        }
        let names = self.get("COMPOSE_PROFILES").unwrap_or_default();
        let names = names
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty());
        names.map(str::to_owned).collect()
    }
}

/// The folder of the first file, where relative paths begin.
fn folder(files: &ComposeFiles) -> Result<PathBuf> {
    let first = files.compose_file.first().and_then(|path| path.parent());
    let folder = first.unwrap_or(Path::new(""));
    Ok(std::path::absolute(Path::new(".").join(folder))?)
}

/// Loads all files and merges them.
pub fn load(files: &ComposeFiles, variables: &Variables, interpolate: bool) -> Result<Document> {
    let mut contents = Vec::new();
    for path in &files.compose_file {
        let name = path.display().to_string();
        let bytes = match name.as_str() {
            "-" => read(io::stdin()),
            _ => File::open(path).and_then(read),
        };
        let bytes = bytes.with_context(|| format!("cannot read {name}"))?;
        contents.push((bytes, name));
    }
    let sources = contents.iter().map(|(bytes, name)| Source { name, bytes });
    let sources: Vec<Source<'_>> = sources.collect();
    let options = Options {
        folder: &folder(files)?,
        variables: &|name| variables.get(name),
        interpolate,
    };
    let document = orch_stack_file::load(&sources, options)?;
    let files = sources
        .iter()
        .filter_map(|source| orch_stack_file::parse(*source).ok());
    let mut ignored = Vec::new();
    for file in files {
        ignored.extend(crate::stack::ignored_extensions(&file)?);
    }
    for warning in document.warnings.iter().chain(&ignored) {
        output::diagnostic(&warning.to_string());
    }
    for (name, place) in &document.unset {
        output::diagnostic(&format!(
            "{place}: the variable {name} is not set: using an empty string"
        ));
    }
    Ok(document)
}

/// Reads at most one byte more than a file may have, which shows that it is too large.
fn read(file: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_read_from_an_env_file_beside_the_first_compose_file() {
        let folder = tempfile::tempdir().unwrap();
        let files = ComposeFiles {
            compose_file: vec![folder.path().join("compose.yml")],
            env_file: Vec::new(),
            profile: Vec::new(),
        };
        let beside = folder.path().join(".env");
        let read = || Variables::read(&files).unwrap().get("ORCH_TEST_TAG");
        assert_eq!(read(), None);
        std::fs::create_dir(&beside).unwrap();
        assert_eq!(read(), None);
        std::fs::remove_dir(&beside).unwrap();
        std::fs::write(&beside, "ORCH_TEST_TAG=7\n").unwrap();
        assert_eq!(read().as_deref(), Some("7"));
    }
}
