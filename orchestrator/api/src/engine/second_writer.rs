//! Keeps Docker Compose from starting a second copy of a project on that project's data.
//!
//! `docker compose up` can reach a node through a context. Compose does not recognize tasks, and
//! would run another database on the same files.

use std::collections::BTreeMap;

use http::StatusCode;
use orch_core::networking::network::policy::ONE_OFF;
use orch_project::labels::PROJECT;
use orchd_node::engine::labels;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::upstream::Upstream;
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NewContainer {
    labels: BTreeMap<String, String>,
    host_config: HostConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    /// Each is `SOURCE:TARGET[:OPTIONS]`.
    binds: Option<Vec<String>>,
    mounts: Option<Vec<Mount>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Mount {
    source: String,
    read_only: bool,
}

impl Mount {
    fn of_bind(bind: &str) -> Self {
        let mut parts = bind.split(':');
        let source = parts.next().unwrap_or_default().to_owned();
        let options = parts.nth(1).unwrap_or_default();
        Self {
            source,
            read_only: options.split(',').any(|option| option == "ro"),
        }
    }

    fn writes_named_volume(&self) -> bool {
        !self.read_only && !self.source.is_empty() && !self.source.starts_with('/')
    }
}

/// The container of a service of Docker Compose.
#[derive(Debug, PartialEq)]
struct Writer {
    project: String,
    /// The named volumes to which it can write.
    volumes: Vec<String>,
}

impl Writer {
    /// One-off containers do not count, because they share a service's volumes under Compose too.
    fn of(request: &Value) -> Option<Self> {
        let container = NewContainer::deserialize(request).ok()?;
        if container.labels.get(ONE_OFF)? != "False" {
            return None;
        }
        let HostConfig { binds, mounts } = container.host_config;
        let binds = binds.iter().flatten().map(|bind| Mount::of_bind(bind));
        let mounts = binds.chain(mounts.unwrap_or_default());
        let written = mounts.filter(Mount::writes_named_volume);
        Some(Self {
            project: container.labels.get(PROJECT)?.clone(),
            volumes: written.map(|mount| mount.source).collect(),
        })
    }
}

/// Refuses the body of a `POST /containers/create` from Docker Compose, if the container could
/// write to a volume that a running task of the project with the same name has mounted.
pub async fn refuse(upstream: &Upstream, request: &Value) -> Result<(), ApiError> {
    let Some(Writer { project, volumes }) = Writer::of(request) else {
        return Ok(());
    };
    let task_labels = [
        labels::TASK_ID.to_owned(),
        format!("{}={project}", labels::STACK),
    ];
    for volume in volumes {
        let filters = json!({ "volume": [volume], "label": task_labels }).to_string();
        let filters = utf8_percent_encode(&filters, NON_ALPHANUMERIC);
        let path = format!("/containers/json?filters={filters}");
        if upstream.get(&path).await?.get(0).is_some() {
            let message = format!(
                "the cluster already runs project {project} on the volume {volume}, and a second \
                 container could corrupt its data. Use \"orchctl compose\" for the cluster, or \
                 \"docker --context default compose\" for your own machine"
            );
            return Err(ApiError::new(StatusCode::CONFLICT, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writable_named_volumes_of_a_compose_service_count() {
        let request = |labels: Value| {
            json!({"Labels": labels, "HostConfig": {
                "Binds": ["a:/a", "b:/b:rw,z", "c:/c:z,ro", "/host:/d"],
                "Mounts": [
                    {"Type": "volume", "Source": "e", "Target": "/e"},
                    {"Type": "volume", "Source": "f", "Target": "/f", "ReadOnly": true},
                    {"Type": "volume", "Target": "/anonymous"},
                ],
            }})
        };
        let service = Writer::of(&request(json!({PROJECT: "shop", ONE_OFF: "False"})));
        let expected = Writer {
            project: "shop".to_owned(),
            volumes: ["a", "b", "e"].map(str::to_owned).into(),
        };
        assert_eq!(service, Some(expected));
        for labels in [json!({PROJECT: "shop", ONE_OFF: "True"}), Value::Null] {
            assert_eq!(Writer::of(&request(labels)), None);
        }
    }
}
