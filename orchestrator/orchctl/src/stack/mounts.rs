//! What a service's containers mount.

use orch_api_types::{BindOptions, Mount, TmpfsOptions, VolumeOptions};
use orch_stack_file::{Diagnostic, Fields};

use super::declared::Declared;
use super::mode;
use crate::flags::Bytes;

/// All mounts of a service.
pub(super) fn read(
    service: &mut Fields<'_>,
    declared: &Declared<'_>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Vec<Mount>, Diagnostic> {
    let mut mounts = Vec::new();
    for fields in service.items("volumes")? {
        mounts.push(mount(fields, declared, warnings)?);
    }
    mounts.extend(service.texts("tmpfs")?.into_iter().map(tmpfs));
    Ok(mounts)
}

/// `TARGET[:OPTIONS]`, the options as mount(8) has them.
fn tmpfs(text: &str) -> Mount {
    let (target, given) = text.split_once(':').unwrap_or((text, ""));
    let mut mount = Mount {
        kind: "tmpfs".to_owned(),
        target: target.to_owned(),
        ..Mount::default()
    };
    let options = &mut mount.tmpfs_options;
    for option in given.split(',').filter(|option| !option.is_empty()) {
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        match (key, value.parse(), u32::from_str_radix(value, 8)) {
            ("size", Ok(Bytes(size)), _) => options.size_bytes = size,
            ("mode", _, Ok(mode)) => options.mode = mode,
            ("ro", ..) => mount.read_only = true,
            // These are the defaults.
            ("rw" | "noexec" | "nosuid" | "nodev", ..) => {}
            _ => {
                let words = option.splitn(2, '=').map(str::to_owned);
                options.options.push(words.collect());
            }
        }
    }
    mount
}

fn mount(
    mut fields: Fields<'_>,
    declared: &Declared<'_>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Mount, Diagnostic> {
    let kind = fields
        .word("type", &["bind", "volume", "tmpfs"])?
        .unwrap_or("volume");
    let mut mount = Mount {
        kind: kind.to_owned(),
        target: fields.needed("target")?.to_owned(),
        read_only: fields.flag("read_only")?.unwrap_or(false),
        ..Mount::default()
    };
    match kind {
        "bind" => {
            fields.needed("source")?.clone_into(&mut mount.source);
            mount.bind_options = bind(&mut fields, warnings)?;
        }
        "volume" => {
            let options = of_volume(&mut fields)?;
            let source = fields.filled("source")?;
            // Without a name there are no options, as in `docker stack`. They have no effect, but
            // another spec would replace the task, and with it the volume.
            if let Some(source) = source {
                let volume = declared.volume(source);
                let volume = volume.ok_or_else(|| {
                    let words =
                        format!("is \"{source}\", which is not defined in the top-level volumes");
                    fields.fault_in("source", words)
                })?;
                mount.source.clone_from(&volume.name);
                mount.volume_options = VolumeOptions {
                    no_copy: options.no_copy,
                    subpath: options.subpath,
                    ..volume.options.clone()
                };
            }
        }
        _ => mount.tmpfs_options = memory(&mut fields)?,
    }
    // It only has a meaning on hosts that run Docker in a virtual machine.
    fields.skip(&["consistency"]);
    fields.end()?;
    Ok(mount)
}

fn bind(
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<BindOptions, Diagnostic> {
    let mut bind = fields.section("bind")?;
    let options = BindOptions {
        propagation: bind.text("propagation")?.unwrap_or_default().to_owned(),
        create_mountpoint: bind.flag("create_host_path")?.unwrap_or(false),
        ..BindOptions::default()
    };
    for key in bind.skip(&["selinux"]) {
        warnings.push(bind.fault_in(key, "is ignored: SELinux is not supported"));
    }
    bind.end()?;
    Ok(options)
}

fn of_volume(fields: &mut Fields<'_>) -> Result<VolumeOptions, Diagnostic> {
    let mut volume = fields.section("volume")?;
    let options = VolumeOptions {
        no_copy: volume.flag("nocopy")?.unwrap_or(false),
        subpath: volume.text("subpath")?.unwrap_or_default().to_owned(),
        ..VolumeOptions::default()
    };
    volume.end()?;
    Ok(options)
}

fn memory(fields: &mut Fields<'_>) -> Result<TmpfsOptions, Diagnostic> {
    let mut tmpfs = fields.section("tmpfs")?;
    let size: Option<Bytes> = tmpfs.parsed("size")?;
    let options = TmpfsOptions {
        size_bytes: size.map_or(0, |Bytes(size)| size),
        mode: mode(&mut tmpfs)?.unwrap_or_default(),
        ..TmpfsOptions::default()
    };
    tmpfs.end()?;
    Ok(options)
}
