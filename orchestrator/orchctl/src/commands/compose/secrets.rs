//! The content of a project's secrets and configs, which Compose does not print.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_compose::{Node, Source};
use serde_json::json;

use super::tool;
use crate::args::{ComposeFiles, ProjectFlags};
use crate::commands::stack::files::Variables;
use crate::stack::StoredFile;

/// Limit of nested includes. Compose has refused cycles already.
const MAX_DEPTH: usize = 8;

/// A cluster stores no empty file, but it stores a template whose result is empty.
pub fn allow_empty(file: &mut StoredFile) {
    if let Some(spec) = file.spec.as_mut().filter(|spec| spec["Data"] == "") {
        spec["Data"] = json!(STANDARD.encode(r#"{{""}}"#));
        spec["Templating"] = json!({"Name": "golang"});
    }
}

/// The variables for the key `environment`: the project's own, then those of each included file.
pub fn variables(flags: &ProjectFlags) -> Vec<Variables> {
    let mut files = tool::named_files(flags);
    if files.is_empty() {
        files.extend(tool::first_file(flags));
    }
    let scope = Scope {
        files,
        directory: flags.project_directory.clone(),
        env_files: flags.env_file.clone(),
    };
    scope.variables(MAX_DEPTH)
}

/// A project, or an entry of `include`.
struct Scope {
    files: Vec<PathBuf>,
    directory: Option<PathBuf>,
    env_files: Vec<PathBuf>,
}

impl Scope {
    /// Leaves out what cannot be read, such as paths with variables. A secret that needs it fails.
    fn variables(self, depth: usize) -> Vec<Variables> {
        let beside_file = || Some(self.files.first()?.parent()?.to_owned());
        let directory = self.directory.clone().or_else(beside_file);
        let directory = directory.unwrap_or_default();
        let own = Variables::read(&ComposeFiles {
            compose_file: vec![directory.join("compose.yaml")],
            env_file: self.env_files,
            profile: Vec::new(),
        });
        let mut all = Vec::from_iter(own.ok());
        let files = self.files.iter().filter(|_| depth > 0);
        for root in files.filter_map(|file| parse(file)) {
            for entry in root.get("include").into_iter().flat_map(Node::items) {
                all.extend(Self::included(entry, &directory).variables(depth - 1));
            }
        }
        all
    }

    fn included(entry: &Node, base: &Path) -> Self {
        let paths = |node: Option<&Node>| {
            let nodes = node
                .into_iter()
                .flat_map(|node| node.items().iter().chain([node]));
            Vec::from_iter(nodes.filter_map(Node::as_text).map(|path| base.join(path)))
        };
        Self {
            files: paths(entry.get("path").or(Some(entry))),
            directory: paths(entry.get("project_directory")).pop(),
            env_files: paths(entry.get("env_file")),
        }
    }
}

fn parse(file: &Path) -> Option<Node> {
    let bytes = &std::fs::read(file).ok()?;
    orch_compose::parse(Source { name: "", bytes }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_included_files_follow_those_of_the_project() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("part")).unwrap();
        for (name, content) in [
            (
                "compose.yaml",
                "include: [{path: a.yaml, env_file: a.env}, part/b.yaml]",
            ),
            (".env", "ORCH_TEST_SCOPE=own"),
            ("a.env", "ORCH_TEST_SCOPE=named"),
            ("part/.env", "ORCH_TEST_SCOPE=default"),
        ] {
            std::fs::write(root.path().join(name), content).unwrap();
        }
        let scopes = variables(&ProjectFlags {
            file: vec![root.path().join("compose.yaml")],
            ..ProjectFlags::default()
        });
        let values = scopes
            .iter()
            .filter_map(|scope| scope.get("ORCH_TEST_SCOPE"));
        assert_eq!(Vec::from_iter(values), ["own", "named", "default"]);
    }
}
