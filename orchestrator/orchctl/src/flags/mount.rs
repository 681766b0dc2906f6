//! `--mount type=...,source=...,target=...` into the API's mount.

use std::{
    path::{Component, PathBuf},
    str::FromStr,
};

use orch_api_types as api;

use super::{
    Bytes, FlagError,
    fields::{self, Field},
};

/// A mount in the API's shape, checked to be consistent.
#[derive(Debug, Clone, PartialEq)]
pub struct Mount(pub api::Mount);

const TYPES: [&str; 6] = ["bind", "volume", "tmpfs", "npipe", "cluster", "image"];

impl FromStr for Mount {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let mut mount = api::Mount {
            kind: "volume".to_owned(),
            ..api::Mount::default()
        };
        let fields = fields::parse(text)?;
        for field in &fields {
            apply(&mut mount, field)?;
        }
        check(&mount, &fields)?;
        Ok(Self(mount))
    }
}

fn apply(mount: &mut api::Mount, field: &Field) -> Result<(), FlagError> {
    match field.key.as_str() {
        "type" => {
            mount.kind = field.required()?.to_ascii_lowercase();
            if !TYPES.contains(&mount.kind.as_str()) {
                return Err(FlagError::new(format!(
                    "invalid mount type '{}': must be one of {}",
                    mount.kind,
                    TYPES.join(", ")
                )));
            }
        }
        "source" | "src" => mount.source = source(field.required()?)?,
        "target" | "dst" | "destination" => field.required()?.clone_into(&mut mount.target),
        "consistency" => field.required()?.clone_into(&mut mount.consistency),
        "readonly" | "ro" => mount.read_only = field.boolean()?,
        _ => apply_options(mount, field)?,
    }
    Ok(())
}

/// Makes a source absolute that begins with a dot: it is relative to the current folder, as in
/// docker.
fn source(text: &str) -> Result<String, FlagError> {
    if !text.starts_with('.') {
        return Ok(text.to_owned());
    }
    let whole = std::path::absolute(text);
    let whole = whole.map_err(|error| FlagError::new(format!("invalid source {text}: {error}")))?;
    let mut path = PathBuf::new();
    for part in whole.components() {
        if part == Component::ParentDir {
            path.pop();
        } else {
            path.push(part);
        }
    }
    let path = path.into_os_string().into_string();
    path.map_err(|path| {
        FlagError::new(format!(
            "invalid source {}: not valid UTF-8",
            path.display()
        ))
    })
}

fn apply_options(mount: &mut api::Mount, field: &Field) -> Result<(), FlagError> {
    let api::Mount {
        bind_options: bind,
        volume_options: volume,
        image_options: image,
        tmpfs_options: tmpfs,
        ..
    } = mount;
    match field.key.as_str() {
        "bind-propagation" => field.required()?.clone_into(&mut bind.propagation),
        "bind-nonrecursive" => bind.non_recursive = field.boolean()?,
        "bind-recursive" => bind_recursive(bind, field.required()?)?,
        "volume-subpath" => field.required()?.clone_into(&mut volume.subpath),
        "volume-nocopy" => volume.no_copy = field.boolean()?,
        "volume-label" => pair(&mut volume.labels, field)?,
        "volume-driver" => field.required()?.clone_into(&mut volume.driver_config.name),
        "volume-opt" => pair(&mut volume.driver_config.options, field)?,
        "image-subpath" => field.required()?.clone_into(&mut image.subpath),
        "tmpfs-size" => {
            let Bytes(size) = field.required()?.parse()?;
            tmpfs.size_bytes = size;
        }
        "tmpfs-mode" => {
            let text = field.required()?;
            tmpfs.mode = u32::from_str_radix(text, 8)
                .map_err(|_| FlagError::new(format!("invalid value for tmpfs-mode: {text}")))?;
        }
        key => return Err(FlagError::new(format!("unknown option '{key}' in a mount"))),
    }
    Ok(())
}

