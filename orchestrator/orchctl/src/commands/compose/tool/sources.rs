//! Finds out where the variables of services come from.
//!
//! It reads the files as they are written, because `config --no-interpolate` of Compose 2.26 fails
//! on a variable in place of a number. What it cannot read counts as external.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use orch_project::Names;
use orch_project::variables::Variables;
use orch_stack_file::{Node, variables_without_default};

use super::variables::{MAX_DEPTH, load, parse};
use super::{Tool, named_files};
use crate::project::Project;
use crate::stack::Stack;

/// What the files say about each service, by its key.
#[derive(Debug, Default)]
pub struct Sources(BTreeMap<String, Written>);

#[derive(Debug, Default)]
struct Written {
    /// The entries of `environment` as `NAME=VALUE`. Those with a variable match no deployed one.
    literals: BTreeSet<String>,
    /// The names in `environment`.
    declared: Names,
    /// The variables that it uses without a default.
    used: Names,
    /// Its [`Variables`], except for the external ones.
    variables: Variables,
}

impl Tool {
    /// Reads the project's files, and asks Docker Compose which of their variables are set.
    pub fn sources(&self) -> Result<Sources> {
        let mut files = self.files()?;
        if let [only] = &files[..]
            && named_files(&self.flags).is_empty()
        {
            files.extend(default_override(only));
        }
        let (mut loaded, mut sources) = (Vec::new(), Sources::default());
        load(&files, &self.base_directory(&files)?, &[], &mut loaded);
        let mut scopes = Vec::from_iter(loaded.iter().map(|file| &file.includes));
        scopes.dedup();
        for includes in scopes {
            let mut found = BTreeMap::<String, Written>::new();
            for file in loaded.iter().filter(|file| file.includes == *includes) {
                for (key, _) in entries(file.root.get("services")) {
                    let written = found.entry(key.to_owned()).or_default();
                    written.read(&file.path, &file.root, key, 0);
                }
            }
            let used = Names::from_iter(found.values().flat_map(|it| it.used.iter().cloned()));
            let names = Vec::from_iter(used.iter().map(String::as_str));
            if !names.is_empty() {
                let values = self.variables_in("variables", &names, &files, includes)?;
                found.values_mut().for_each(|it| it.sort_used(&values));
            }
            sources.0.extend(found);
        }
        Ok(sources)
    }
}

impl Sources {
    /// The variables of each service of a stack, by its name in the cluster.
    pub fn of(&self, project: &Project, stack: &Stack) -> BTreeMap<String, Variables> {
        let of_service = |service: &crate::stack::Service| {
            let written = self.0.get(project.name_of(&service.name));
            let environment = service.spec.task_template.container_spec.env.iter();
            let external = environment
                .filter(|entry| written.is_none_or(|it| !it.literals.contains(*entry)))
                .filter_map(|entry| Some(entry.split_once('=')?.0.to_owned()));
            let mut variables = Variables {
                external: external.collect(),
                ..written.map_or_default(|it| it.variables.clone())
            };
            if let Some(written) = written.filter(|_| !variables.files.paths.is_empty()) {
                variables.files.names = &variables.external - &written.declared;
            }
            (service.name.clone(), variables)
        };
        stack.services.iter().map(of_service).collect()
    }
}

