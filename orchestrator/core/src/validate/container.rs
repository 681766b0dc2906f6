//! Checks of container specs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Component, Path};
use std::time::Duration;

use super::{Verdict, invalid};
use crate::objects::mount::{Mount, MountSource, Submounts};
use crate::objects::options::files::{FILES, FilesMode, VolumeFiles};
use crate::objects::task::{ContainerSpec, Healthcheck};

/// Checks the container of a task.
pub(super) fn container_spec(spec: &ContainerSpec) -> Verdict {
    if spec.image.is_empty() {
        return invalid("ContainerSpec: image reference must be provided");
    }
    if spec
        .image
        .chars()
        .any(|c| c.is_whitespace() || c.is_control())
    {
        return invalid(format!(
            "ContainerSpec: \"{}\" is not a valid repository/tag",
            spec.image
        ));
    }
    if let Some(variable) = spec.env.iter().find(|v| v.is_empty() || v.starts_with('=')) {
        return invalid(format!("invalid environment variable: \"{variable}\""));
    }
    if !(-1000..=1000).contains(&spec.oom_score_adj) {
        return invalid(format!(
            "ContainerSpec: invalid OomScoreAdj {}: must be between -1000 and 1000",
            spec.oom_score_adj
        ));
    }
    if let Err(error) = spec.labels.check() {
        return invalid(error.to_string());
    }
    spec.hosts.iter().try_for_each(|line| host(line))?;
    spec.healthcheck.as_ref().map_or(Ok(()), healthcheck)?;
    let mut targets = BTreeSet::new();
    for mount in &spec.mounts {
        self::mount(mount)?;
        if !targets.insert(mount.target.clone()) {
            return invalid(format!(
                "ContainerSpec: duplicate mount point: {}",
                mount.target
            ));
        }
    }
    for file in &spec.files {
        if !targets.insert(file.path()) {
            return invalid(format!(
                "{} references '{}' and another one have a conflicting target: '{}'",
                file.kind.as_str(),
                file.source,
                file.target
            ));
        }
    }
    Ok(())
}

/// Checks a line for `/etc/hosts`: an address and names.
fn host(line: &str) -> Verdict {
    let mut words = line.split_whitespace();
    let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
    // The engine replaces this word by the host's address.
    let known = address.is_some() || line.starts_with("host-gateway ");
    if known && words.next().is_some() {
        return Ok(());
    }
    invalid(format!(
        "ContainerSpec: invalid Hosts entry \"{line}\": expected an IP address and host names"
    ))
}

/// Refuses times that are too short for the engine, which would fail only when the task starts.
fn healthcheck(check: &Healthcheck) -> Verdict {
    const LEAST: Duration = Duration::from_millis(1);
    let times = [
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ];
    match times
        .iter()
        .find(|(_, time)| time.is_some_and(|time| time < LEAST))
    {
        Some((name, _)) => invalid(format!("{name} in Healthcheck cannot be less than 1ms")),
        None => Ok(()),
    }
}

fn mount(mount: &Mount) -> Verdict {
    if !mount.target.starts_with('/') {
        return invalid(format!(
            "invalid mount target, must be an absolute path: {}",
            mount.target
        ));
    }
    files(mount)?;
    match &mount.source {
        MountSource::Bind { path, .. } if !path.starts_with('/') => invalid(format!(
            "invalid bind mount source, must be an absolute path: {path}"
        )),
        MountSource::Bind { submounts, .. }
            if *submounts != Submounts::default() && !mount.read_only =>
        {
            invalid("read-only BindOptions require a ReadOnly mount")
        }
        MountSource::Volume {
            name: None,
            subpath: Some(_),
            ..
        } => invalid("must not set Subpath when using anonymous volumes"),
        MountSource::Volume {
            subpath: Some(path),
            ..
        } if Path::new(path)
            .components()
            .any(|part| !matches!(part, Component::Normal(_))) =>
        {
            invalid(format!(
                "invalid volume subpath, must be a path inside of the volume: {path}"
            ))
        }
        MountSource::Tmpfs { options, .. } => options.iter().try_for_each(|option| tmpfs(option)),
        MountSource::Bind { .. } | MountSource::Volume { .. } => Ok(()),
    }
}

/// Checks the files that fill a volume.
fn files(mount: &Mount) -> Verdict {
    let MountSource::Volume {
        name,
        labels,
        driver,
        options,
        ..
    } = &mount.source
    else {
        return Ok(());
    };
    let is_plain = matches!(driver.as_deref(), None | Some("" | "local")) && options.is_empty();
    match VolumeFiles::from_labels(labels) {
        Err(error) => invalid(error.to_string()),
        Ok(Some(_)) if name.is_none() || !is_plain => invalid(format!(
            "label {FILES} needs a named volume without a driver or options"
        )),
        Ok(Some(files)) if files.mode == FilesMode::ReadOnly && !mount.read_only => {
            invalid(format!(
                "the mount of read-only files at {} must be read-only",
                mount.target
            ))
        }
        Ok(_) => Ok(()),
    }
}

/// Checks a tmpfs option, as engines accept it (tmpfs(5), mount(8)). Size and mode have fields of
/// their own.
fn tmpfs(option: &str) -> Verdict {
    const FLAGS: &str = "exec noexec suid nosuid dev nodev sync async dirsync atime noatime \
                         diratime nodiratime relatime norelatime strictatime nostrictatime";
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let known = match option.split_once('=') {
        None => FLAGS.split(' ').any(|flag| flag == option),
        Some(("uid" | "gid", value)) => is_number(value),
        Some(("nr_inodes" | "nr_blocks", value)) => {
            is_number(value.strip_suffix(['k', 'm', 'g']).unwrap_or(value))
        }
        Some(("mpol", policy)) => !policy.is_empty() && !policy.contains(','),
        Some(_) => false,
    };
    if known {
        return Ok(());
    }
    invalid(format!(
        "invalid tmpfs option \"{option}\": expected one of {}, or a value for uid, gid, \
         nr_inodes, nr_blocks or mpol",
        FLAGS.replace(' ', ", ")
    ))
}
