//! Runs Docker Compose, which loads and builds the project.

mod on_engine;
pub mod sources;
mod variables;
mod vetting;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::{io, panic, thread};

use anyhow::{Context as _, Result, bail, ensure};
use orch_stack_file::Source;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::deploy::env_files::Environments;
use crate::advice;
use crate::args::ProjectFlags;
use crate::client::environment;
use crate::commands::fail_with;
use crate::project::declared::Config;
use crate::project::{ConfigFile, Project};

/// The plugin, and the standalone program.
const PROGRAMS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
const DEFAULT_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
const INSTALL: &str = "install the package docker-compose-plugin (Docker's repository), \
                       docker-compose (Debian 13) or docker-compose-v2 (Ubuntu)";

const UNREADABLE: &str = "cannot read the output of Docker Compose";

/// The one of [`PROGRAMS`] that is installed. A search takes as long as loading a project, so the
/// plugin is assumed until it fails.
static PROGRAM: OnceLock<&[&str]> = OnceLock::new();

/// Finds version 2 or newer.
fn find_program() -> Result<&'static [&'static str]> {
    if let Some(program) = PROGRAM.get() {
        return Ok(program);
    }
    let mut found = "it was not found";
    for program in PROGRAMS {
        let output = command_of(program).args(["version", "--short"]).output();
        match output.ok().filter(|output| output.status.success()) {
            Some(output) if output.stdout.starts_with(b"1.") => found = "only version 1 was found",
            Some(_) => return Ok(PROGRAM.get_or_init(|| program)),
            None => {}
        }
    }
    let mut remedy = INSTALL.to_owned();
    if environment("DOCKER_CONFIG").is_some() {
        remedy.push_str(". DOCKER_CONFIG is set, so Docker ignores the plugins in ~/.docker");
    }
    bail!("orchctl needs Docker Compose 2.18 or newer to read the project, but {found}: {remedy}")
}

fn command_of(program: &[&str]) -> Command {
    let mut command = Command::new(program[0]);
    command.args(&program[1..]).stdin(Stdio::null());
    command.envs(environment("DOCKER_CONFIG").map(|directory| ("DOCKER_CONFIG", directory)));
    command
}

/// Docker Compose, for one project.
#[derive(Debug, Clone)]
pub struct Tool {
    flags: ProjectFlags,
    /// Where it runs, if not in the working directory.
    directory: Option<PathBuf>,
    /// What it gets as `COMPOSE_FILE`.
    default_file: Option<PathBuf>,
    /// By service: an `env_file` that was missing when the project was loaded.
    missing_env_files: BTreeMap<String, String>,
}

impl Tool {
    /// Runs nothing yet.
    pub fn find(flags: &ProjectFlags) -> Result<Self> {
        ensure!(
            flags.file.iter().all(|file| file.as_os_str() != "-"),
            "the Compose file cannot come from standard input, because it is read more than once"
        );
        let tool = Self {
            flags: flags.clone(),
            directory: None,
            default_file: None,
            missing_env_files: BTreeMap::new(),
        };
        tool.vet()?;
        Ok(tool)
    }

