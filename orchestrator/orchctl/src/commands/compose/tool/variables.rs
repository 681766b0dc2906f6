//! Asks Docker Compose for the project's variables, so that orchctl never reads a `.env` itself.
//!
//! No command of Compose prints them in all versions. So it loads a small project in place of the
//! real one, whose only service has the wanted names in its `environment`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{self, Path, PathBuf};

use anyhow::{Context as _, Result};
use orch_stack_file::{Node, Source};
use serde::Serialize;
use serde_json::json;

use super::{Tool, UNREADABLE, first_file};
use crate::commands::compose::deploy::env_files::Environments;
use crate::project::Project;

/// Limit of nested includes. Compose has refused cycles already.
pub(super) const MAX_DEPTH: usize = 8;
const SERVICE: &str = "variables";

/// The values of the variables that are set, by their names.
type Values = BTreeMap<String, String>;

/// What gives an entry of `include` variables of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Include {
    project_directory: PathBuf,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    env_file: Vec<PathBuf>,
}

/// A file of the project, with the includes that lead to it, the outermost first.
pub(super) struct Loaded {
    pub path: PathBuf,
    pub root: Node,
    pub includes: Vec<Include>,
}

/// A question to Docker Compose.
struct Query<'a> {
    project: &'a str,
    names: &'a [&'a str],
    /// The directory with the `.env`.
    directory: &'a Path,
    includes: &'a [Include],
    /// Whether `COMPOSE_FILE` names the file. Unlike `--file`, that lets Compose read the `.env`
    /// of its working directory too.
    is_named_by_variable: bool,
}

impl Tool {
    /// Those of the variables with these names that are set for a project.
    pub fn variables(&self, project: &str, names: &[&str]) -> Result<Values> {
        self.variables_in(project, names, &self.files()?, &[])
    }

    /// Whether a variable such as `COMPOSE_REMOVE_ORPHANS` is true.
    pub fn is_enabled(&self, project: &str, name: &str) -> Result<bool> {
        let value = self.variables(project, &[name])?.remove(name);
        let value = value.unwrap_or_default().trim().to_lowercase();
        Ok(["1", "t", "true", "y"].contains(&value.as_str()))
    }

    /// Gives each entry of `--env` that is only a name its value, or drops it if it has none.
    pub fn assign(&self, project: &str, entries: &mut Vec<String>) -> Result<()> {
        let names = entries.iter().filter(|entry| !entry.contains('='));
        let names = Vec::from_iter(names.map(String::as_str));
        if names.is_empty() {
            return Ok(());
        }
        let values = self.variables(project, &names)?;
        for entry in entries.iter_mut() {
            if let Some(value) = values.get(entry) {
                *entry = format!("{entry}={value}");
            }
        }
        entries.retain(|entry| entry.contains('='));
        Ok(())
    }

    /// Gives the secrets and configs with the key `environment` their content. One of an included
    /// file gets it from the variables of that.
    pub fn fill_files(&self, project: &mut Project) -> Result<()> {
        let mut unfilled = project.files_from_variables();
        if unfilled.is_empty() {
            return Ok(());
        }
        let (files, mut loaded) = (self.files()?, Vec::new());
        load(&files, &self.base_directory(&files)?, &[], &mut loaded);
        let includes_of = |section: &str, key: &str| {
            let declares = |file: &&Loaded| {
                let declared = file.root.get(section);
                declared.is_some_and(|declared| declared.get(key).is_some())
            };
            let file = loaded.iter().find(declares);
            file.map(|file| file.includes.clone()).unwrap_or_default()
        };
        while let Some(next) = unfilled.first() {
            let includes = includes_of(next.section, &next.key);
            let group =
                unfilled.extract_if(.., |file| includes_of(file.section, &file.key) == includes);
            let group = Vec::from_iter(group);
            let names = Vec::from_iter(group.iter().map(|file| file.variable.as_str()));
            let values = self.variables_in(&project.name, &names, &files, &includes)?;
            for file in &group {
                if let Some(value) = values.get(&file.variable) {
                    project.fill(file, value);
                }
            }
        }
        Ok(())
    }

    /// The project's files, except for a default override. A `.env` may name them.
    pub(super) fn files(&self) -> Result<Vec<PathBuf>> {
        const NAMES: [&str; 2] = ["COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR"];
        if !self.flags.file.is_empty() {
            return Ok(self.flags.file.clone());
        }
        let values = self.ask(&Query {
            project: SERVICE,
            names: &NAMES,
            directory: &self.base_directory(&[])?,
            includes: &[],
            is_named_by_variable: false,
        })?;
        Ok(
            match NAMES.map(|name| values.get(name).filter(|value| !value.is_empty())) {
                [Some(files), separator] => {
                    let files = files.split(separator.map_or(":", String::as_str));
                    files.map(PathBuf::from).collect()
                }
                [None, _] => first_file(&self.flags).into_iter().collect(),
            },
        )
    }

