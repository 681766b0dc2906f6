//! The engine's volumes.

use std::collections::BTreeSet;

use bollard::models::Volume;
use bollard::query_parameters::{ListVolumesOptions, RemoveVolumeOptions};
use orch_content::unpack::Directory;
use orch_core::objects::options::files::{FilesMode, VolumeFiles};
use orch_core::objects::{HostVolumes, Labels, VolumeMark, is_on_server};

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError};

/// A volume of the engine.
#[derive(Debug, Clone)]
pub struct EngineVolume {
    /// Its name.
    pub name: String,
    /// Its labels, which are those of the mount that created it.
    pub labels: Labels,
    /// Its directory, if it has the driver `local`.
    pub directory: Directory,
}

impl EngineVolume {
    fn of(volume: &Volume) -> Self {
        Self {
            name: volume.name.clone(),
            labels: volume.labels.clone().into_iter().collect(),
            directory: Directory(volume.mountpoint.clone().into()),
        }
    }

    /// The mode with which it was created, if orchd puts files into it.
    pub fn files_mode(&self) -> Option<FilesMode> {
        Some(VolumeFiles::from_labels(&self.labels).ok()??.mode)
    }

    /// Whether it is writable, and still has only the files that orchd has put there.
    pub async fn is_unchanged(&self) -> bool {
        let directory = self.directory.clone();
        self.files_mode()
            .is_some_and(|mode| mode != FilesMode::ReadOnly)
            && tokio::task::spawn_blocking(move || directory.is_unchanged())
                .await
                .unwrap_or(false)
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
    /// for them.
    pub async fn local_volumes(&self) -> Result<HostVolumes, EngineError> {
        let mut volumes = self.list_volumes().await?;
        volumes.retain(|volume| EngineVolume::of(volume).files_mode() != Some(FilesMode::ReadOnly));
        let mut unchanged = BTreeSet::new();
        for volume in &volumes {
            if EngineVolume::of(volume).is_unchanged().await {
                unchanged.insert(VolumeMark::of(&volume.name));
            }
        }
        let shared = volumes.iter().filter(|volume| is_shared(volume));
        let shared = shared.map(|volume| VolumeMark::of(&volume.name)).collect();
        let local = volumes
            .into_iter()
            .filter(|volume| volume.driver == "local");
        Ok(HostVolumes {
            shared,
            unchanged,
            ..HostVolumes::of(local.filter_map(named).collect())
        })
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
    let name = volume.name;
    let is_anonymous = name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit());
    (!is_anonymous).then_some(name)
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
        let volumes = Engine::new(&socket).local_volumes().await.unwrap();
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
