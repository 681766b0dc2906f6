//! `stack config`

use std::path::Path;

use anyhow::Result;

use super::files;
use crate::args::ComposeFiles;
use crate::commands::warn;
use crate::output;
use crate::stack::{self, Project};

/// Prints the merged files in a form that can be deployed from any folder, or what is wrong with
/// them.
pub fn run(files: &ComposeFiles, interpolate: bool) -> Result<()> {
    Ok(output::print(&text(files, interpolate)?)?)
}

fn text(files: &ComposeFiles, interpolate: bool) -> Result<String> {
    let variables = files::Variables::read(files)?;
    let mut document = files::load(files, &variables, interpolate)?;
    let project = Project {
        // Any name will do, because names in the cluster are not shown.
        name: "stack",
        profiles: &variables.profiles(files),
        variables: &|name| variables.get(name),
        read: &crate::input::read_small_file,
    };
    stack::complete(&mut document, &project)?;
    // Values that are still variables cannot be checked.
    if interpolate {
        // Secrets need not exist where a user checks the files.
        let project = Project {
            variables: &|_| Some(String::new()),
            read: &|_: &Path| Ok(Vec::new()),
            ..project
        };
        let stack = stack::read(&document, &project)?;
        let warnings = stack.warnings.iter().map(ToString::to_string);
        warn(&warnings.collect::<Vec<_>>());
    }
    Ok(document.to_yaml())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str, profile: &[&str], interpolate: bool) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("web.yml");
        std::fs::write(&file, text).unwrap();
        std::fs::write(folder.path().join("web.env"), "A=1\nB=$x\n").unwrap();
        let files = ComposeFiles {
            compose_file: vec![file],
            env_file: Vec::new(),
            profile: profile.iter().map(|name| (*name).to_owned()).collect(),
        };
        let here = format!("{}/", folder.path().display());
        let text = super::text(&files, interpolate);
        let text = text.map_err(|error| error.to_string().replace(&here, ""))?;
        Ok(text.replace(&here, "HERE/"))
    }

    #[test]
    fn stack_config_prints_a_file_that_can_be_deployed_from_any_folder() {
        let text = "
services:
  web: {image: x, env_file: web.env, environment: {A: 2, ORCH_TEST_NONE: null}}
  shell: {image: x, profiles: [debug]}
secrets: {key: {file: ./none}}
";
        let web = "services:
  web:
    environment:
      A: \"2\"
      B: $$x
      ORCH_TEST_NONE: ~
    image: x
";
        let secrets = "secrets:\n  key:\n    file: HERE/none\n";
        let expected = format!("{secrets}{web}");
        assert_eq!(config(text, &[], true), Ok(expected.clone()));
        assert_eq!(config(text, &[], false), Ok(expected));
        let with_shell = config(text, &["debug"], true).unwrap();
        assert!(
            with_shell.contains("  shell:\n    image: x\n"),
            "{with_shell}"
        );
    }

    #[test]
    fn stack_config_refuses_files_that_cannot_be_deployed() {
        for (text, fault) in [
            (
                "services: {web: {image: x, enviroment: {A: 1}}}",
                "web.yml:1:28: services.web.enviroment is not a known key",
            ),
            (
                "services: {web: {image: x, env_file: none}}",
                "web.yml:1:28: services.web.env_file[0] cannot be read: none",
            ),
        ] {
            let error = config(text, &[], true).unwrap_err();
            assert!(error.starts_with(fault), "{error}");
        }
    }
}