impl Written {
    /// Adds what the file at `path` says about a service, and about the one that this extends.
    fn read(&mut self, path: &Path, root: &Node, key: &str, depth: usize) {
        let Some(service) = root.get("services").and_then(|all| all.get(key)) else {
            return;
        };
        // A build's variables are needed only where it runs.
        for (_, value) in entries(Some(service)).filter(|(key, _)| *key != "build") {
            self.used.extend(variables_without_default(value));
        }
        for mount in service.get("configs").into_iter().flat_map(Node::items) {
            let source = mount.get("source").unwrap_or(mount).as_text();
            let config = source.and_then(|name| root.get("configs")?.get(name));
            self.used
                .extend(config.into_iter().flat_map(variables_without_default));
        }
        self.read_environment(service.get("environment"));
        if let Some(files) = service.get("env_file") {
            let all = files.items().iter().chain([files]);
            let paths = all.filter_map(|file| file.get("path").unwrap_or(file).as_text());
            self.variables.files.paths.extend(paths.map(str::to_owned));
        }
        if let Some(extends) = service.get("extends").filter(|_| depth < MAX_DEPTH)
            && let Some(base) = extends.get("service").unwrap_or(extends).as_text()
        {
            let other = extends.get("file").and_then(Node::as_text);
            match other.map(|name| beside(path, name)) {
                None => self.read(path, root, base, depth + 1),
                Some(other) => {
                    if let Some(root) = parse(&other) {
                        self.read(&other, &root, base, depth + 1);
                    }
                }
            }
        }
    }

    fn read_environment(&mut self, environment: Option<&Node>) {
        let list = environment.into_iter().flat_map(Node::items);
        let listed = list
            .filter_map(Node::as_text)
            .map(|entry| match entry.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (entry, None),
            });
        let mapped = entries(environment).map(|(name, value)| (name, value.as_text()));
        for (name, value) in listed.chain(mapped) {
            self.declared.insert(name.to_owned());
            match value {
                Some(value) => self
                    .literals
                    .insert(format!("{name}={}", value.replace("$$", "$"))),
                // Compose passes its own variable of that name on.
                None => !name.contains('$') && self.used.insert(name.to_owned()),
            };
        }
    }

    fn sort_used(&mut self, values: &BTreeMap<String, String>) {
        for name in &self.used {
            let names = match values.get(name) {
                None => &mut self.variables.unset,
                Some(value) if value.is_empty() => &mut self.variables.empty,
                Some(_) => &mut self.variables.assigned,
            };
            names.insert(name.clone());
        }
    }
}

fn entries(node: Option<&Node>) -> impl Iterator<Item = (&str, &Node)> {
    let all = node.and_then(Node::as_map).into_iter().flatten();
    all.map(|(key, value)| (key.as_str(), value))
}

fn beside(file: &Path, name: &str) -> PathBuf {
    file.parent().unwrap_or(Path::new("")).join(name)
}

/// The file that Compose merges into a default one.
fn default_override(file: &Path) -> Option<PathBuf> {
    let names = ["compose", "docker-compose"].into_iter();
    let names = names.flat_map(|name| ["yml", "yaml"].map(|end| format!("{name}.override.{end}")));
    names
        .map(|name| beside(file, &name))
        .find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_uses_the_variables_without_a_default_of_all_that_it_is_made_from() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("compose.yaml");
        let compose = "
x-common: &common {MODE: production, PRICE: $$5}
services:
  web:
    extends: {file: base.yaml, service: base}
    build: {args: [TOKEN=$BUILD]}
    command: serve ${KEY} ${PORT:-80} ${FLAG:-} $$HOME
    environment: {<<: *common, URL: 'db:${PASSWORD}', PASSED: }
    env_file: [{path: local.env, required: false}]
    configs: [site]
configs: {site: {content: $HOST}}";
        std::fs::write(&path, compose).unwrap();
        let base = "services: {base: {environment: [A=1, B]}}";
        std::fs::write(beside(&path, "base.yaml"), base).unwrap();
        let mut written = Written::default();
        written.read(&path, &parse(&path).unwrap(), "web", 0);
        let used = ["B", "FLAG", "HOST", "KEY", "PASSED", "PASSWORD"];
        assert_eq!(Vec::from_iter(written.used), used);
        let literals = ["A=1", "MODE=production", "PRICE=$5", "URL=db:${PASSWORD}"];
        assert_eq!(Vec::from_iter(written.literals), literals);
        assert_eq!(Vec::from_iter(written.variables.files.paths), ["local.env"]);
    }
}
