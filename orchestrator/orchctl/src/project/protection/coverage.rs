//! Decides which services get the project's backups and automatic recovery, and what is left out.
//!
//! A default must not make the manager refuse a service, so this knows the manager's obstacles too.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::host_path::is_local_data;
use orch_common::labels::cluster::HOST_LOSS_DELAY;
use orch_common::labels::container::{DEVICES, PRIVILEGED};
use orch_common::labels::endpoint::PRIMARY;
use orch_common::labels::volumes::{
    BACKUP, CONSISTENCY, MOUNTS, POLICY, RECOVER_MAX_LOSS, REPOSITORY,
};
use orch_project::labels::NO_BACKUP;
use serde_json::{Value, json};

use super::Setting;
use crate::project::directory::{Mode, shown};
use crate::project::mounts::{Mount, Source};
use crate::project::network::HOST_NETWORK;
use crate::project::placement::Placement;
use crate::project::{Plan, Project, Service, entries, items, text};

/// What a project's settings mean for its services.
pub struct Coverage<'a> {
    project: &'a Project,
    members: BTreeMap<&'a str, Member<'a>>,
}

/// A service with its data, which is named as in the Compose file.
struct Member<'a> {
    name: &'a str,
    service: &'a Service,
    placement: Placement,
    /// What a backup can save.
    volumes: BTreeSet<String>,
    /// What it cannot, with the reason.
    foreign: BTreeMap<String, &'static str>,
    /// Whether it can act through a mount without sending a packet.
    has_unfenced_mount: bool,
    has_volume_per_replica: bool,
}

impl Project {
    /// Looks at all services, because one that is not deployed now may share a volume.
    pub fn coverage(&self, plan: &Plan) -> Coverage<'_> {
        let members = self.placements(plan).into_iter().map(|(name, placement)| {
            let mut member = Member {
                name,
                service: &self.services[name],
                placement,
                volumes: BTreeSet::new(),
                foreign: BTreeMap::new(),
                has_unfenced_mount: false,
                has_volume_per_replica: false,
            };
            for mount in self.planned_mounts(name, plan) {
                member.add(self, plan, &mount);
            }
            (name.as_str(), member)
        });
        Coverage {
            project: self,
            members: members.collect(),
        }
    }
}

impl Member<'_> {
    fn add(&mut self, project: &Project, plan: &Plan, mount: &Mount) {
        match &mount.source {
            Source::Volume(key) => {
                let declared = project.sections.get("volumes");
                self.add_volume(declared.map_or(&Value::Null, |all| &all[key]), mount);
            }
            Source::Anonymous(owner) => {
                let keys = &self.service.keys;
                let replicas = keys["deploy"]["replicas"]
                    .as_u64()
                    .or(keys["scale"].as_u64());
                self.has_volume_per_replica |= owner == self.name && replicas > Some(1);
                self.volumes.insert(format!("{owner}:{}", mount.target));
            }
            Source::Directory(path) => {
                let mode = plan.directories.get(path).map(|shipment| shipment.mode);
                if matches!(mode, Some(Mode::Auto | Mode::Data)) {
                    self.volumes.insert(shown(path));
                }
            }
            Source::Host(path) => {
                let is_socket = path
                    .extension()
                    .is_some_and(|extension| extension == "sock");
                self.has_unfenced_mount |= is_socket || !mount.read_only;
                if !mount.read_only && is_local_data(path) {
                    self.foreign
                        .insert(path.display().to_string(), "a path of the host");
                }
            }
            Source::Memory => {}
        }
    }

    fn add_volume(&mut self, volume: &Value, mount: &Mount) {
        let (name, options) = (text(&volume["name"]), &volume["driver_opts"]);
        if ["", "local"].contains(&text(&volume["driver"])) && entries(options).next().is_none() {
            self.has_volume_per_replica |= name.contains(".Task.");
            self.volumes.insert(name.to_owned());
        } else if !mount.read_only {
            self.has_unfenced_mount = true;
            if options["type"] != "tmpfs" {
                self.foreign
                    .insert(name.to_owned(), "a volume with a driver or driver options");
            }
        }
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.service.keys["deploy"]["labels"][key].as_str()
    }

    fn label_is(&self, key: &str, value: &str) -> bool {
        self.label(key)
            .is_some_and(|own| own.eq_ignore_ascii_case(value))
    }

    fn has_backup_labels(&self) -> bool {
        let mut labels = entries(&self.service.keys["deploy"]["labels"]);
        labels.any(|(key, _)| key.starts_with(BACKUP) || key == CONSISTENCY)
    }

    /// Why it keeps its whole group from being recovered by default.
    fn recovery_obstacle(&self) -> Option<String> {
        let (keys, opt_out) = (&self.service.keys, self.service.opt_out);
        let is_privileged = keys["privileged"] == true || keys["labels"][PRIVILEGED] == "true";
        let has_devices = !keys["devices"].is_null() || !keys["labels"][DEVICES].is_null();
        let obstacle = if opt_out.recover || opt_out.backup {
            "opts out"
        } else if self.label(PRIMARY).is_some() {
            "has orch.endpoint.primary"
        } else if self.has_volume_per_replica {
            "has a volume for each replica"
        } else if items(&keys["networks"]).any(|network| network == HOST_NETWORK) {
            "is on the host network"
        } else if self.service.has_host_namespace() {
            "shares a namespace with its node"
        } else if is_privileged || has_devices {
            "is privileged or has devices"
        } else if self.has_unfenced_mount {
            "can write to a socket, a path of the host or a remote volume"
        } else if self.label_is(CONSISTENCY, "hook") || self.label_is(CONSISTENCY, "none") {
            "has backups of its live files"
        } else if self.placement.names_one_node() {
            "is kept on one node"
        } else {
            return None;
        };
        Some(format!("{} {obstacle}", self.name))
    }
}

