//! Says where the project's directories live, and how they differ from the local ones.

use std::time::Duration;

use anyhow::{Context as _, Result};
use orch_api_types::orch::NodeVolume;
use tokio::time::timeout;

use crate::args::ProjectFlags;
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::data::comparison::Intent;
use crate::commands::compose::data::files::{self, Files, MAX_NAMED, summary, sync_advice};
use crate::commands::compose::deployed;
use crate::commands::compose::stored::StoredProject;
use crate::commands::compose::tool::Tool;
use crate::project::Project;
use crate::project::directory::{Mode, shown};
use crate::{advice, output};

/// How long a silent node may hold up a command that sends no files.
const PATIENCE: Duration = Duration::from_secs(5);

impl Files {
    /// [`Self::describe_data`] after a deployment.
    pub async fn locate_data(&self, cluster: &Cluster, project: &Project) -> Result<()> {
        let mut outcomes = self.outcomes.values();
        let volumes = match outcomes.any(|it| it.shipment.mode != Mode::ReadOnly) {
            true => deployed::volumes(cluster, project).await?.volumes,
            false => Vec::new(),
        };
        self.describe_data(project, &volumes);
        Ok(())
    }

    /// Says where each directory that may have data lives, and which deployed files stay.
    pub fn describe_data(&self, project: &Project, volumes: &[NodeVolume]) {
        for (key, outcome) in &self.outcomes {
            let (path, volume) = (shown(key), project.volume_of(key));
            let (shipment, place) = (outcome.shipment, place_of(&volume, volumes));
            let ships_files = shipment
                .version
                .inventory
                .is_some_and(|it| it.shipped > Some(0));
            if shipment.is_data && !ships_files {
                output::diagnostic(&format!(
                    "{path} is data: it lives in the volume {volume}{place}"
                ));
            } else if shipment.mode == Mode::Auto && (shipment.is_data || outcome.is_new) {
                output::diagnostic(&format!(
                    "{path} lives in the volume {volume}{place}: what tasks write there does not \
                     reach the local copy"
                ));
            }
            if outcome.is_absent {
                output::diagnostic(&format!(
                    "{path} is missing or empty here, so it keeps its deployed files"
                ));
            } else if let Some(files) = summary(&outcome.paths(key, &outcome.lacking)) {
                output::diagnostic(&format!(
                    "{path} keeps what another checkout has deployed outside of Git: {files}"
                ));
            }
        }
    }

    /// Names the local files that differ from the cluster's, and that no deployment sends.
    pub fn warn_of_left_out(&self, project: &Project) {
        for (key, outcome) in &self.outcomes {
            if let Some(error) = &outcome.unreadable {
                output::warn_once(&format!(
                    "no local change of {} is deployed: {error}. If it is data, list it under \
                     x-orch.data",
                    shown(key)
                ));
            }
            // No hint may overwrite these, such as a database that the developer has too.
            let data = outcome.paths(key, outcome.unsent.intersection(&outcome.unsent_data));
            if let Some(files) = summary(&data) {
                output::warn_once(&format!(
                    "the cluster keeps what tasks have written to {files}, and does not get the \
                     local changes. List such data under x-orch.data"
                ));
            }
            let paths = outcome.paths(key, outcome.unsent.difference(&outcome.unsent_data));
            let Some(files) = summary(&paths) else {
                continue;
            };
            let volume = project.volume_of(key);
            let remedy = match project.is_only_given(key) {
                true => format!("remove the volume with \"orchctl volume rm {volume}\""),
                false => sync_advice(&paths[..paths.len().min(MAX_NAMED)]),
            };
            output::warn_once(&format!(
                "the cluster does not get {files}: what the project does not ship only fills a new \
                 volume. A file that is added to Git is shipped. To send it once, {remedy}"
            ));
        }
    }
}

/// For the commands that send no files: says which local changes these `services` do not get.
pub async fn warn_of_unsent(
    cluster: &Cluster,
    flags: &ProjectFlags,
    stored: &StoredProject,
    services: &[String],
) -> Result<()> {
    let mut project = Tool::find(flags)?.load_unchecked(services)?;
    let reading = timeout(PATIENCE, deployed::read(cluster, &project, stored));
    let deployed = reading.await.context("a node does not respond")??;
    files::nest(&mut project, &deployed)?;
    let needed = project.directories_of(&project.select(services, false)?);
    let (both, naming) = ((&project, &deployed), (&[][..], Intent::Name));
    let files = Files::read(&cluster.client, both, &needed, naming).await?;
    files.warn_of_left_out(&project);
    files.problems.iter().for_each(|it| output::warn_once(it));
    for (key, outcome) in &files.outcomes {
        let changes = outcome.changes.iter();
        let stale = outcome.paths(key, changes.filter(|it| !outcome.conflicts.contains(*it)));
        if let Some(files) = summary(&stale) {
            output::warn_once(&format!(
                "the local changes of {files} are not deployed: run \"{}\"",
                advice::compose("up -d")
            ));
        }
    }
    Ok(())
}

/// Where a volume's data is, as the end of a sentence.
fn place_of(volume: &str, volumes: &[NodeVolume]) -> String {
    let copies = volumes
        .iter()
        .filter(|copy| copy.name == volume && !copy.superseded);
    let is_unwritten = copies.clone().all(|copy| copy.unchanged);
    let written = copies.filter(|copy| !copy.unchanged || is_unwritten);
    match Vec::from_iter(written.map(|copy| copy.node.as_str())).as_slice() {
        [] => String::new(),
        [node] => format!(" on node {node}"),
        nodes => format!(", with separate copies on the nodes {}", nodes.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_lives_in_the_current_copy() {
        let copies = [("n3", true), ("n2", false)].map(|(node, superseded)| NodeVolume {
            name: "v".to_owned(),
            node: node.to_owned(),
            superseded,
            ..NodeVolume::default()
        });
        assert_eq!(place_of("v", &copies), " on node n2");
    }
}