    fn command(&self) -> Command {
        let ProjectFlags {
            file,
            project_name,
            project_directory,
            profile,
            env_file,
        } = &self.flags;
        let mut command = command_of(PROGRAM.get().unwrap_or(&PROGRAMS[0]));
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
            command.envs(absolute_env_files().map(|files| ("COMPOSE_ENV_FILES", files)));
        }
        command.envs(self.default_file.iter().map(|file| ("COMPOSE_FILE", file)));
        let mut pass = |flag: &str, values: Vec<OsString>| {
            for value in values {
                command.arg(flag).arg(value);
            }
        };
        pass("--file", file.iter().map(Into::into).collect());
        pass(
            "--project-name",
            project_name.iter().map(Into::into).collect(),
        );
        pass(
            "--project-directory",
            project_directory.iter().map(Into::into).collect(),
        );
        pass("--profile", profile.iter().map(Into::into).collect());
        pass("--env-file", env_file.iter().map(Into::into).collect());
        // It would give built images other names.
        command.env("COMPOSE_COMPATIBILITY", "false");
        command
    }

    /// The output of `config`. Compose's warnings are shown only if asked for, and so only once.
    fn config(&self, args: &[&str], shows_warnings: bool) -> Result<Vec<u8>> {
        let run = || self.command().arg("config").args(args).output();
        let mut output = run();
        let has_failed = !output.as_ref().is_ok_and(|output| output.status.success());
        if has_failed && find_program()? != PROGRAMS[0] {
            output = run();
        }
        let output = output.context("cannot run Docker Compose")?;
        let messages = String::from_utf8_lossy(&output.stderr);
        match messages.trim_end() {
            _ if output.status.success() => {}
            "" => bail!(
                "Docker Compose has failed to read the project ({})",
                output.status
            ),
            messages => bail!("{messages}"),
        }
        if shows_warnings && !messages.is_empty() {
            crate::output::diagnostic(messages.trim_end());
        }
        Ok(output.stdout)
    }

    /// The same, but if an `env_file` is missing, all stay unread. The versions that lack the flag
    /// for that need those files for their own commands too. Services may also have the same
    /// `container_name`, which `config --services` accepts although it checks all the rest.
    fn lenient_config(&self, args: &[&str], shows_warnings: bool) -> Result<Vec<u8>> {
        let with = |flags: &[&str]| self.config(&[flags, args].concat(), shows_warnings);
        with(&[]).or_else(|error| {
            let lenient = with(&["--no-env-resolution"]).or_else(|_| {
                self.config(&["--services"], false)?;
                with(&["--no-consistency"])
            });
            lenient.or(Err(error))
        })
    }

    /// What `config` prints with these `args`. Paths stay relative to the project's directory,
    /// because an absolute one would mean a path of the node.
    pub fn merged(&self, args: &[&str]) -> Result<String> {
        let args = [&["--no-path-resolution"], args].concat();
        let output = self.in_project_directory()?.lenient_config(&args, false)?;
        String::from_utf8(output).context(UNREADABLE)
    }

    fn json(&self, services: &[String], shows_warnings: bool) -> Result<Value> {
        let mut args = vec!["--format", "json", "--"];
        args.extend(services.iter().map(String::as_str));
        let output = self.lenient_config(&args, shows_warnings)?;
        let config: Value = serde_json::from_slice(&output).context(UNREADABLE)?;
        if let Some(name) = config["name"].as_str() {
            advice::remember_project(name);
        }
        Ok(config)
    }

    /// Its version.
    pub fn version(&self) -> Result<String> {
        find_program()?;
        let output = self
            .command()
            .args(["version", "--short"])
            .output()
            .context("cannot run Docker Compose")?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// What selects and orders the `named` services and their dependencies, or else all.
    pub fn declared(&self, named: &[String]) -> Result<Config> {
        serde_json::from_value(self.json(named, false)?).context(UNREADABLE)
    }

    /// The same project with all services enabled.
    fn with_all_profiles(&self) -> Self {
        let mut tool = self.clone();
        tool.flags.profile = vec!["*".to_owned()];
        tool
    }

    /// Loads the whole project. As in Compose, naming a service enables its profiles.
    pub fn load(&mut self, named: &[String]) -> Result<Project> {
        let project = self.load_unchecked(named)?;
        if !self.missing_env_files.is_empty() {
            self.check_env_files(&project.select(named, true)?)?;
        }
        Ok(project)
    }

    /// Fails if one of these services of the loaded project lacks an `env_file`.
    pub fn check_env_files(&self, services: &BTreeSet<String>) -> Result<()> {
        let refusal = |key| {
            let path = self.missing_env_files.get(key)?;
            Some(format!(
                "services.{key}.env_file: {path} not found: create it, or set \"required: false\""
            ))
        };
        fail_with(services.iter().filter_map(refusal).collect())
    }

    /// Like [`Self::load`], without [`Self::check_env_files`].
    pub fn load_unchecked(&mut self, named: &[String]) -> Result<Project> {
        let (mut config, mut bytes) = self.both_forms(true)?;
        if named
            .iter()
            .any(|name| config["services"].get(name).is_none())
        {
            if self.flags.profile.is_empty() {
                // `--profile` replaces this variable.
                let project = config["name"].as_str().unwrap_or_default();
                let active = self.variables(project, &["COMPOSE_PROFILES"])?;
                let active = active.values().flat_map(|names| names.split(','));
                self.flags
                    .profile
                    .extend(active.map(|name| name.trim().to_owned()));
            }
            let selected = self.json(named, false)?;
            let profiles = named
                .iter()
                .filter_map(|name| selected["services"][name]["profiles"][0].as_str());
            self.flags.profile.extend(profiles.map(str::to_owned));
            (config, bytes) = self.both_forms(false)?;
        }
        self.read_env_files(&mut config)?;
        let checkout = self
            .in_project_directory()?
            .directory
            .unwrap_or_else(|| ".".into());
        let mut project = Project::read(
            config,
            &orch_stack_file::parse(Source {
                name: "the output of Docker Compose",
                bytes: &bytes,
            })?,
            &|path| ConfigFile::at(path, &checkout),
        )?;
        project.resolve_profiles(&checkout);
        // A mistake in an inactive profile must not fail this command.
        if project.has_subnets()
            && let Ok(all) = self.with_all_profiles().json(&[], false)
        {
            project.reserve_addresses(&all);
        }
        Ok(project)
    }

    /// The project with resolved paths, and as it is written.
    fn both_forms(&self, shows_warnings: bool) -> Result<(Value, Vec<u8>)> {
        let inside = self.in_project_directory()?;
        thread::scope(|scope| {
            let written = scope.spawn(|| inside.lenient_config(&["--no-path-resolution"], false));
            let config = self.json(&[], shows_warnings)?;
            let written = written
                .join()
                .unwrap_or_else(|cause| panic::resume_unwind(cause));
            Ok((config, written?))
        })
    }

    /// Adds the variables of the files that [`Self::lenient_config`] has left unread.
    fn read_env_files(&mut self, config: &mut Value) -> Result<()> {
        let mut services = config["services"].as_object().into_iter().flatten();
        if services.all(|(_, service)| service["env_file"].is_null()) {
            return Ok(());
        }
        let mut unread = Environments::deserialize(&*config).context(UNREADABLE)?;
        self.missing_env_files = unread.take_missing();
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, serde_json::to_vec(&unread)?)?;
        let mut tool = self.clone();
        tool.flags.project_directory = self.in_project_directory()?.directory;
        tool.flags.file = vec![file.path().to_owned()];
        let output = tool.config(&["--format", "json"], false)?;
        let read: Environments = serde_json::from_slice(&output).context(UNREADABLE)?;
        for (key, service) in read.services {
            if !service.environment.is_empty() {
                config["services"][key]["environment"] = json!(service.environment);
            }
        }
        Ok(())
    }

    /// With `--no-path-resolution`, Compose looks for an `env_file` in its working directory.
    fn in_project_directory(&self) -> Result<Self> {
        let absolute = |paths: &[PathBuf]| {
            paths
                .iter()
                .map(path::absolute)
                .collect::<io::Result<Vec<_>>>()
        };
        let flags = ProjectFlags {
            file: absolute(&named_files(&self.flags))?,
            env_file: absolute(&self.flags.env_file)?,
            project_directory: self
                .flags
                .project_directory
                .as_ref()
                .map(path::absolute)
                .transpose()?,
            ..self.flags.clone()
        };
        let of_file = || Some(first_file(&flags)?.parent()?.to_owned());
        let directory = flags.project_directory.clone().or_else(of_file);
        Ok(Self {
            flags,
            directory,
            ..self.clone()
        })
    }

    /// The names of all services, whatever their profiles.
    pub fn all_services(&self) -> Result<Vec<String>> {
        let tool = self.with_all_profiles();
        Ok(
            String::from_utf8_lossy(&tool.config(&["--services"], false)?)
                .lines()
                .map(str::to_owned)
                .collect(),
        )
    }
}

