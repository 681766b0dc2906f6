//! What a project's files say about the data that `--data-from` copies.

use std::collections::BTreeSet;

use orch_api_types::orch::NodeVolume;
use orch_common::labels::files::FILES_MODE;
use orch_project::Names;
use orch_project::branch::LIBRARIES;

use super::Project;
use super::directory::Kind;

impl Project {
    fn opted_out(&self) -> BTreeSet<String> {
        let services = self
            .services
            .iter()
            .filter(|(_, service)| service.opt_out.data_from);
        services.map(|(name, _)| name.clone()).collect()
    }

    /// The services with `x-orch: {data-from: false}`, by their names in the cluster.
    pub fn services_without_copies(&self) -> Names {
        self.opted_out()
            .iter()
            .map(|name| self.cluster_name(name))
            .collect()
    }

    /// Whether a directory of the source is data to this project. `volume` has the name that its
    /// copy would get. A branch gets its shipped files on top of that, but not its libraries.
    pub fn copies_directory(&self, volume: &NodeVolume) -> bool {
        let is_written = !volume.unchanged && !volume.only_metadata_changed;
        let is_data = match volume.labels.get(FILES_MODE).map(String::as_str) {
            Some("files") if volume.untracked => false,
            Some("data") => is_written || !volume.untracked,
            Some(_) | None => is_written,
        };
        let mut directories = self.directories.iter();
        let Some((key, directory)) =
            directories.find(|(key, _)| self.volume_of(key) == volume.name)
        else {
            return false;
        };
        let has = |name: &&str| directory.path.join(name).is_dir();
        let may_be_data = match directory.stated {
            Some(kind) => kind == Kind::Data,
            // `.` and `..` have no name.
            None => key.file_name().is_some() && !LIBRARIES.iter().any(has),
        };
        is_data && may_be_data && !self.directories_of(&self.opted_out()).contains(key)
    }
}
