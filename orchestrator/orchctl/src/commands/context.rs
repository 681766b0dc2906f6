//! `context ...`

use std::{
    fs,
    io::{self, IsTerminal as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};

use super::{each, fields, inspect::inspect};
use crate::{
    args::{ConnectionFlags, ContextCommand},
    client::{Choice, DEFAULT_CONTEXT, DockerConfig, Package, environment},
    output, view,
};

/// Runs one verb; no daemon is needed.
pub async fn run(flags: &ConnectionFlags, command: ContextCommand) -> Result<()> {
    let config = DockerConfig::locate(&environment);
    let current = match Choice::of(flags, &environment, &config)? {
        Choice::Context(name) => name,
        Choice::Address(_) => DEFAULT_CONTEXT.to_owned(),
    };
    match command {
        ContextCommand::Create {
            description,
            docker,
            from,
            name,
        } => {
            ensure_is_new(&config, &name)?;
            let mut package = match docker {
                Some(endpoint) => Package::new(&endpoint)?,
                None => config.package(from.as_ref().unwrap_or(&current))?,
            };
            package.describe(&description);
            config.put(&name, package)?;
            output::line(&name)?;
        }
        ContextCommand::Update {
            description,
            docker,
            name,
        } => {
            ensure_is_name(&name)?;
            let mut package = config.package(&name)?;
            package.describe(&description);
            if let Some(endpoint) = docker {
                package.set_endpoint(&endpoint)?;
            }
            config.put(&name, package)?;
            output::line(&name)?;
        }
        ContextCommand::Inspect { format, mut names } => {
            if names.is_empty() {
                names.push(current);
            }
            let fetch = async |name: &str| Ok(config.inspect(name)?.to_string());
            return inspect(&names, format.as_deref(), fields::CONTEXT, fetch).await;
        }
        ContextCommand::Export { name, file } => {
            let file = file.unwrap_or_else(|| format!("{name}.dockercontext").into());
            export(&config.package(&name)?, &file)?;
        }
        ContextCommand::Import { name, file } => {
            ensure_is_new(&config, &name)?;
            config.put(&name, import(&file)?)?;
            output::line(&name)?;
        }
        ContextCommand::Ls { format, quiet } => {
            let rows = view::context_rows(&config.contexts()?, &current);
            output::print(&view::CONTEXTS.render(&rows, format.as_deref(), quiet)?)?;
        }
        ContextCommand::Show => output::line(&current)?,
        ContextCommand::Use { name } => {
            config.use_context(&name)?;
            output::line(&name)?;
        }
        ContextCommand::Rm { force, names } => {
            let in_use = [Some(current), config.dockers_context()?];
            let kept = Vec::from_iter(in_use.into_iter().flatten().filter(|_| !force));
            return each(&names, async |name| remove(&config, name, &kept)).await;
        }
    }
    Ok(())
}

/// Removes a context unless it is one to keep, and returns its name.
fn remove(config: &DockerConfig, name: &str, kept: &[String]) -> Result<String> {
    if kept.iter().any(|kept| kept == name) {
        bail!("context \"{name}\" is in use, set -f flag to force remove");
    }
    config.remove_context(name)?;
    Ok(name.to_owned())
}

fn import(file: &Path) -> Result<Package> {
    let package = match file.as_os_str() == "-" {
        true => Package::read(io::stdin()),
        false => fs::File::open(file).and_then(Package::read),
    };
    package.with_context(|| file.display().to_string())
}

/// Writes a context to a new file that only its owner can read, because it may have a key.
fn export(package: &Package, file: &Path) -> Result<()> {
    let data = package.pack()?;
    if file.as_os_str() == "-" {
        let mut out = io::stdout();
        ensure!(
            !out.is_terminal(),
            "refusing to write an archive to a terminal: specify a file"
        );
        out.write_all(&data)?;
        return Ok(out.flush()?);
    }
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let written = options
        .open(file)
        .and_then(|mut file| file.write_all(&data));
    written.with_context(|| file.display().to_string())?;
    output::diagnostic(&format!("Written file \"{}\"", file.display()));
    Ok(())
}

fn ensure_is_new(config: &DockerConfig, name: &str) -> Result<()> {
    ensure_is_name(name)?;
    let is_taken = config.contexts()?.iter().any(|known| known.name == name);
    ensure!(!is_taken, "context \"{name}\" already exists");
    Ok(())
}

pub(super) fn ensure_is_name(name: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.+-".contains(c);
    ensure!(
        name.len() > 1 && name.chars().all(is_plain) && name.starts_with(char::is_alphanumeric),
        "invalid context name \"{name}\": use letters, digits and _.+-"
    );
    ensure!(
        name != DEFAULT_CONTEXT,
        "\"{name}\" is reserved for the local daemon: choose another name"
    );
    Ok(())
}