fn pair(options: &mut api::Labels, field: &Field) -> Result<(), FlagError> {
    let text = field.required()?;
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    options.insert(key.to_owned(), value.to_owned());
    Ok(())
}

fn bind_recursive(options: &mut api::BindOptions, text: &str) -> Result<(), FlagError> {
    match text {
        "enabled" => {}
        "disabled" => options.non_recursive = true,
        "writable" => options.read_only_non_recursive = true,
        "readonly" => options.read_only_force_recursive = true,
        _ => {
            return Err(FlagError::new(format!(
                "invalid value for bind-recursive: {text} (must be enabled, disabled, writable, \
                 or readonly)"
            )));
        }
    }
    Ok(())
}

fn check(mount: &api::Mount, fields: &[Field]) -> Result<(), FlagError> {
    let kind = mount.kind.as_str();
    if mount.target.is_empty() {
        return Err(FlagError::new("target is required"));
    }
    if kind == "tmpfs" && !mount.source.is_empty() {
        return Err(FlagError::new("source must not be given for a tmpfs mount"));
    }
    if matches!(kind, "bind" | "npipe" | "cluster" | "image") && mount.source.is_empty() {
        return Err(FlagError::new(format!(
            "source is required for a {kind} mount"
        )));
    }
    // Options of one kind begin with its name.
    let owners = fields.iter().filter_map(|field| field.key.split_once('-'));
    match owners.map(|(owner, _)| owner).find(|owner| *owner != kind) {
        Some(owner) => Err(FlagError::new(format!(
            "cannot mix '{owner}-*' options with mount type '{kind}'"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volume_mount_is_parsed_with_its_labels_driver_and_driver_options() {
        let mount: Mount = "source=data,target=/data,readonly,volume-label=a=b,volume-driver=nfs,\
                            volume-opt=o=rw"
            .parse()
            .unwrap();
        assert_eq!(
            json!(mount.0),
            json!({
                "Type": "volume", "Source": "data", "Target": "/data", "ReadOnly": true,
                "VolumeOptions": {
                    "Labels": {"a": "b"},
                    "DriverConfig": {"Name": "nfs", "Options": {"o": "rw"}}
                }
            })
        );
    }

    #[test]
    fn mount_sources_that_begin_with_a_dot_are_made_absolute() {
        let here = std::env::current_dir().unwrap();
        let here = here.to_str().unwrap();
        for (typed, expected) in [
            ("./conf", format!("{here}/conf")),
            ("./a/../b/", format!("{here}/b")),
            (".a/b", format!("{here}/.a/b")),
            (".", here.to_owned()),
            ("/conf", "/conf".to_owned()),
            ("conf", "conf".to_owned()),
        ] {
            let mount: Mount = format!("type=bind,src={typed},dst=/c").parse().unwrap();
            assert_eq!(mount.0.source, expected, "{typed}");
        }
    }

    #[test]
    fn tmpfs_mode_is_read_as_octal() {
        let mount: Mount = "type=tmpfs,dst=/t,tmpfs-size=64m,tmpfs-mode=1770"
            .parse()
            .unwrap();
        assert_eq!(
            json!(mount.0.tmpfs_options),
            json!({"SizeBytes": 67_108_864, "Mode": 0o1770})
        );
    }

    #[test]
    fn mount_errors_name_the_mistake() {
        for (text, part) in [
            ("type=bind,target=/x", "source is required for a bind mount"),
            ("type=volume,source=a", "target is required"),
            ("type=cdrom,target=/x", "invalid mount type 'cdrom'"),
            (
                "type=bind,src=/a,dst=/b,volume-nocopy",
                "cannot mix 'volume-*' options",
            ),
            ("src=a,dst=/b,foo=1", "unknown option 'foo'"),
            ("src=a,dst=/b,ro=maybe", "maybe is not a boolean"),
            (
                "type=tmpfs,dst=/t,tmpfs-mode=9",
                "invalid value for tmpfs-mode",
            ),
        ] {
            let error = text.parse::<Mount>().unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