    /// Where the relative paths of a project with these files begin.
    pub(super) fn base_directory(&self, files: &[PathBuf]) -> Result<PathBuf> {
        let named = self.flags.project_directory.as_deref();
        let directory = named.or(files.first().and_then(|file| file.parent()));
        Ok(path::absolute(
            Path::new(".").join(directory.unwrap_or(Path::new(""))),
        )?)
    }

    pub(super) fn variables_in(
        &self,
        project: &str,
        names: &[&str],
        files: &[PathBuf],
        includes: &[Include],
    ) -> Result<Values> {
        let ask_in = |directory: &Path| {
            self.ask(&Query {
                project,
                names,
                directory,
                includes,
                is_named_by_variable: self.flags.file.is_empty(),
            })
        };
        let mut values = ask_in(&self.base_directory(files)?)?;
        if files.first() != first_file(&self.flags).as_ref() {
            // A `.env` has named the files, so it goes first. Compose 2.26 does not read it here.
            values.extend(ask_in(&self.base_directory(&[])?)?);
        }
        Ok(values)
    }

    fn ask(&self, query: &Query<'_>) -> Result<Values> {
        let scratch = tempfile::tempdir()?;
        let file = |depth: usize| scratch.path().join(format!("{depth}.json"));
        // Compose interpolates these files too.
        let write = |depth, content: serde_json::Value| {
            std::fs::write(file(depth), content.to_string().replace('$', "$$"))
        };
        std::os::unix::fs::symlink(query.directory.join(".env"), scratch.path().join(".env"))?;
        for (depth, include) in query.includes.iter().enumerate() {
            let mut entry = serde_json::to_value(include)?;
            entry["path"] = serde_json::to_value(file(depth + 1))?;
            write(depth, json!({"name": query.project, "include": [entry]}))?;
        }
        let names = BTreeSet::from_iter(query.names);
        let services = json!({SERVICE: {"image": "scratch", "environment": names}});
        let innermost = json!({"name": query.project, "services": services});
        write(query.includes.len(), innermost)?;

        let mut tool = self.clone();
        if query.is_named_by_variable {
            tool.default_file = Some(file(0));
        } else {
            tool.flags.file = vec![file(0)];
        }
        let output = tool.config(&["--format", "json"], false)?;
        let mut read: Environments = serde_json::from_slice(&output).context(UNREADABLE)?;
        let all = read
            .services
            .remove(SERVICE)
            .context(UNREADABLE)?
            .environment;
        let unescaped = |(name, value): (String, Option<String>)| {
            Some((name.replace("$$", "$"), value?.replace("$$", "$")))
        };
        Ok(all.into_iter().filter_map(unescaped).collect())
    }
}

/// Adds these files and those that they include. Leaves out what cannot be read, such as paths with
/// variables: their secrets get the variables of the project itself.
pub(super) fn load(
    files: &[PathBuf],
    directory: &Path,
    includes: &[Include],
    loaded: &mut Vec<Loaded>,
) {
    let paths = |node: Option<&Node>| {
        let nodes = node
            .into_iter()
            .flat_map(|node| node.items().iter().chain([node]));
        Vec::from_iter(
            nodes
                .filter_map(Node::as_text)
                .map(|path| directory.join(path)),
        )
    };
    if includes.len() > MAX_DEPTH {
        return;
    }
    for (path, root) in files
        .iter()
        .filter_map(|file| Some((file.clone(), parse(file)?)))
    {
        for entry in root.get("include").into_iter().flat_map(Node::items) {
            let files = paths(entry.get("path").or(Some(entry)));
            let beside_file = || Some(files.first()?.parent()?.to_owned());
            let Some(inner) = paths(entry.get("project_directory"))
                .pop()
                .or_else(beside_file)
            else {
                continue;
            };
            let include = Include {
                project_directory: inner.clone(),
                env_file: paths(entry.get("env_file")),
            };
            load(&files, &inner, &[includes, &[include]].concat(), loaded);
        }
        loaded.push(Loaded {
            path,
            root,
            includes: includes.to_vec(),
        });
    }
}

pub(super) fn parse(file: &Path) -> Option<Node> {
    let bytes = &crate::input::read_small_file(file).ok()?;
    orch_stack_file::parse(Source { name: "", bytes }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn included_file_has_the_variables_of_each_include_that_leads_to_it() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        std::fs::create_dir(at("part")).unwrap();
        for (name, content) in [
            (
                "compose.yaml",
                "include: [{path: part/a.yaml, env_file: a.env}, $ELSEWHERE]",
            ),
            (
                "part/a.yaml",
                "include: [{path: [b.yaml], project_directory: sub}]",
            ),
            ("part/b.yaml", "secrets: {}"),
        ] {
            std::fs::write(at(name), content).unwrap();
        }
        let mut loaded = Vec::new();
        load(&[at("compose.yaml")], root.path(), &[], &mut loaded);
        let outer = Include {
            project_directory: at("part"),
            env_file: vec![at("a.env")],
        };
        let inner = Include {
            project_directory: at("part/sub"),
            env_file: Vec::new(),
        };
        assert_eq!(
            Vec::from_iter(loaded.into_iter().map(|file| file.includes)),
            [vec![outer.clone(), inner], vec![outer], vec![]]
        );
    }
}
