//! `compose images`: the image of each replica, as its node's engine describes it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::args::{ComposeImages, ImagesFormat};
use crate::client::{Client, segment};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::replicas::Snapshot;
use crate::commands::lookup;
use crate::format::{align, decimal_size, human_duration};
use crate::model::{Service, Task};
use crate::{output, view};

/// An image as inspected. A caller without the right to that gets only its ID.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Image {
    id: String,
    os: String,
    architecture: String,
    size: u64,
    created: String,
}

/// A line of the list, with the fields of Compose's JSON.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    #[serde(rename = "ID")]
    id: String,
    container_name: String,
    repository: String,
    tag: String,
    platform: String,
    size: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    created: String,
}

pub async fn run(
    cluster: &Cluster,
    services: BTreeMap<String, Service>,
    args: &ComposeImages,
) -> Result<()> {
    let snapshot = Snapshot::of(cluster, services).await?;
    let nodes = lookup::hostnames(&cluster.client).await?;
    let (mut entries, mut images) = (Vec::new(), BTreeMap::new());
    for service in snapshot.services.values() {
        let tasks = snapshot.replicas(service);
        if tasks.is_empty() && service.stopped {
            let reference = &service.spec.task_template.container_spec.image;
            entries.push(Entry::new(service.spec.name.clone(), reference, None));
        }
        for task in tasks {
            let reference = &task.spec.container_spec.image;
            let image = images.entry((&task.node_id, reference)).or_insert(None);
            if image.is_none() {
                *image = inspect(&cluster.client, task).await;
            }
            let node = nodes.get(&task.node_id).map_or("", String::as_str);
            let name = view::replica_name(service, task, node);
            entries.push(Entry::new(name, reference, image.clone()));
        }
    }
    if args.quiet {
        let mut ids = BTreeSet::from_iter(entries.iter().map(Entry::hexadecimal_id));
        ids.remove("");
        return Ok(ids.into_iter().try_for_each(output::line)?);
    } else if args.format == ImagesFormat::Json {
        return Ok(output::line(&serde_json::to_string(&entries)?)?);
    }
    let heading = "CONTAINER\tREPOSITORY\tTAG\tPLATFORM\tIMAGE ID\tSIZE\tCREATED";
    let mut lines = vec![heading.to_owned()];
    lines.extend(entries.iter().map(Entry::line));
    Ok(output::report(&align(&lines))?)
}

/// `None` without a container, or if its node cannot be asked. The list is useful all the same.
async fn inspect(client: &Client, task: &Task) -> Option<Image> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Container {
        image: String,
    }
    let container = &task.status.container_status.as_ref()?.container_id;
    let call = client.get(&format!("/containers/{}/json", segment(container)));
    let id = call.json::<Container>().await.ok()?.image;
    let call = client.get(&format!("/images/{}/json", segment(&id)));
    let image = call.json().await.unwrap_or_default();
    Some(Image { id, ..image })
}

impl Entry {
    /// Without an `image`, the digest in the `reference` stands for its ID.
    fn new(container_name: String, reference: &str, image: Option<Image>) -> Self {
        let (name, digest) = reference.split_once('@').unwrap_or((reference, ""));
        let (repository, tag) = match name.rsplit_once(':') {
            Some((repository, tag)) if !tag.contains('/') => (repository, tag),
            Some(_) | None => (name, "latest"),
        };
        let image = image.unwrap_or_else(|| Image {
            id: digest.to_owned(),
            ..Image::default()
        });
        let platform = format!("{}/{}", image.os, image.architecture);
        Self {
            id: image.id,
            container_name,
            repository: repository.to_owned(),
            tag: tag.to_owned(),
            platform: platform.trim_matches('/').to_owned(),
            size: image.size,
            created: image.created,
        }
    }

    fn hexadecimal_id(&self) -> &str {
        self.id.rsplit(':').next().unwrap_or_default()
    }

    fn line(&self) -> String {
        let created = self
            .created
            .parse::<Timestamp>()
            .map_or("N/A".to_owned(), |time| {
                let age = Timestamp::now().as_second() - time.as_second();
                format!("{} ago", human_duration(age))
            });
        let size = match self.size {
            0 => "N/A".to_owned(),
            size => decimal_size(size),
        };
        let id = format!("{:.12}", self.hexadecimal_id());
        let cells = [
            &self.container_name,
            &self.repository,
            &self.tag,
            &self.platform,
            &id,
            &size,
            &created,
        ];
        cells.map(String::as_str).join("\t")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_is_split_at_its_tag_and_not_at_a_port() {
        for (reference, expected) in [
            ("redis:7@sha256:ab", ["redis", "7", "ab"]),
            ("host:5000/app", ["host:5000/app", "latest", ""]),
            ("host:5000/app:v1", ["host:5000/app", "v1", ""]),
        ] {
            let entry = Entry::new(String::new(), reference, None);
            let parts = [&*entry.repository, &*entry.tag, entry.hexadecimal_id()];
            assert_eq!(parts, expected);
        }
    }
}
