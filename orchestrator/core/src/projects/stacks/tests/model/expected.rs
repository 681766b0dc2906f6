//! What a Compose user expects. It shares no code with the record, the planner or the leader.

use std::collections::BTreeMap;

use super::{CommandLine, Files, KEYS, Project, Replica, Running, Subcommand, Writes};

/// The containers of one service, which are all alike.
#[derive(Debug, Default)]
struct Container {
    version: u8,
    is_running: bool,
    own_files: Writes,
    anonymous_volume: Writes,
    is_protected: bool,
}

#[derive(Debug, Default)]
pub(super) struct Expected {
    containers: BTreeMap<(Project, &'static str), Container>,
    /// The named volumes that exist.
    volumes: BTreeMap<String, Writes>,
    /// The volume that each project's `db` has, or had before `down`.
    data: BTreeMap<Project, String>,
}

impl Expected {
    /// Whether a command would make a branch the owner of the fixed name, or share it on purpose.
    pub(super) fn is_undefined(&self, files: &Files, line: &CommandLine) -> bool {
        let is_taken = self.volumes.contains_key("pgdata");
        line.project == Project::Branch
            && line.volume(files) == "pgdata"
            && (!is_taken || line.subcommand == Subcommand::UpWithConsent)
    }

    /// Returns whether the command succeeds.
    pub(super) fn command(&mut self, files: &Files, line: &CommandLine) -> bool {
        let (project, volume) = (line.project, line.volume(files));
        let is_own = project == Project::Production || volume != "pgdata";
        let selected = line.keys().iter().map(|key| (project, *key));
        match line.subcommand {
            Subcommand::Up | Subcommand::UpWithConsent | Subcommand::UpRenewing => {
                let is_other_data = self.data.get(&project).is_some_and(|it| *it != volume);
                if !is_own || (is_other_data && line.subcommand != Subcommand::UpWithConsent) {
                    return false;
                }
                self.up(files, line, is_other_data);
                self.volumes.entry(volume.clone()).or_default();
                self.data.insert(project, volume);
            }
            Subcommand::Stop | Subcommand::Start | Subcommand::Restart => {
                for service in selected {
                    if let Some(container) = self.containers.get_mut(&service) {
                        container.is_running = line.subcommand != Subcommand::Stop;
                    }
                }
            }
            Subcommand::Down | Subcommand::DownWithVolumes => {
                for service in selected {
                    self.containers.remove(&service);
                }
                if line.subcommand == Subcommand::DownWithVolumes && is_own {
                    self.volumes.remove(&volume);
                    self.data.retain(|_, name| *name != volume);
                }
            }
        }
        true
    }

    fn up(&mut self, files: &Files, line: &CommandLine, is_other_data: bool) {
        let renews = line.subcommand == Subcommand::UpRenewing;
        for (key, version) in line.keys().iter().zip(files.versions) {
            let container = self.containers.entry((line.project, key)).or_default();
            if container.version != version || (*key == KEYS[0] && (is_other_data || renews)) {
                container.own_files.clear();
            }
            if renews {
                container.anonymous_volume.clear();
            }
            (container.version, container.is_running) = (version, true);
        }
    }

    pub(super) fn write(&mut self, project: Project, key: &'static str, number: usize) {
        let container = self.containers.get_mut(&(project, key));
        let Some(container) = container.filter(|it| it.is_running) else {
            return;
        };
        container.own_files.insert(number);
        if key == "db" {
            container.anonymous_volume.insert(number);
            let volume = self.volumes.get_mut(&self.data[&project]).unwrap();
            volume.insert(number);
        }
    }

    pub(super) fn protect(&mut self, project: Project, key: &'static str) {
        if let Some(container) = self.containers.get_mut(&(project, key)) {
            container.is_protected = true;
        }
    }

    pub(super) fn running(&self) -> Running {
        let mut running = Running::new();
        for (&(project, key), container) in self.containers.iter().filter(|(_, it)| it.is_running) {
            let database = if key == "tests" { "testdb" } else { "db" };
            let is_deployed = self.containers.contains_key(&(project, database));
            let mut replica = Replica {
                version: container.version,
                own_files: container.own_files.clone(),
                mounts: BTreeMap::new(),
                is_protected: container.is_protected,
                database: is_deployed.then(|| project.service(database)),
            };
            if key == "db" {
                replica.mounts.extend([
                    (
                        "/data".to_owned(),
                        self.volumes[&self.data[&project]].clone(),
                    ),
                    ("/cache".to_owned(), container.anonymous_volume.clone()),
                ]);
            }
            let count = if ["web", "agent"].contains(&key) {
                2
            } else {
                1
            };
            running.insert(project.service(key), vec![replica; count]);
        }
        running
    }
}
