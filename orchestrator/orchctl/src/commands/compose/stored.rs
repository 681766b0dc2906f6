//! Reads a project's record from the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use orch_api_types::ServiceSpec;
use orch_api_types::orch::{self, NodeVolume, StackVolumes};
use orch_project::Names;
use orch_project::labels::NAMESPACE;
use orch_project::record::Record;
use orch_project::selection::Selection;
use serde_json::json;

use crate::client::{Client, segment};
use crate::model::Service;
use crate::output;
use crate::stack::full_name;

const POLL: Duration = Duration::from_millis(200);

/// A project as the cluster has it.
#[derive(Debug, Clone)]
pub struct StoredProject {
    pub name: String,
    /// The version of the record, or 0 if the cluster has none.
    pub version: u64,
    pub record: Record,
    /// Its services, by their names in the cluster.
    pub services: BTreeMap<String, Service>,
    /// Why `stack prune` spares it.
    pub kept_because: Option<String>,
    /// The services that unfinished plans have yet to change.
    pending: Names,
}

impl StoredProject {
    /// Call this before any other read that a plan rests on, so that the version covers that too.
    pub async fn read(client: &Client, name: &str) -> Result<Self> {
        let stack = read_stack(client, name).await?;
        let filters = json!({"label": [format!("{NAMESPACE}={name}")]}).to_string();
        let call = client.get("/services").query("filters", &filters);
        let services: Vec<Service> = call.json().await?;
        let mut record = stack.record;
        let services = BTreeMap::from_iter(
            services
                .into_iter()
                .map(|service| (service.spec.name.clone(), service)),
        );
        // A service may have been removed between the two reads.
        record
            .services
            .retain(|name, _| services.contains_key(name));
        Ok(Self {
            name: name.to_owned(),
            version: stack.version,
            record,
            services,
            kept_because: stack.kept_because,
            pending: stack.pending_services,
        })
    }

    /// The selected services that another command is about to create. Stopping them prevents that.
    pub fn upcoming(&self, selection: &Selection) -> impl Iterator<Item = String> {
        let prefix = full_name(&self.name, "");
        let upcoming = self.pending.iter().filter(move |name| {
            !self.services.contains_key(*name)
                && name
                    .strip_prefix(&prefix)
                    .is_some_and(|key| selection.includes(key))
        });
        upcoming.cloned()
    }

    /// The specs of its services.
    pub fn specs(&self) -> Vec<&ServiceSpec> {
        self.services
            .values()
            .map(|service| &service.spec)
            .collect()
    }

    /// Those of its services with these names, by their names in the Compose files.
    pub fn by_key(&self, names: &Names) -> BTreeMap<String, Service> {
        let entry = |name: &String| {
            Some((
                self.record.services.get(name)?.key.clone(),
                self.services.get(name)?.clone(),
            ))
        };
        names.iter().filter_map(entry).collect()
    }

    /// Asks the nodes for the project's volumes, and takes up those that the record lacks.
    pub async fn ask_nodes(&mut self, client: &Client) -> Result<StackVolumes> {
        let call = client.get_orch(&format!("/stacks/{}/volumes", segment(&self.name)));
        let found: StackVolumes = call
            .query("prefixed", "1")
            .query("copies", "1")
            .json()
            .await?;
        self.take_up(&found.volumes);
        Ok(found)
    }

    /// Takes up those of the nodes' volumes that the record lacks.
    pub fn take_up(&mut self, volumes: &[NodeVolume]) {
        for copy in volumes {
            self.record
                .take_up_volume(&self.name, &copy.name, &copy.labels);
        }
    }
}

pub async fn read_stack(client: &Client, name: &str) -> Result<orch::Stack> {
    Ok(client
        .get_orch(&format!("/stacks/{}/record", segment(name)))
        .json()
        .await?)
}

/// Waits while nodes delete volumes of a project. The leader ends that in time.
pub async fn await_deletion(client: &Client, name: &str) -> Result<()> {
    while read_stack(client, name).await?.is_deleting {
        output::warn_once(&format!(
            "Waiting for another command to delete volumes of {name}"
        ));
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
