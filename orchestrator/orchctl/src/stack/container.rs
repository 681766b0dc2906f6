//! The containers of a service.

use std::collections::BTreeMap;
use std::path::Path;

use orch_api_types::{ContainerSpec, Healthcheck, Ulimit};
use orch_stack_file::{Diagnostic, Fields, Source};

use super::declared::Declared;
use super::{Project, mounts, security, texts};
use crate::args::HostFlags;
use crate::container_options::{self, nanos, owned};
use crate::flags::{HostMapping, parse_env_file};
use crate::spec::{capabilities, host_options};

/// Reads everything about containers but their image, secrets and configs.
pub(super) fn read(
    fields: &mut Fields<'_>,
    declared: &Declared<'_>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<ContainerSpec, Diagnostic> {
    let project = declared.project;
    let mut spec = ContainerSpec {
        labels: project.labels(fields.pairs("labels")?),
        sysctls: texts(fields.pairs("sysctls")?),
        hosts: hosts(fields, warnings)?,
        ulimits: ulimits(fields)?,
        mounts: mounts::read(fields, declared, warnings)?,
        healthcheck: healthcheck(fields)?,
        ..container_options::read(fields)?
    };
    let environment = environment(fields, project)?.into_iter();
    let environment = environment.map(|(key, value)| match value {
        Some(value) => format!("{key}={value}"),
        None => key,
    });
    spec.env = environment.collect();
    // A capability that is in both lists is added.
    capabilities::apply(&mut spec, &[], &owned(fields.texts("cap_drop")?));
    capabilities::apply(&mut spec, &owned(fields.texts("cap_add")?), &[]);
    let security = security::apply(&mut spec.privileges, fields, project)?;
    let near = HostFlags {
        privileged: fields.flag("privileged")?,
        shm_size: fields.parsed("shm_size")?,
        device: owned(fields.texts("devices")?),
        security_opt: owned(security),
    };
    host_options::put(&mut spec.labels, &near);
    Ok(spec)
}

/// The variables of a service. Its own override those from files. One without a value takes it from
/// the user's environment, if it is set there.
pub(super) fn environment(
    fields: &mut Fields<'_>,
    project: &Project<'_>,
) -> Result<BTreeMap<String, Option<String>>, Diagnostic> {
    let mut all = BTreeMap::new();
    for (index, node) in fields.list("env_file")?.iter().enumerate() {
        let name = format!("{}.env_file[{index}]", fields.path());
        let (path, required) = match node.as_text() {
            Some(path) => (path, true),
            None => env_file(Fields::of(node, name.as_str())?)?,
        };
        let text = match (project.read)(Path::new(path)) {
            Ok(bytes) => orch_stack_file::text_of(Source {
                name: path,
                bytes: &bytes,
            })?,
            Err(_) if !required => continue,
            Err(error) => {
                return Err(node.fault(format!("{name} cannot be read: {path}: {error}")));
            }
        };
        let entries = parse_env_file(&text);
        let entries = entries.map_err(|error| node.fault(format!("{name}: {path}: {error}")))?;
        for entry in entries {
            let (key, value) = entry.split_once('=').unwrap_or((&entry, ""));
            all.insert(key.to_owned(), Some(value.to_owned()));
        }
    }
    for (key, value) in fields.pairs("environment")? {
        let value = value.map(str::to_owned);
        all.insert(key.to_owned(), value.or_else(|| (project.variables)(key)));
    }
    Ok(all)
}

/// The path of a file with variables, and whether it must exist.
fn env_file<'a>(mut fields: Fields<'a>) -> Result<(&'a str, bool), Diagnostic> {
    let path = fields.needed("path")?;
    let required = fields.flag("required")?.unwrap_or(true);
    // Lines are read as raw text in any case.
    fields.word("format", &["raw"])?;
    fields.end()?;
    Ok((path, required))
}

/// `HOST:IP` or `HOST=IP`; the API has them the other way round.
fn hosts(
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Vec<String>, Diagnostic> {
    // Swarm skips these. They usually come from variables that are not set.
    let is_incomplete = |text: &&str| {
        text.split_once(['=', ':'])
            .is_none_or(|(name, address)| name.is_empty() || address.is_empty())
    };
    let (skipped, entries): (Vec<_>, Vec<_>) = fields
        .texts("extra_hosts")?
        .into_iter()
        .partition(is_incomplete);
    for text in skipped {
        let words = format!("has \"{text}\", which is ignored: write HOST:IP");
        warnings.push(fields.fault_in("extra_hosts", words));
    }
    let entries = entries.into_iter().map(|text| {
        let mapping = HostMapping::parse_complete(text);
        let mapping = mapping.map_err(|error| fields.fault_in("extra_hosts", error))?;
        Ok(mapping.to_entry().unwrap_or_default())
    });
    entries.collect()
}

/// `NAME: LIMIT` or `NAME: {soft: LIMIT, hard: LIMIT}`.
fn ulimits(fields: &mut Fields<'_>) -> Result<Vec<Ulimit>, Diagnostic> {
    let mut limits = Vec::new();
    let all = fields.section("ulimits")?;
    for (name, node) in all.entries() {
        let (soft, hard) = match node.as_text().map(str::parse::<i64>) {
            Some(Ok(limit)) => (limit, limit),
            Some(Err(error)) => {
                return Err(all.fault_in(name, format!("is not a valid limit: {error}")));
            }
            None => {
                let mut fields = Fields::of(node, format!("{}.{name}", all.path()))?;
                let (soft, hard) = (fields.parsed("soft")?, fields.parsed("hard")?);
                let both = soft.zip(hard);
                let both = both.ok_or_else(|| fields.fault("needs \"soft\" and \"hard\""))?;
                fields.end()?;
                both
            }
        };
        let name = name.to_owned();
        limits.push(Ulimit { name, soft, hard });
    }
    Ok(limits)
}

fn healthcheck(fields: &mut Fields<'_>) -> Result<Option<Healthcheck>, Diagnostic> {
    let Some(mut check) = fields.fields("healthcheck")? else {
        return Ok(None);
    };
    let is_text = check
        .node("test")
        .is_some_and(|node| node.as_text().is_some());
    let test = match is_text {
        true => check.text("test")?.map(|text| vec!["CMD-SHELL", text]),
        false => Some(check.texts("test")?),
    };
    let test = test.unwrap_or_default();
    let test = match (check.flag("disable")?, test.as_slice()) {
        (Some(true), _) | (_, ["NONE", ..] | ["CMD-SHELL", "NONE"]) => vec!["NONE"],
        (_, [] | ["CMD" | "CMD-SHELL", ..]) => test,
        _ => return Err(check.fault_in("test", "must begin with CMD, CMD-SHELL or NONE")),
    };
    let spec = Healthcheck {
        test: owned(test),
        interval: nanos(&mut check, "interval")?.unwrap_or_default(),
        timeout: nanos(&mut check, "timeout")?.unwrap_or_default(),
        start_period: nanos(&mut check, "start_period")?.unwrap_or_default(),
        start_interval: nanos(&mut check, "start_interval")?.unwrap_or_default(),
        retries: check.parsed("retries")?.unwrap_or_default(),
    };
    check.end()?;
    Ok(Some(spec))
}
