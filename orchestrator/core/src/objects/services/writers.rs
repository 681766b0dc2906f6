//! Whether two versions of a Compose service may use its data at the same time.

use orch_common::stores;

use crate::objects::ServiceSpec;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::options::volumes::Policy;

/// Why a service's old task must have stopped before the new one starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OneWriter<'a> {
    /// It is a known database, cache or queue.
    Store,
    /// No other task writes to this volume or path, so the program may count on that.
    Data(&'a str),
}

impl ServiceSpec {
    /// `None` if its update order decides, as it always does outside of projects.
    pub fn one_writer(&self) -> Option<OneWriter<'_>> {
        if !self.is_of_project() {
            return None;
        }
        let container = &self.task.container;
        let mut ports = self.endpoint.ports.iter();
        if stores::is_store_image(&container.image)
            || (self.task.is_stateful() && ports.any(|it| stores::is_store_port(it.target)))
        {
            return Some(OneWriter::Store);
        } else if self.options().allows_two_writers {
            return None;
        }
        let is_shared = |mount: &&Mount| {
            self.replicas() > Some(1) && self.volume_name(mount, 1) == self.volume_name(mount, 2)
        };
        let mut own = container.mounts.iter().filter(|mount| !is_shared(mount));
        own.find_map(|mount| match &mount.source {
            MountSource::Volume { name, .. } if !mount.read_only && name.is_some() => {
                Some(OneWriter::Data(&mount.target))
            }
            MountSource::Bind { .. } => mount.written_host_path().map(OneWriter::Data),
            MountSource::Volume { .. } | MountSource::Tmpfs { .. } => None,
        })
    }

    /// Where a store of a project mounts a volume that several replicas would write to at once.
    pub(crate) fn contested_data(&self) -> Option<&str> {
        let options = self.options();
        let is_one_copy = matches!(options.volumes.policy, Some(Policy::Move | Policy::Wait));
        if self.one_writer() != Some(OneWriter::Store)
            || self.replicas() <= Some(1)
            || !is_one_copy
            || options.allows_two_writers
        {
            return None;
        }
        let mut written = self.task.container.mounts.iter().filter(|it| !it.read_only);
        let shared = written.find(|mount| {
            matches!(mount.source, MountSource::Volume { name: Some(_), .. })
                && self.volume_name(mount, 1) == self.volume_name(mount, 2)
        });
        shared.map(|mount| mount.target.as_str())
    }
}
