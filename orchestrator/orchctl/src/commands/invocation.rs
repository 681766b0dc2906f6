//! Turns the flags and variables that select a cluster and a project into the flags of hints.
//!
//! A variable may have been set for this command only, so a hint repeats it as a flag.

use std::path::PathBuf;

use crate::advice::{Invocation, ProjectWords};
use crate::args::{Cli, Command, ConnectionFlags, ProjectFlags};

/// Looks up a variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

pub fn of(cli: &Cli, env: Environment<'_>) -> Invocation {
    let project = if let Command::Compose(args) = &cli.command {
        Some(project_words(&args.project, env))
    } else {
        None
    };
    Invocation {
        connection: connection_words(&cli.connection, env),
        project,
    }
}

fn texts<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Vec<String> {
    let paths = paths.into_iter();
    paths.map(|path| path.display().to_string()).collect()
}

fn repeated(flag: &str, values: impl IntoIterator<Item = String>) -> Vec<String> {
    let values = values.into_iter();
    values.flat_map(|value| [flag.to_owned(), value]).collect()
}

fn connection_words(flags: &ConnectionFlags, env: Environment<'_>) -> Vec<String> {
    let mut words = repeated("--config", texts(&flags.config));
    if flags.host.is_some() || flags.context.is_some() {
        words.extend(repeated("-H", flags.host.clone()));
        words.extend(repeated("--context", flags.context.clone()));
    } else if let Some(host) = env("ORCH_HOST") {
        // A socket is this machine's own daemon, wherever its setup has put that.
        if !host.starts_with("unix://") {
            words.extend(repeated("-H", [host]));
        }
    } else {
        let context = env("ORCH_CONTEXT").or_else(|| env("DOCKER_CONTEXT"));
        words.extend(repeated("--context", context));
    }
    words.extend(flags.tls.then(|| "--tls".to_owned()));
    words.extend(flags.tlsverify.then(|| "--tlsverify".to_owned()));
    words.extend(repeated("--tlscacert", texts(&flags.tlscacert)));
    words.extend(repeated("--tlscert", texts(&flags.tlscert)));
    words.extend(repeated("--tlskey", texts(&flags.tlskey)));
    words
}

fn project_words(flags: &ProjectFlags, env: Environment<'_>) -> ProjectWords {
    let or_variable = |given: Vec<String>, name: &str, separator: &str| match env(name) {
        Some(list) if given.is_empty() => list.split(separator).map(str::to_owned).collect(),
        _ => given,
    };
    let separator = env("COMPOSE_PATH_SEPARATOR").unwrap_or_else(|| ":".to_owned());
    let files = or_variable(texts(&flags.file), "COMPOSE_FILE", &separator);
    let env_files = or_variable(texts(&flags.env_file), "COMPOSE_ENV_FILES", ",");
    let profiles = or_variable(flags.profile.clone(), "COMPOSE_PROFILES", ",");
    let name = flags.project_name.clone().filter(|name| !name.is_empty());
    ProjectWords {
        files: [
            repeated("-f", files),
            repeated("--project-directory", texts(&flags.project_directory)),
            repeated("--env-file", env_files),
            repeated("--profile", profiles),
        ]
        .concat(),
        name: name.or_else(|| env("COMPOSE_PROJECT_NAME")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_win_over_variables_and_both_are_repeated() {
        let line = "orchctl -c prod compose --profile jobs up";
        let cli = Cli::read(line.split(' ').map(Into::into)).unwrap();
        let invocation = of(&cli, &|name| match name {
            "COMPOSE_FILE" => Some("a.yml:b.yml".to_owned()),
            "COMPOSE_PROJECT_NAME" | "COMPOSE_PROFILES" | "ORCH_CONTEXT" => Some("x".to_owned()),
            _ => None,
        });
        assert_eq!(invocation.connection, ["--context", "prod"]);
        let project = invocation.project.unwrap();
        assert_eq!(project.files.join(" "), "-f a.yml -f b.yml --profile jobs");
        assert_eq!(project.name.unwrap(), "x");
    }
}
