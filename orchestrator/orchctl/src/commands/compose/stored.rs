//! Reads a project's record: from the leader, or from the released labels below feature level 6.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use orch_api_types::orch::{self, StackVolumes, Versions};
use orch_api_types::{Labels, Mount};
use orch_stack::Names;
use orch_stack::labels::{
    HOME_SUFFIX, MOUNTS, NAMESPACE, PROJECT, SERVICE, adopted_volumes, is_of_replica, is_stopped,
};
use orch_stack::record::{self, Record};
use orch_stack::selection::Selection;
use orch_stack::translate::{Objects, ServiceFacts};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::client::{self, Client, segment};
use crate::model::{Network, Service, StoredFile};
use crate::output;
use crate::spec::schedule;
use crate::stack::full_name;

/// The feature level from which the cluster stores projects, and its leader carries out plans.
pub const STORED_STACKS: u32 = 6;
const POLL: Duration = Duration::from_millis(200);

/// A project as the cluster has it.
#[derive(Debug, Clone)]
pub struct StoredProject {
    pub name: String,
    /// The cluster's feature level.
    pub level: u32,
    pub source: Source,
    pub record: Record,
    /// Its services, by their names in the cluster.
    pub services: BTreeMap<String, Service>,
    /// The services that unfinished plans have yet to change.
    pending: Names,
}

/// Where a record comes from.
#[derive(Debug, Clone)]
pub enum Source {
    /// The cluster stores it, with this version.
    Leader(u64),
    /// It was translated from these objects.
    Labels(Objects),
}

impl StoredProject {
    /// Call this before any other read that a plan rests on, so that the version covers that too.
    pub async fn read(client: &Client, name: &str) -> Result<Self> {
        let level = client.get_orch("/versions").json::<Versions>().await?.level;
        let stack = if level >= STORED_STACKS {
            Some(read_stack(client, name).await?)
        } else {
            None
        };
        let services: Vec<Service> =
            labeled(client, "/services", &[format!("{NAMESPACE}={name}")]).await?;
        let pending = stack
            .iter()
            .flat_map(|stack| stack.pending_services.clone())
            .collect();
        let (source, mut record) = match stack {
            Some(stack) => (Source::Leader(stack.version), stack.record),
            None => {
                let (objects, mut record) = (
                    read_objects(client, name, &services).await?,
                    Record::default(),
                );
                record.take_up(&objects);
                (Source::Labels(objects), record)
            }
        };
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
            level,
            source,
            record,
            services,
            pending,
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
        if let Source::Labels(objects) = &mut self.source {
            // Only the leader renders templates.
            for (mount, names) in objects
                .services
                .iter_mut()
                .flat_map(|service| &mut service.mounts)
            {
                let replicas = found
                    .volumes
                    .iter()
                    .filter(|copy| is_of_replica(&copy.name, &mount.source));
                names.extend(replicas.map(|copy| copy.name.clone()));
            }
            self.record.take_up(objects);
        }
        for copy in &found.volumes {
            self.record
                .take_up_volume(&self.name, &copy.name, &copy.labels);
        }
        Ok(found)
    }
}

async fn read_stack(client: &Client, name: &str) -> Result<orch::Stack> {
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

async fn labeled<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    labels: &[String],
) -> Result<Vec<T>> {
    let filters = json!({"label": labels}).to_string();
    Ok(client.get(path).query("filters", &filters).json().await?)
}

async fn read_objects(client: &Client, stack: &str, services: &[Service]) -> Result<Objects> {
    let of_stack = [format!("{NAMESPACE}={stack}")];
    let networks: Vec<Network> = labeled(client, "/networks", &of_stack).await?;
    let secrets: Vec<StoredFile> = labeled(client, "/secrets", &of_stack).await?;
    let mut configs: Vec<StoredFile> = labeled(client, "/configs", &of_stack).await?;
    configs.extend(
        labeled(
            client,
            "/configs",
            &[format!("{PROJECT}={stack}"), MOUNTS.to_owned()],
        )
        .await?,
    );
    let home = client.get(&format!("/configs/{}{HOME_SUFFIX}", segment(stack)));
    let home = match home.json::<StoredFile>().await {
        Err(error) if error.is_not_found() || error.is_forbidden() => Labels::new(),
        found => found?.spec.labels,
    };
    Ok(Objects {
        stack: stack.to_owned(),
        services: services.iter().map(facts).collect::<Result<_>>()?,
        networks: networks.into_iter().map(|network| network.name).collect(),
        secrets: secrets.into_iter().map(|secret| secret.spec.name).collect(),
        configs: configs
            .into_iter()
            .map(|config| (config.spec.name, config.spec.labels))
            .collect(),
        home,
    })
}

fn facts(service: &Service) -> Result<ServiceFacts> {
    let (spec, container) = (&service.spec, &service.spec.task_template.container_spec);
    let with_names = |mount: &Mount| {
        let mut names = Names::from_iter(adopted_volumes(&mount.source).into_values());
        if !mount.source.is_empty() && !mount.source.contains("{{") {
            names.insert(mount.source.clone());
        }
        Ok((client::from_value::<record::Mount>(json!(mount))?, names))
    };
    Ok(ServiceFacts {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        image: container.image.clone(),
        created_at: nanoseconds(&service.created_at)?,
        is_stopped: is_stopped(&spec.labels, &spec.task_template.placement.constraints),
        is_scheduled: schedule::is_asked(&spec.labels),
        host_names: Names::new(),
        container_key: container.labels.get(SERVICE).cloned(),
        mounts: container
            .mounts
            .iter()
            .map(with_names)
            .collect::<Result<_>>()?,
        ..ServiceFacts::default()
    })
}

/// A time of the API, in nanoseconds since the Unix epoch.
pub fn nanoseconds(time: &str) -> Result<u64> {
    Ok(time
        .parse::<jiff::Timestamp>()?
        .as_nanosecond()
        .try_into()?)
}