impl<'a> Coverage<'a> {
    /// The services that are fenced and recovered together with this one, and itself.
    fn group(&self, member: &Member<'_>) -> Vec<&Member<'a>> {
        let all = self.members.values();
        all.filter(|other| other.name == member.name || other.placement.is_with(&member.placement))
            .collect()
    }

    /// Why a service does not get the project's backup settings.
    fn backup_obstacle(&self, member: &Member<'_>) -> Option<String> {
        let obstacle = if member.service.opt_out.backup {
            "opts out"
        } else if self
            .project
            .setting(member.service, Setting::Schedule)
            .is_none()
        {
            "has no backup schedule"
        } else if self.project.is_global(member.name) {
            "is global"
        } else if member.label_is(POLICY, "prefer") {
            "has orch.volumes=prefer"
        } else if member.has_backup_labels() {
            return None;
        } else {
            // The manager saves a shared volume as any one of its users says.
            let mut others = self
                .members
                .values()
                .filter(|other| other.has_backup_labels());
            let other = others
                .find(|other| !other.volumes.is_disjoint(&member.volumes))?
                .name;
            &format!("shares a volume with {other}, so it needs the same backup labels")
        };
        Some(format!("{} {obstacle}", member.name))
    }

    fn has_schedule(&self, member: &Member<'_>) -> bool {
        member.label(BACKUP).is_some() || self.backup_obstacle(member).is_none()
    }

    fn is_saved(&self, volume: &str) -> bool {
        let mut users = self
            .members
            .values()
            .filter(|user| user.volumes.contains(volume));
        users.any(|user| self.has_schedule(user))
    }

    /// Whether a label in the files turns on automatic recovery for a service's group.
    fn has_own_recovery(&self, member: &Member<'_>) -> bool {
        self.group(member)
            .iter()
            .any(|other| other.label(RECOVER_MAX_LOSS).is_some())
    }

    /// Why a service's group does not get the project's automatic recovery.
    fn recovery_obstacle(&self, member: &Member<'_>) -> Option<String> {
        self.group(member).into_iter().find_map(|other| {
            if self
                .project
                .setting(other.service, Setting::MaxLoss)
                .is_none()
            {
                return Some(format!("it is off for {}", other.name));
            }
            other.recovery_obstacle().or_else(|| {
                let unsaved = other.volumes.iter().find(|volume| !self.is_saved(volume))?;
                Some(format!("{unsaved} has no backup"))
            })
        })
    }

    /// Adds the project's settings to a service's labels, unless it has its own.
    pub(in crate::project) fn write_labels(&self, name: &str, keys: &mut Value) {
        let member = &self.members[name];
        let has_choice = member.label(MOUNTS).is_some()
            || member.label(HOST_LOSS_DELAY).is_some()
            || member.label_is(POLICY, "prefer");
        if !member.foreign.is_empty() && !has_choice && !self.project.is_global(name) {
            keys["deploy"]["labels"][MOUNTS] = json!("wait");
        }
        if member.volumes.is_empty() {
            return;
        }
        if member.service.opt_out.backup {
            keys["deploy"]["labels"][NO_BACKUP] = json!("true");
        }
        let gets_backups = self.backup_obstacle(member).is_none();
        let gets_recovery = self.has_schedule(member)
            && !self.has_own_recovery(member)
            && self.recovery_obstacle(member).is_none();
        for setting in Setting::ALL {
            let applies = match setting {
                Setting::Schedule | Setting::Repository | Setting::Verify => gets_backups,
                // A default deletes nothing from a repository that a service has chosen.
                Setting::Keep => gets_backups && member.label(REPOSITORY).is_none(),
                Setting::MaxLoss | Setting::After => gets_recovery,
            };
            let value = self
                .project
                .setting(member.service, setting)
                .filter(|_| applies);
            if let (None, Some(value)) = (member.label(setting.label()), value) {
                keys["deploy"]["labels"][setting.label()] = json!(value);
            }
        }
    }

    /// A line for each piece of these services' data that lacks what the project asks for.
    pub fn gaps(&self, selected: &BTreeSet<String>) -> Vec<String> {
        let (mut unsaved, mut unrecovered) = (BTreeMap::new(), BTreeMap::new());
        for member in self
            .members
            .values()
            .filter(|member| selected.contains(member.name))
        {
            unsaved.extend(
                member
                    .foreign
                    .iter()
                    .map(|(name, why)| (name, (*why).to_owned())),
            );
            for volume in &member.volumes {
                if !self.is_saved(volume) {
                    unsaved.extend(self.backup_obstacle(member).map(|why| (volume, why)));
                }
                if !self.has_own_recovery(member) {
                    unrecovered.extend(self.recovery_obstacle(member).map(|why| (volume, why)));
                }
            }
        }
        unsaved.retain(|_, _| self.project.has_setting(Setting::Schedule));
        let wants_recovery = self.project.has_setting(Setting::MaxLoss);
        unrecovered.retain(|name, _| wants_recovery && !unsaved.contains_key(name));
        let mut lines = Vec::new();
        for (lack, gaps) in [("a backup", unsaved), ("automatic recovery", unrecovered)] {
            lines.extend(
                gaps.iter()
                    .map(|(name, why)| format!("Without {lack}: {name} ({why})")),
            );
        }
        lines
    }
}
