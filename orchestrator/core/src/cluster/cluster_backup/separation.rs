//! Keeps the repository of the cluster's backups apart from those of volumes.
//!
//! Workers get a volume's secret, and the cluster's backups have the key of its CA.

use super::record;
use crate::objects::{FileSpec, Repository};
use crate::store::State;

const LOCATION: &str = "RESTIC_REPOSITORY";
const PASSWORD: &str = "RESTIC_PASSWORD";
/// Shorter values are words of any message.
const MIN_HIDDEN_LEN: usize = 4;

/// Parses the file that names the repository of the cluster's backups.
pub fn parse(file: &[u8]) -> Result<Repository, String> {
    let repository = Repository::parse(file)
        .map_err(|error| format!("the repository's file cannot be used: {error}"))?;
    let location = variable(&repository, LOCATION);
    let directory = location.strip_prefix("local:").unwrap_or(location);
    let has_backend = directory == location && location.contains(':');
    match has_backend || directory.starts_with('/') {
        true => Ok(repository),
        false => Err(format!(
            "{LOCATION} in the repository's file is a relative path: make it absolute"
        )),
    }
}

fn variable<'a>(repository: &'a Repository, name: &str) -> &'a str {
    repository.variables().get(name).map_or("", String::as_str)
}

/// A repository's location without what varies between its spellings: the backend, the protocol, a
/// login and extra slashes.
pub(super) fn place(repository: &Repository) -> String {
    let location = variable(repository, LOCATION);
    let mut rest = match location.split_once(':') {
        Some((_backend, rest)) if !location.starts_with('/') => rest,
        Some(_) | None => location,
    };
    if let Some((_protocol, address)) = rest.split_once("://") {
        rest = address;
    }
    if let Some((_login, address)) = rest.rsplit_once('@').filter(|_| !rest.starts_with('/')) {
        rest = address;
    }
    let parts = rest.split('/').filter(|part| !["", "."].contains(part));
    Vec::from_iter(parts).join("/")
}

/// What a secret or config has of a repository.
fn shared(repository: &Repository, file: &FileSpec) -> Option<&'static str> {
    let other = Repository::parse(&file.data.0).ok()?;
    if place(&other) == place(repository) {
        Some("repository")
    } else {
        (variable(&other, PASSWORD) == variable(repository, PASSWORD)).then_some("password")
    }
}

/// Fails if a secret or config has the location or the password of this repository.
pub(crate) fn check_repository(state: &State, repository: &Repository) -> Result<(), String> {
    for file in state.files() {
        if let Some(what) = shared(repository, &file.spec) {
            return Err(format!(
                "{} {} has the same {what}, and workers can get it. The swarm's backups give root \
                 on every node: give them a repository and a password of their own",
                file.kind.as_str(),
                file.spec.name
            ));
        }
    }
    Ok(())
}

/// Fails if a secret or config has the location or the password of the cluster's backups. This
/// confirms a guess, so a deployer must never see it for content that it has chosen.
pub(crate) fn check_file(state: &State, file: &FileSpec) -> Result<(), String> {
    let Some(record) = record(state) else {
        return Ok(());
    };
    let tried = record
        .attempt
        .iter()
        .flat_map(|attempt| &attempt.new_settings);
    let settings = record.settings.iter().chain(tried);
    let mut own = settings.filter_map(|settings| Repository::parse(&settings.repository.0).ok());
    match own.find_map(|repository| shared(&repository, file)) {
        Some(what) => Err(format!(
            "{} has the {what} of the swarm's own backups, which only managers may get: use \
             another repository and another password",
            file.name
        )),
        None => Ok(()),
    }
}

/// A message of restic with the names of the repository's variables in place of their values.
pub fn without_settings(message: &str, repository: &Repository) -> String {
    let place = place(repository);
    let variables = repository.variables().iter();
    let values = variables.map(|(name, value)| (name.as_str(), value.as_str()));
    let mut values = Vec::from_iter(values.chain([(LOCATION, place.as_str())]));
    values.retain(|(_, value)| value.len() >= MIN_HIDDEN_LEN);
    // One value may be a part of another.
    values.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
    let mut message = message.to_owned();
    for (name, value) in values {
        message = message.replace(value, &format!("${name}"));
    }
    message
}
