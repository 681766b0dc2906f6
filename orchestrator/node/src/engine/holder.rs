//! The idle container that keeps the engine from pruning volumes.
//!
//! Its image is empty, and it runs the host's `sleep`. So it needs no registry, and is the same on
//! every architecture.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use bollard::body_full;
use bollard::models::{
    ContainerCreateBody, ContainerSummaryStateEnum, HostConfig, HostConfigLogConfig, Mount,
    MountType, MountVolumeOptions, RestartPolicy, RestartPolicyNameEnum,
};
use bollard::query_parameters::{CreateImageOptionsBuilder, ListContainersOptionsBuilder};
use bytes::Bytes;
use futures_util::TryStreamExt as _;

use super::container::{NewContainer, labels};
use super::{CALL_TIMEOUT, Engine, EngineError};

const LABEL: &str = "orch.volume-holder";
const NAME: &str = "orchd-volume-holder";
/// No registry can have this name, so an updater such as Watchtower pulls nothing in its place.
const IMAGE: &str = "orchd.invalid/volume-holder:1";
const EMPTY_ARCHIVE: &[u8] = &[0; 1024];
const PROGRAM_DIRECTORIES: [&str; 4] = ["/bin", "/lib", "/lib64", "/usr"];
const UNPRIVILEGED_USER: &str = "65534:65534";

/// A container that only holds volumes.
#[derive(Debug, Clone)]
pub struct Holder {
    /// Its ID.
    pub id: String,
    /// Whether it runs. Otherwise a prune removes it.
    pub is_running: bool,
    /// The volumes that it mounts.
    pub volumes: BTreeSet<String>,
}

/// Whether a container with these labels is a holder. A service can give its tasks any label.
pub(super) fn is_holder(labels: &HashMap<String, String>) -> bool {
    labels.contains_key(LABEL) && !labels.contains_key(labels::TASK_ID)
}

impl Engine {
    /// All holders. There are two while one replaces the other.
    pub async fn holders(&self) -> Result<Vec<Holder>, EngineError> {
        let filters = HashMap::from([("label", vec![LABEL])]);
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&filters);
        let docker = self.docker(CALL_TIMEOUT)?;
        let listed = docker.list_containers(Some(options.build())).await;
        let mut listed = listed.map_err(self.error())?;
        listed.retain(|found| found.labels.as_ref().is_some_and(is_holder));
        let holders = listed.into_iter().filter_map(|found| {
            let mounts = found.mounts.into_iter().flatten();
            let names = mounts.filter_map(|mount| mount.name);
            Some(Holder {
                id: found.id?,
                is_running: found.state == Some(ContainerSummaryStateEnum::RUNNING),
                volumes: names.filter(|name| !name.is_empty()).collect(),
            })
        });
        Ok(holders.collect())
    }

    /// Starts another holder. The engine creates those of the volumes that are missing.
    pub async fn start_holder(&self, volumes: &BTreeSet<String>) -> Result<(), EngineError> {
        if self.inspect_image(IMAGE).await?.is_none() {
            let options = CreateImageOptionsBuilder::new().from_src("-").repo(IMAGE);
            let archive = body_full(Bytes::from_static(EMPTY_ARCHIVE));
            let docker = self.docker(CALL_TIMEOUT)?;
            let messages = docker.create_image(Some(options.build()), Some(archive), None);
            messages
                .try_collect::<Vec<_>>()
                .await
                .map_err(self.error())?;
        }
        let name = format!("{NAME}-{:08x}", rand::random::<u32>());
        let new = NewContainer {
            name: name.clone(),
            body: holder_body(volumes),
            further_networks: Vec::new(),
        };
        self.create_container(new).await?;
        let started = self.start_container(&name).await;
        if started.is_err() {
            self.remove_container(&name).await?;
        }
        started
    }

    /// Removes all holders, and their image.
    pub async fn remove_holders(&self) -> Result<(), EngineError> {
        for holder in self.holders().await? {
            self.remove_container(&holder.id).await?;
        }
        if let Err(error) = self.remove_image(IMAGE).await {
            tracing::debug!(%error, "the volume holder's empty image is left");
        }
        Ok(())
    }
}

fn holder_body(volumes: &BTreeSet<String>) -> ContainerCreateBody {
    let read_only = |typ, source: &str, target: String| Mount {
        typ: Some(typ),
        source: Some(source.to_owned()),
        target: Some(target),
        read_only: Some(true),
        ..Mount::default()
    };
    let programs = PROGRAM_DIRECTORIES
        .into_iter()
        .filter(|path| Path::new(path).exists())
        .map(|path| read_only(MountType::BIND, path, path.to_owned()));
    let volumes = volumes.iter().map(|name| Mount {
        volume_options: Some(MountVolumeOptions {
            no_copy: Some(true),
            ..MountVolumeOptions::default()
        }),
        ..read_only(MountType::VOLUME, name, format!("/volumes/{name}"))
    });
    let host_config = HostConfig {
        mounts: Some(programs.chain(volumes).collect()),
        // The engine starts such a container before it takes requests, even without orchd.
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::ALWAYS),
            maximum_retry_count: None,
        }),
        network_mode: Some("none".to_owned()),
        readonly_rootfs: Some(true),
        cap_drop: Some(vec!["ALL".to_owned()]),
        security_opt: Some(vec!["no-new-privileges".to_owned()]),
        init: Some(false),
        log_config: Some(HostConfigLogConfig {
            typ: Some("none".to_owned()),
            config: None,
        }),
        ..HostConfig::default()
    };
    ContainerCreateBody {
        image: Some(IMAGE.to_owned()),
        cmd: Some(vec!["/bin/sleep".to_owned(), "infinity".to_owned()]),
        user: Some(UNPRIVILEGED_USER.to_owned()),
        labels: Some(HashMap::from([(LABEL.to_owned(), String::new())])),
        // As the first process it ignores SIGTERM, which would delay the engine's shutdown.
        stop_signal: Some("SIGKILL".to_owned()),
        host_config: Some(host_config),
        ..ContainerCreateBody::default()
    }
}
