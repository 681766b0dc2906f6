//! The engine's volumes.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;

use bollard::models::{ContainerSummaryStateEnum, Mount, Volume, VolumeCreateRequest};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListVolumesOptions, RemoveVolumeOptions,
};
use orch_content::unpack::{Directory, Writes};
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::objects::options::files::{FilesMode, VolumeFiles};
use orch_core::objects::token::OWNER_LABELS;
use orch_core::objects::{HostVolumes, Labels, VolumeMark, is_on_server};

use super::container::labels;
use super::error::found;
use super::holder::is_holder;
use super::values::unsorted;
use super::{CALL_TIMEOUT, Engine, EngineError};

/// Owners of volumes that are reported. Every manager stores those of every node.
const MAX_OWNERS: usize = 1000;

/// A volume of the engine.
#[derive(Debug, Clone)]
pub struct EngineVolume {
    /// Its name.
    pub name: String,
    /// Its labels, which are those of the mount that created it.
    pub labels: Labels,
    /// Its directory, if it has the driver `local`.
    pub directory: Directory,
    /// Whether it has the driver `local`.
    pub is_local: bool,
    /// Whether it has driver options, so that its data is on a device, a server or another path.
    pub has_options: bool,
}

/// A container that has a volume.
#[derive(Debug, Clone)]
pub struct VolumeUser {
    /// Its ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it has a process, or is about to be restarted.
    pub is_running: bool,
    /// Whether it is frozen.
    pub is_paused: bool,
    /// Whether it can write to the volume.
    pub can_write: bool,
    /// The node and the task whose container it is.
    pub task: Option<(NodeId, TaskId)>,
}

/// A running task's mount of a volume with shipped files.
#[derive(Debug, Clone)]
pub struct LiveMount {
    /// The container's first process.
    pub pid: i64,
    /// Its path in the container.
    pub target: PathBuf,
    /// The part of the volume that is there. It is empty for the whole.
    pub subpath: PathBuf,
    /// The version of the files that the task was started with.
    pub files: VolumeFiles,
}

impl LiveMount {
    fn of(pid: i64, mount: Mount) -> Option<Self> {
        let options = mount.volume_options?;
        let labels = options.labels?.into_iter().collect();
        Some(Self {
            pid,
            target: mount.target?.into(),
            subpath: options.subpath.unwrap_or_default().into(),
            files: VolumeFiles::from_labels(&labels).ok()??,
        })
    }
}

impl EngineVolume {
    fn of(volume: &Volume) -> Self {
        Self {
            name: volume.name.clone(),
            labels: volume.labels.clone().into_iter().collect(),
            directory: Directory(volume.mountpoint.clone().into()),
            is_local: volume.driver == "local",
            has_options: !volume.options.is_empty(),
        }
    }

    /// Whether the engine has named it.
    pub fn is_anonymous(&self) -> bool {
        is_anonymous(&self.name)
    }

    /// The mode with which it was created, if orchd puts files into it.
    pub fn files_mode(&self) -> Option<FilesMode> {
        Some(VolumeFiles::from_labels(&self.labels).ok()??.mode)
    }

    /// Whether it is writable, and still has only the files that orchd has put there.
    pub async fn is_unchanged(&self) -> bool {
        self.writes().await == Writes::None
    }

    /// What tasks have done to it. Without writable files from orchd, all of it is theirs.
    pub async fn writes(&self) -> Writes {
        if self
            .files_mode()
            .is_none_or(|mode| mode == FilesMode::ReadOnly)
        {
            return Writes::Content;
        }
        let directory = self.directory.clone();
        let writes = tokio::task::spawn_blocking(move || directory.writes());
        writes.await.unwrap_or(Writes::Content)
    }
}

impl Engine {
    /// All volumes.
    pub async fn volumes(&self) -> Result<Vec<EngineVolume>, EngineError> {
        Ok(self
            .list_volumes()
            .await?
            .iter()
            .map(EngineVolume::of)
            .collect())
    }

    /// The volume with this name, if there is one.
    pub async fn volume(&self, name: &str) -> Result<Option<EngineVolume>, EngineError> {
        let volume = self.docker(CALL_TIMEOUT)?.inspect_volume(name).await;
        Ok(found(volume.map_err(self.error()))?
            .as_ref()
            .map(EngineVolume::of))
    }

