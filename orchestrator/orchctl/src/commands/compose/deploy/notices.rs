//! Says where the project's directories live, and how they differ from the local ones.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use orch_api_types::orch::NodeVolume;

use crate::advice;
use crate::args::ProjectFlags;
use crate::commands::compose::data::files::{self, Files};
use crate::commands::compose::stored::StoredProject;
use crate::commands::compose::tool::Tool;
use crate::commands::compose::{Cluster, deployed};
use crate::output;
use crate::project::Project;
use crate::project::decision::Notice;
use crate::project::directory::shown;

impl Files {
    /// Says where each data directory lives, and prints the notices.
    pub fn describe_data(
        &self,
        project: &Project,
        needed: &BTreeSet<PathBuf>,
        volumes: &[NodeVolume],
    ) {
        for (key, shipment) in self
            .shipments
            .iter()
            .filter(|(key, _)| needed.contains(*key))
        {
            let (path, volume) = (shown(key), project.volume_of(key));
            let place = place_of(&volume, volumes);
            if shipment.is_data {
                output::diagnostic(&format!(
                    "{path} is data: it lives in the volume {volume}{place}"
                ));
            }
            output::diagnostic(&match self.notices.get(key) {
                Some(Notice::Copied) => format!(
                    "{path} lives in the volume {volume}{place}: what tasks write there does not \
                     reach the local copy"
                ),
                Some(Notice::Absent) => {
                    format!("{path} is missing or empty here, so it keeps its deployed files")
                }
                Some(Notice::Incomplete) => format!(
                    "WARNING: {path} had files outside Git that this checkout may lack. If the \
                     service needs them, deploy it from the checkout that has them"
                ),
                Some(Notice::LeftOut) | None => continue,
            });
        }
    }

    /// Says where the writes of tasks keep local changes from arriving, and how to settle that.
    pub fn warn_of_left_out(&self, project: &Project, needed: &BTreeSet<PathBuf>) {
        for key in needed {
            if self.notices.get(key) != Some(&Notice::LeftOut) {
                continue;
            }
            let (path, volume) = (shown(key), project.volume_of(key));
            output::warn_once(&match project.is_only_given(key) {
                true => format!(
                    "tasks have written to the volume {volume}, so the local files of {path} were \
                     not copied into it. If nothing needs its data, run \"orchctl volume rm \
                     {volume}\""
                ),
                false => left_out(&path),
            });
        }
    }
}

fn left_out(path: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "./_-".contains(letter);
    let item = match path.chars().all(is_plain) {
        true => path.to_owned(),
        false => serde_json::json!(path.replace('$', "$$")).to_string(),
    };
    let word = shlex::try_quote(path).unwrap_or(path.into());
    format!(
        "tasks have written to {path}, so its local files were not copied to the cluster. To \
         settle that, add one of these lines to the Compose file:\n  \
         x-orch: {{files: [{item}]}}  # local changes always arrive, and overwrite what tasks \
         wrote\n  \
         x-orch: {{data: [{item}]}}   # the local files are only the initial content\n\
         To copy them just once, run \"{}\", which lists them first",
        advice::compose(&format!("up -d --sync {word}"))
    )
}

/// For the commands that send no files: says which local changes these `services` do not get.
pub async fn warn_of_unsent(
    cluster: &Cluster,
    flags: &ProjectFlags,
    stored: &StoredProject,
    services: &[String],
) -> Result<()> {
    let mut project = Tool::find(flags)?.load_unchecked(services)?;
    let deployed = deployed::read(cluster, &project, stored).await?;
    files::nest(&mut project, &deployed)?;
    let needed = project.directories_of(&project.select(services, false)?);
    let files = Files::read(&project, &needed, &deployed, (&[], false))?;
    files.warn_of_left_out(&project, &needed);
    for (key, next) in files
        .shipments
        .iter()
        .filter(|(key, _)| needed.contains(*key))
    {
        let volume = project.volume_of(key);
        let mut current = deployed.shipments(&volume);
        if !next.is_data && current.all(|current| !current.version.has_same_files(next.version)) {
            output::warn_once(&format!(
                "the local changes of {} are not deployed: run \"{}\"",
                shown(key),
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
    fn lines_that_settle_a_directory_are_valid_whatever_its_name() {
        for path in ["./conf", "./my conf, [old]: #1"] {
            let text = left_out(path);
            let lines = text.lines().filter(|line| line.starts_with("  x-orch"));
            let mut kinds = Vec::new();
            for line in lines {
                let bytes = line.trim().as_bytes();
                let root =
                    orch_stack_file::parse(orch_stack_file::Source { name: "", bytes }).unwrap();
                for (kind, paths) in root.get("x-orch").unwrap().as_map().unwrap() {
                    assert_eq!(paths.items()[0].as_text(), Some(path));
                    kinds.push(kind.clone());
                }
            }
            assert_eq!(kinds, ["files", "data"]);
        }
    }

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
