//! The modes and owners of secrets and configs that come from files.
//!
//! Compose bind-mounts such a file, so it keeps its own. The checkout's owner is an accident of the
//! machine, so that user's files belong to the container's user instead.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use orch_api_types::{FileReference, FileTarget, ServiceSpec};
use orch_common::CONTAINER_USER;
use serde_json::{Value, json};

use super::configs::ConfigFile;
use super::{Project, entries, text};

const SECTIONS: [&str; 2] = ["secrets", "configs"];
const EXECUTABLE: u32 = 0o100;

/// Who may use a file in a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permissions {
    /// The bits for its owner, its group and all others.
    pub mode: u32,
    /// Its owner, or [`CONTAINER_USER`].
    pub uid: u32,
    /// Its group, or [`CONTAINER_USER`].
    pub gid: u32,
}

impl Permissions {
    /// Those that a local `file` gets, if the project is in the directory `checkout`.
    pub fn of(file: &Metadata, checkout: &Metadata) -> Self {
        let mut permissions = Self {
            mode: file.mode() & 0o777,
            uid: file.uid(),
            gid: file.gid(),
        };
        if file.uid() == checkout.uid() {
            permissions.uid = CONTAINER_USER;
            if file.gid() == checkout.gid() {
                permissions.gid = CONTAINER_USER;
            }
        }
        permissions
    }

    fn of_deployed(target: &FileTarget) -> Option<Self> {
        Some(Self {
            mode: target.mode?,
            uid: target.uid.parse().ok()?,
            gid: target.gid.parse().ok()?,
        })
    }

    /// Fills in what a service's entry in `secrets` or `configs` does not state.
    fn complete(self, entry: &mut Value) {
        for (key, value) in [
            ("mode", format!("0{:03o}", self.mode)),
            ("uid", self.uid.to_string()),
            ("gid", self.gid.to_string()),
        ] {
            if entry[key].is_null() {
                entry[key] = json!(value);
            }
        }
    }
}

/// Those of the local files, by section and key.
pub(super) type LocalPermissions = BTreeMap<&'static str, BTreeMap<String, Permissions>>;

impl Project {
    pub(super) fn read_permissions(&mut self, inspect: &dyn Fn(&Path) -> ConfigFile) {
        for section in SECTIONS {
            let local = self.permissions.entry(section).or_default();
            for (key, declared) in self.sections.get(section).into_iter().flat_map(entries) {
                let file = declared["file"].as_str().map(Path::new);
                if let Some(ConfigFile::Readable(permissions)) = file.map(inspect) {
                    local.insert(key.clone(), permissions);
                }
            }
        }
    }

    /// Lets the `deployed` secrets and configs keep their permissions, so that another checkout or
    /// umask replaces no task and locks no program out. A config follows its executable bit.
    pub fn keep_permissions(&mut self, deployed: &BTreeMap<String, ServiceSpec>) {
        for (name, service) in &mut self.services {
            let Some(spec) = deployed.get(name) else {
                continue;
            };
            let container = &spec.task_template.container_spec;
            let all = [&container.secrets, &container.configs];
            for (section, references) in SECTIONS.into_iter().zip(all) {
                for entry in entries_of(&mut service.keys, section) {
                    let key = text(&entry["source"]);
                    let Some(local) = self.permissions[section].get(key) else {
                        continue;
                    };
                    let stored = text(&self.sections[section][key]["name"]);
                    let Some(mut kept) = find(references, stored, text(&entry["target"])) else {
                        continue;
                    };
                    if section == "configs" && (kept.mode ^ local.mode) & EXECUTABLE != 0 {
                        kept = *local;
                    }
                    kept.complete(entry);
                }
            }
        }
    }

    /// Gives all other secrets and configs in a service's `keys` the permissions of their files.
    pub(super) fn write_permissions(&self, keys: &mut Value) {
        for (section, local) in &self.permissions {
            for entry in entries_of(keys, section) {
                if let Some(permissions) = local.get(text(&entry["source"])) {
                    permissions.complete(entry);
                }
            }
        }
    }
}

fn entries_of<'a>(keys: &'a mut Value, section: &str) -> impl Iterator<Item = &'a mut Value> {
    let list = keys.get_mut(section).and_then(Value::as_array_mut);
    list.into_iter().flatten()
}

/// Those of the secret or config `name`. If a service mounts it twice, the `target` decides.
fn find(references: &[FileReference], name: &str, target: &str) -> Option<Permissions> {
    let named = references
        .iter()
        .filter(|it| it.secret_name == name || it.config_name == name);
    let files = named.filter_map(|reference| reference.file.as_ref());
    Permissions::of_deployed(files.min_by_key(|file| file.name != target)?)
}
