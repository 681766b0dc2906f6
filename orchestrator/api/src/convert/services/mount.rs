//! `ContainerSpec.Mounts`: folders, volumes and memory.

use orch_api_types::{BindOptions, DriverConfig, Mount, TmpfsOptions, VolumeOptions};
use orch_core::objects::mount::{self as model, MountSource, Propagation, Submounts};
use serde_json::Value;

use crate::convert::ConvertError;
use crate::convert::scalar::nonempty;

const KINDS: &str = "bind, volume, tmpfs";

/// Removes `Consistency` from the mounts of a service's spec. Compose files written on a Mac have
/// it, for the cache between a virtual machine and its host; on Linux it has no meaning.
pub fn forget_consistency(spec: &mut Value) {
    const KNOWN: [&str; 4] = ["default", "consistent", "cached", "delegated"];
    let mounts = spec.pointer_mut("/TaskTemplate/ContainerSpec/Mounts");
    let mounts = mounts.and_then(Value::as_array_mut);
    for mount in mounts
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        let word = mount.get("Consistency").and_then(Value::as_str);
        if word.is_some_and(|word| KNOWN.contains(&word)) {
            mount.remove("Consistency");
        }
    }
}

fn decode_propagation(word: &str) -> Result<Option<Propagation>, ConvertError> {
    if word.is_empty() {
        return Ok(None);
    }
    let mode = Propagation::ALL
        .into_iter()
        .find(|mode| mode.as_str() == word);
    let unknown = || {
        let modes = Propagation::ALL.map(Propagation::as_str).join(", ");
        ConvertError::invalid(
            "bind propagation",
            format!("\"{word}\" is not one of {modes}"),
        )
    };
    mode.map(Some).ok_or_else(unknown)
}

fn decode_submounts(options: &BindOptions) -> Result<Submounts, ConvertError> {
    match (
        options.read_only_non_recursive,
        options.read_only_force_recursive,
    ) {
        (false, false) => Ok(Submounts::ReadOnlyIfPossible),
        (false, true) => Ok(Submounts::ReadOnly),
        (true, false) => Ok(Submounts::Writable),
        (true, true) => Err(ConvertError::invalid(
            "BindOptions",
            "ReadOnlyNonRecursive and ReadOnlyForceRecursive are mutually exclusive",
        )),
    }
}

/// Splits `NAME=VALUE` or `NAME` into the list that the API has for it.
fn split_option(option: &str) -> Vec<String> {
    option.splitn(2, '=').map(str::to_owned).collect()
}

/// Drops options that belong to another kind of mount. The comparison with the request then refuses
/// them.
pub fn decode(wire: Mount) -> Result<model::Mount, ConvertError> {
    let source = match wire.kind.as_str() {
        "bind" => MountSource::Bind {
            path: wire.source,
            propagation: decode_propagation(&wire.bind_options.propagation)?,
            non_recursive: wire.bind_options.non_recursive,
            create: wire.bind_options.create_mountpoint,
            submounts: decode_submounts(&wire.bind_options)?,
        },
        "volume" => MountSource::Volume {
            name: nonempty(wire.source),
            labels: wire.volume_options.labels,
            driver: nonempty(wire.volume_options.driver_config.name),
            options: wire.volume_options.driver_config.options,
            no_copy: wire.volume_options.no_copy,
            subpath: nonempty(wire.volume_options.subpath),
        },
        "tmpfs" => MountSource::Tmpfs {
            size_bytes: Some(wire.tmpfs_options.size_bytes).filter(|size| *size != 0),
            mode: Some(wire.tmpfs_options.mode).filter(|mode| *mode != 0),
            options: wire
                .tmpfs_options
                .options
                .iter()
                .map(|o| o.join("="))
                .collect(),
        },
        other => {
            let reason = format!("\"{other}\" is not one of {KINDS}");
            return Err(ConvertError::invalid("mount type", reason));
        }
    };
    Ok(model::Mount {
        target: wire.target,
        source,
        read_only: wire.read_only,
    })
}

pub fn encode(mount: &model::Mount) -> Mount {
    let common = Mount {
        target: mount.target.clone(),
        read_only: mount.read_only,
        ..Mount::default()
    };
    match &mount.source {
        MountSource::Bind {
            path,
            propagation,
            non_recursive,
            create,
            submounts,
        } => Mount {
            kind: "bind".to_owned(),
            source: path.clone(),
            bind_options: BindOptions {
                propagation: propagation
                    .map(|mode| mode.as_str().to_owned())
                    .unwrap_or_default(),
                non_recursive: *non_recursive,
                create_mountpoint: *create,
                read_only_non_recursive: *submounts == Submounts::Writable,
                read_only_force_recursive: *submounts == Submounts::ReadOnly,
            },
            ..common
        },
        MountSource::Volume {
            name,
            labels,
            driver,
            options,
            no_copy,
            subpath,
        } => Mount {
            kind: "volume".to_owned(),
            source: name.clone().unwrap_or_default(),
            volume_options: VolumeOptions {
                no_copy: *no_copy,
                labels: labels.clone(),
                driver_config: DriverConfig {
                    name: driver.clone().unwrap_or_default(),
                    options: options.clone(),
                },
                subpath: subpath.clone().unwrap_or_default(),
            },
            ..common
        },
        MountSource::Tmpfs {
            size_bytes,
            mode,
            options,
        } => Mount {
            kind: "tmpfs".to_owned(),
            tmpfs_options: TmpfsOptions {
                size_bytes: size_bytes.unwrap_or_default(),
                mode: mode.unwrap_or_default(),
                options: options.iter().map(|o| split_option(o)).collect(),
            },
            ..common
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn conflicting_read_only_options_of_a_mount_are_refused() {
        let both = json!({"Type": "bind", "BindOptions": {"ReadOnlyNonRecursive": true,
                                                          "ReadOnlyForceRecursive": true}});
        let both: Mount = serde_json::from_value(both).unwrap();
        assert!(decode(both).unwrap_err().to_string().contains("exclusive"));
    }

    #[test]
    fn known_values_of_mount_consistency_are_ignored() {
        let spec = |mounts: Value| json!({"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}});
        let mut posted = spec(json!([{"Consistency": "cached"}, {"Consistency": "x"}, 7]));
        forget_consistency(&mut posted);
        assert_eq!(posted, spec(json!([{}, {"Consistency": "x"}, 7])));
    }
}