/// `COMPOSE_ENV_FILES` for a process in another working directory.
fn absolute_env_files() -> Option<String> {
    let absolute = |file: &str| Some(path::absolute(file).ok()?.display().to_string());
    let files = environment("COMPOSE_ENV_FILES")?;
    Some(Vec::from_iter(files.split(',').filter_map(absolute)).join(","))
}

/// The files of `-f`, or else of `COMPOSE_FILE`.
pub fn named_files(flags: &ProjectFlags) -> Vec<PathBuf> {
    match environment("COMPOSE_FILE").filter(|_| flags.file.is_empty()) {
        Some(files) => {
            let separator = environment("COMPOSE_PATH_SEPARATOR").unwrap_or_else(|| ":".to_owned());
            files.split(&separator).map(PathBuf::from).collect()
        }
        None => flags.file.clone(),
    }
}

/// The file that Compose reads first, if there is one. Unless it is named, Compose looks for it
/// from the project's or the working directory upwards.
pub fn first_file(flags: &ProjectFlags) -> Option<PathBuf> {
    if let Some(named) = named_files(flags).into_iter().next() {
        return Some(named);
    }
    let start =
        path::absolute(flags.project_directory.as_deref().unwrap_or(Path::new("."))).ok()?;
    let mut candidates = start
        .ancestors()
        .flat_map(|directory| DEFAULT_FILES.map(|name| directory.join(name)));
    candidates.find(|file| file.is_file())
}
