//! Finds the volumes that exist with another driver or other options than the files state. An
//! engine would mount them as they are.

use std::collections::BTreeSet;

use anyhow::Result;
use orch_api_types::orch::NodeVolume;
use orch_api_types::{DriverConfig, Mount, ServiceSpec};
use orch_content::digest_of;
use orch_project::labels::is_of_replica;

use super::files::Deployed;
use crate::project::{PROJECT, Project};
use crate::stack::{NAMESPACE, Stack};

const LOCAL: &str = "local";

/// A line for each such volume. It names no values, because they may have passwords.
pub fn conflicts(project: &Project, stack: &Stack, deployed: &Deployed) -> Result<Vec<String>> {
    let mut lines = BTreeSet::new();
    for mount in stack
        .services
        .iter()
        .flat_map(|service| declared_mounts(&service.spec))
    {
        let (source, wanted) = (&mount.source, digested(mount)?);
        // It stands in for the nodes that are down.
        let mut earlier = deployed.services.values().flat_map(declared_mounts);
        let earlier = earlier
            .find(|old| old.source == *source)
            .map(digested)
            .transpose()?;
        let conflict = deployed.volumes.iter().find_map(|copy| {
            let is_mounted = copy.name == *source || is_of_replica(&copy.name, source);
            // Files that state nothing accept a volume that somebody else has prepared.
            let is_prepared = is_plain(&wanted) && !is_created_by(copy, &project.name);
            if !is_mounted || copy.superseded || is_prepared {
                return None;
            }
            Some((
                copy,
                difference(copy.driver.as_ref().or(earlier.as_ref())?, &wanted)?,
            ))
        });
        if let Some((NodeVolume { name, node, .. }, keys)) = conflict {
            let prefix = format!("{}_", project.name);
            let new = format!("{}-2", source.strip_prefix(&prefix).unwrap_or(source));
            lines.insert(format!(
                "{}: volume {name} on node {node} differs in {keys}, and cannot be changed: \
                 restore the setting, or give it \"name: {source}-2\" and add \"x-orch: {{moved: \
                 {{{new}: {new}}}}}\" to get a new volume and keep the old one",
                project.key_of("volumes", source)
            ));
        }
    }
    Ok(Vec::from_iter(lines))
}

/// The mounts of volumes that are not external.
fn declared_mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task_template.container_spec.mounts.iter();
    mounts.filter(|mount| mount.volume_options.labels.contains_key(NAMESPACE))
}

fn is_created_by(copy: &NodeVolume, project: &str) -> bool {
    [NAMESPACE, PROJECT]
        .iter()
        .any(|key| copy.labels.get(*key).is_some_and(|owner| owner == project))
}

/// A mount's driver in the form of [`NodeVolume::driver`]. Templates stay as they are.
fn digested(mount: &Mount) -> Result<DriverConfig> {
    let mut driver = mount.volume_options.driver_config.clone();
    for value in driver
        .options
        .values_mut()
        .filter(|value| !is_template(value))
    {
        *value = digest_of(&mut value.as_bytes())?.digest.to_string();
    }
    Ok(driver)
}

/// Only the node knows what it becomes.
fn is_template(value: &str) -> bool {
    value.contains("{{")
}

fn name_of(driver: &DriverConfig) -> &str {
    match driver.name.trim_end_matches(":latest") {
        "" => LOCAL,
        name => name,
    }
}

fn is_plain(driver: &DriverConfig) -> bool {
    name_of(driver) == LOCAL && driver.options.is_empty()
}

/// The keys that differ.
fn difference(existing: &DriverConfig, wanted: &DriverConfig) -> Option<String> {
    if name_of(existing) != name_of(wanted) {
        return Some(format!("driver, which is {}", name_of(existing)));
    }
    // Only the engine that has created a plugin's volume knows its options.
    if name_of(existing) != LOCAL && existing.options.is_empty() {
        return None;
    }
    let (old, new) = (&existing.options, &wanted.options);
    let keys = BTreeSet::from_iter(old.keys().chain(new.keys())).into_iter();
    keys.filter(|key| old.get(*key) != new.get(*key))
        .filter(|key| !new.get(*key).is_some_and(|value| is_template(value)))
        .map(|key| format!("driver_opts.{key}"))
        .reduce(|all, next| format!("{all}, {next}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn driver(name: &str, device: Option<&str>) -> DriverConfig {
        let option = device.map(|device| ("device".to_owned(), device.to_owned()));
        DriverConfig {
            name: name.to_owned(),
            options: option.into_iter().collect(),
        }
    }

    #[test]
    fn drivers_differ_by_their_meaning() {
        let device = Some("driver_opts.device");
        for (existing, wanted, expected) in [
            (driver(LOCAL, Some("a")), driver("", Some("a")), None),
            (driver(LOCAL, Some("a")), driver("", Some("b")), device),
            (driver(LOCAL, Some("a")), driver("", None), device),
            (driver("", None), driver("", Some("a")), device),
            (
                driver("", Some("a")),
                driver("", Some("{{.Node.ID}}")),
                None,
            ),
            (driver("nas:latest", None), driver("nas", Some("a")), None),
            (
                driver("", None),
                driver("nas", None),
                Some("driver, which is local"),
            ),
        ] {
            assert_eq!(difference(&existing, &wanted).as_deref(), expected);
        }
    }
}
