//! Which mounts of a task hold data, and whether that data is on the task's node.

use std::collections::BTreeSet;
use std::path::Path;

use orch_template::{Template, render_whole};

use super::mount::{Mount, MountSource};
use super::node::NodeDescription;
use super::options::files::FilesMode;
use super::task::{Task, TaskOwner, TaskSpec};
use super::template_values::template_values;

/// Whether the option `device` of a volume names a file server, such as `server:/path` or
/// `//server/share`, and not a device or a directory of the host.
pub fn is_on_server(device: &str) -> bool {
    !device.starts_with('/') || device.starts_with("//")
}

impl Mount {
    /// Whether a task can write data to it that outlives its process.
    pub fn holds_state(&self) -> bool {
        match &self.source {
            _ if self.read_only => false,
            MountSource::Bind { path, .. } => !Path::new(path).ends_with("docker.sock"),
            MountSource::Volume { .. } => true,
            MountSource::Tmpfs { .. } => false,
        }
    }

    /// Its name, perhaps a template, if it is a named volume on the disk of its node.
    pub fn local_volume(&self) -> Option<&str> {
        let MountSource::Volume {
            name,
            driver,
            options,
            ..
        } = &self.source
        else {
            return None;
        };
        let is_local = matches!(driver.as_deref(), None | Some("" | "local"))
            && !options
                .get("device")
                .is_some_and(|device| is_on_server(device));
        let is_everywhere = self
            .files()
            .is_some_and(|files| files.mode == FilesMode::ReadOnly);
        name.as_deref().filter(|_| is_local && !is_everywhere)
    }
}

impl TaskSpec {
    /// Whether it has a writable volume or bind mount, other than Docker's socket.
    pub fn is_stateful(&self) -> bool {
        self.container.mounts.iter().any(Mount::holds_state)
    }
}

impl Task {
    /// The names of its local volumes that its replacements have too, on whichever node.
    pub fn local_volumes(&self) -> BTreeSet<String> {
        let names = self
            .spec
            .container
            .mounts
            .iter()
            .filter_map(Mount::local_volume);
        let stable = names.filter_map(|name| {
            let one = self.expand(name, "a", "a")?;
            (one == self.expand(name, "b", "b")?).then_some(one)
        });
        stable.collect()
    }

    /// The local volumes and writable host paths that a replacement finds on this task's node only.
    pub fn local_data(&self) -> BTreeSet<String> {
        let sources = self.spec.container.mounts.iter().filter_map(|mount| {
            let source = match &mount.source {
                MountSource::Bind { path, .. } => mount.holds_state().then_some(path.as_str()),
                MountSource::Volume { .. } | MountSource::Tmpfs { .. } => mount.local_volume(),
            };
            self.expand(source?, "", self.id.as_str())
        });
        sources.collect()
    }

    /// Fills in a template, with these placeholders for the node and the task's id.
    fn expand(&self, text: &str, node: &str, task: &str) -> Option<String> {
        if !text.contains("{{") {
            return Some(text.to_owned());
        }
        let TaskOwner::Service {
            id,
            name,
            slot,
            labels,
        } = &self.owner
        else {
            return None;
        };
        let host = NodeDescription {
            hostname: node.to_owned(),
            architecture: node.to_owned(),
            os: node.to_owned(),
            ..NodeDescription::default()
        };
        let service = (id.as_str(), name.as_str(), labels);
        let values = template_values(service, (node, &host), (task, &slot.to_string()));
        render_whole(&Template::parse(text).ok()?, &values).ok()
    }
}