    /// Creates a volume, unless there is one with this name.
    pub async fn create_volume(
        &self,
        name: &str,
        labels: &Labels,
    ) -> Result<EngineVolume, EngineError> {
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            labels: Some(unsorted(labels)),
            ..VolumeCreateRequest::default()
        };
        let created = self.docker(CALL_TIMEOUT)?.create_volume(request).await;
        Ok(EngineVolume::of(&created.map_err(self.error())?))
    }

    /// Where running tasks have a volume with shipped files.
    pub async fn live_mounts(&self, name: &str) -> Result<Vec<LiveMount>, EngineError> {
        let mut live = Vec::new();
        for user in self.volume_users(name).await? {
            let Some(seen) = self.inspect(&user.id).await? else {
                continue;
            };
            let pid = seen.state.and_then(|state| state.pid).unwrap_or_default();
            let mounts = seen.host_config.and_then(|config| config.mounts);
            for mount in mounts.unwrap_or_default() {
                if mount.source.as_deref() == Some(name) {
                    live.extend(LiveMount::of(pid, mount));
                }
            }
        }
        Ok(live)
    }

    /// The running containers that mount a volume, whoever has started them, except for the holder.
    pub async fn volume_users(&self, name: &str) -> Result<Vec<VolumeUser>, EngineError> {
        let mut users = self.volume_containers(name).await?;
        users.retain(|user| user.is_running);
        Ok(users)
    }

    /// The same with those that do not run.
    pub async fn volume_containers(&self, name: &str) -> Result<Vec<VolumeUser>, EngineError> {
        use ContainerSummaryStateEnum::{PAUSED, RESTARTING, RUNNING};
        let filters = HashMap::from([("volume", vec![name])]);
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&filters);
        let docker = self.docker(CALL_TIMEOUT)?;
        let listed = docker.list_containers(Some(options.build())).await;
        let users = listed
            .map_err(self.error())?
            .into_iter()
            .filter(|found| !found.labels.as_ref().is_some_and(is_holder))
            .filter_map(|found| {
                let label = |key| found.labels.as_ref()?.get(key);
                let node = label(labels::NODE_ID).and_then(|id| NodeId::parse(id).ok());
                let name_of_container = found.names.as_ref()?.first()?;
                let labels = found.labels.as_ref();
                let task = labels.and_then(|labels| super::task_of(name_of_container, labels));
                let mut mounts = found.mounts.iter().flatten();
                let can_write = mounts
                    .any(|mount| mount.name.as_deref() == Some(name) && mount.rw != Some(false));
                Some(VolumeUser {
                    can_write,
                    task: node.zip(task),
                    name: found.names?.first()?.trim_start_matches('/').to_owned(),
                    id: found.id?,
                    is_running: matches!(found.state, Some(RUNNING | PAUSED | RESTARTING)),
                    is_paused: found.state == Some(PAUSED),
                })
            });
        Ok(users.collect())
    }

    /// Removes a volume with its data. Fails if a container has it.
    pub async fn remove_volume(&self, name: &str) -> Result<(), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let removed = docker
            .remove_volume(name, None::<RemoveVolumeOptions>)
            .await;
        found(removed.map_err(self.error())).map(drop)
    }

    async fn list_volumes(&self) -> Result<Vec<Volume>, EngineError> {
        let listed = self
            .docker(CALL_TIMEOUT)?
            .list_volumes(None::<ListVolumesOptions>)
            .await;
        Ok(listed.map_err(self.error())?.volumes.unwrap_or_default())
    }

    /// The volumes that only this host has. Anonymous volumes are left out, because no service asks
    /// for them. Also returns the volumes that it has looked at.
    pub async fn local_volumes(&self) -> Result<(HostVolumes, Vec<EngineVolume>), EngineError> {
        let mut volumes = self.list_volumes().await?;
        volumes.retain(|volume| EngineVolume::of(volume).files_mode() != Some(FilesMode::ReadOnly));
        let mut unchanged = BTreeSet::new();
        let listed = Vec::from_iter(volumes.iter().map(EngineVolume::of));
        for volume in &listed {
            if volume.is_unchanged().await {
                unchanged.insert(VolumeMark::of(&volume.name));
            }
        }
        let shared = volumes.iter().filter(|volume| is_shared(volume));
        let shared = shared.map(|volume| VolumeMark::of(&volume.name)).collect();
        let owners = volumes
            .iter()
            .flat_map(|volume| OWNER_LABELS.map(|it| volume.labels.get(it)));
        let stacks: BTreeSet<String> = owners.flatten().cloned().collect();
        let local = volumes
            .into_iter()
            .filter(|volume| volume.driver == "local");
        let described = HostVolumes {
            shared,
            unchanged,
            stacks: stacks.into_iter().take(MAX_OWNERS).collect(),
            ..HostVolumes::of(local.filter_map(named).collect())
        };
        Ok((described, listed))
    }
}

/// Whether a volume's data is outside of this host. A spec does not say so if the volume was
/// created beforehand.
fn is_shared(volume: &Volume) -> bool {
    let device = volume.options.get("device");
    volume.driver != "local" || device.is_some_and(|device| is_on_server(device))
}

/// The name of a volume that has one. Anonymous volumes are named by 64 hexadecimal digits.
///
/// A volume with options counts too, even if its files are on a server: another host would make a
/// new, empty volume of that name.
fn named(volume: Volume) -> Option<String> {
    Some(volume.name).filter(|name| !is_anonymous(name))
}

fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn each_of_5000_volumes_of_the_engine_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let engine = axum::Router::new().fallback(async || {
            let volume = |number| {
                json!({
                    "Name": format!("v{number}"),
                    "Driver": "local",
                    "Mountpoint": "",
                    "Labels": {},
                    "Options": {},
                    "Scope": "local",
                })
            };
            let volumes: Vec<_> = (0..5000).map(volume).collect();
            axum::Json(json!({ "Volumes": volumes }))
        });
        let serving = tokio::spawn(async move { axum::serve(listener, engine).await });
        let (volumes, _) = Engine::new(&socket).local_volumes().await.unwrap();
        serving.abort();
        assert_eq!(volumes.names.len() + volumes.marks.len(), 5000);
    }

    #[test]
    fn only_named_volumes_are_reported() {
        let volume = |name: &str, option: Option<&str>| {
            let options = option.map(|text| ("type".to_owned(), text.to_owned()));
            named(Volume {
                name: name.to_owned(),
                options: options.into_iter().collect(),
                ..Volume::default()
            })
        };
        assert_eq!(volume("shop_data", None), Some("shop_data".to_owned()));
        assert_eq!(
            volume("shop_data", Some("nfs")),
            Some("shop_data".to_owned())
        );
        assert_eq!(volume(&"0123456789abcdef".repeat(4), None), None);
    }
}
