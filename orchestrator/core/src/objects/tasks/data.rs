//! Which mounts of a task hold data, and whether that data is on the task's node.

use std::collections::BTreeSet;
use std::path::Path;

use orch_common::host_path::is_local_data;
use orch_template::{Template, render_whole};

use crate::objects::mount::{Mount, MountSource};
use crate::objects::node::NodeDescription;
use crate::objects::options::files::FilesMode;
use crate::objects::task::{SlotId, Task, TaskOwner, TaskSpec};
use crate::objects::template_values::template_values;
use crate::objects::{Labels, Node, Service, ServiceSpec};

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

    /// Its path, perhaps a template, if a task can write data to a directory or file of its node.
    pub fn written_host_path(&self) -> Option<&str> {
        match &self.source {
            MountSource::Bind { path, .. } if !self.read_only => {
                is_local_data(Path::new(path)).then_some(path)
            }
            MountSource::Bind { .. } | MountSource::Volume { .. } | MountSource::Tmpfs { .. } => {
                None
            }
        }
    }

    /// Its name, if a task can write to a volume that other nodes reach too: on a file server, or
    /// through a driver. The volume may also have been created on `node` with such options.
    pub fn written_shared_volume(&self, node: &Node) -> Option<&str> {
        let MountSource::Volume { name, options, .. } = &self.source else {
            return None;
        };
        let is_in_memory = options.get("type").is_some_and(|kind| kind == "tmpfs");
        let is_shared = |name: &&str| self.local_volume().is_none() || node.shares_volume(name);
        let is_written = !self.read_only && !is_in_memory && self.files().is_none();
        name.as_deref().filter(|name| is_written && is_shared(name))
    }

    /// Whether its volume has driver options, such as a device. Its data is then not in the
    /// engine's directory, and is never copied.
    pub fn has_driver_options(&self) -> bool {
        matches!(&self.source, MountSource::Volume { options, .. } if !options.is_empty())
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
        self.volume_mounts().map(|(name, _)| name).collect()
    }

    /// The mounts of these volumes, with their names.
    pub fn volume_mounts(&self) -> impl Iterator<Item = (String, &Mount)> {
        self.spec.container.mounts.iter().filter_map(|mount| {
            let name = self.replica()?.stable_name(mount.local_volume()?)?;
            Some((name, mount))
        })
    }

    /// The host paths that it writes to, and that its replacements have too.
    pub fn written_host_paths(&self) -> impl Iterator<Item = String> {
        let mounts = self.spec.container.mounts.iter();
        mounts.filter_map(|mount| self.replica()?.stable_name(mount.written_host_path()?))
    }

    /// The names of its local volumes on a node. Unlike [`Self::local_volumes`], they may depend on
    /// that node.
    pub fn volumes_on(&self, node: &Node) -> BTreeSet<String> {
        let mounts = self.spec.container.mounts.iter();
        let names = mounts.filter_map(|mount| self.replica()?.name_on(mount.local_volume()?, node));
        names.collect()
    }

    /// The local volumes and writable host paths that a replacement finds on this task's node only.
    pub fn local_data(&self) -> BTreeSet<String> {
        let sources = self.spec.container.mounts.iter().filter_map(|mount| {
            let source = match &mount.source {
                MountSource::Bind { path, .. } => mount.holds_state().then_some(path.as_str()),
                MountSource::Volume { .. } | MountSource::Tmpfs { .. } => mount.local_volume(),
            };
            self.replica()?.expand(source?, "", self.id.as_str())
        });
        sources.collect()
    }

    fn replica(&self) -> Option<Replica<'_>> {
        match &self.owner {
            TaskOwner::Service {
                id,
                name,
                slot,
                labels,
            } => Some(Replica {
                service: (id.as_str(), name, labels),
                slot: slot.clone(),
            }),
            TaskOwner::Attachment { .. } => None,
        }
    }
}

impl Service {
    /// The name that a mount's local volume has in a slot, if it is the same for all of its tasks.
    pub fn volume_name(&self, mount: &Mount, slot: u64) -> Option<String> {
        self.replica(SlotId::Number(slot))
            .stable_name(mount.local_volume()?)
    }

    /// The name that a mount's local volume has in a slot, for all of its tasks on one node.
    pub fn volume_name_on(&self, mount: &Mount, slot: SlotId, node: &Node) -> Option<String> {
        self.replica(slot).name_on(mount.local_volume()?, node)
    }

    /// Whether each replica has its own volume at this mount.
    pub fn is_per_slot(&self, mount: &Mount) -> bool {
        self.volume_name(mount, 1) != self.volume_name(mount, 2)
    }

    /// The mounts of its spec that give a slot this volume.
    pub fn mounts_of(&self, volume: &str, slot: u64) -> impl Iterator<Item = &Mount> {
        let mounts = self.spec.task.container.mounts.iter();
        mounts.filter(move |mount| self.volume_name(mount, slot).as_deref() == Some(volume))
    }

    fn replica(&self, slot: SlotId) -> Replica<'_> {
        Replica {
            service: (self.id.as_str(), &self.spec.name, &self.spec.labels),
            slot,
        }
    }
}

impl ServiceSpec {
    /// [`Service::volume_name`] before the service exists. `None` if that depends on its ID.
    pub fn volume_name(&self, mount: &Mount, slot: u64) -> Option<String> {
        let [one, other] = ["a", "b"].map(|id| {
            let replica = Replica {
                service: (id, &self.name, &self.labels),
                slot: SlotId::Number(slot),
            };
            replica.stable_name(mount.local_volume()?)
        });
        if one == other { one } else { None }
    }
}

/// What templates can name, apart from the node and the task's id.
struct Replica<'a> {
    service: (&'a str, &'a str, &'a Labels),
    slot: SlotId,
}

impl Replica<'_> {
    fn stable_name(&self, name: &str) -> Option<String> {
        let one = self.expand(name, "a", "a")?;
        (one == self.expand(name, "b", "b")?).then_some(one)
    }

    /// The name on a node, unless it differs from task to task.
    fn name_on(&self, name: &str, node: &Node) -> Option<String> {
        let node = (node.id.as_str(), node.description.as_ref()?);
        let one = self.render(name, node, "a")?;
        (one == self.render(name, node, "b")?).then_some(one)
    }

    /// Fills in a template, with these placeholders for the node and the task's id.
    fn expand(&self, text: &str, node: &str, task: &str) -> Option<String> {
        if !text.contains("{{") {
            return Some(text.to_owned());
        }
        let host = NodeDescription {
            hostname: node.to_owned(),
            architecture: node.to_owned(),
            os: node.to_owned(),
            ..NodeDescription::default()
        };
        self.render(text, (node, &host), task)
    }

    /// Fills in a template for a node, given by its id and description, and for a task's id.
    fn render(&self, text: &str, node: (&str, &NodeDescription), task: &str) -> Option<String> {
        if !text.contains("{{") {
            return Some(text.to_owned());
        }
        let values = template_values(self.service, node, (task, &self.slot.to_string()));
        render_whole(&Template::parse(text).ok()?, &values).ok()
    }
}
