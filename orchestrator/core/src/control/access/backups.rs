//! What a deployer may do with backups: make them, but neither read nor delete them.

use super::stack::Deployer;
use super::verdict::{Verdict, all, needs_edit, needs_grant};
use crate::objects::mount::Mount;
use crate::objects::options::volumes::KEEP;
use crate::objects::token::stack_of;
use crate::objects::{FileKind, ServiceSpec, Volume};
use crate::volumes::snapshots::Rules;

impl Deployer<'_> {
    /// Nodes run restic as root with the settings in a repository's secret. So without a grant, it
    /// must be a secret that no deployer can write or create.
    pub(super) fn check_shared_repository(&self, field: &str, secret: &str) -> Verdict {
        let is_of_stack = match self.state.file_by_name(FileKind::Secret, secret) {
            Some(file) => stack_of(&file.spec.labels).is_some(),
            None => secret.contains('_'),
        };
        match is_of_stack && !self.grants.secrets.contains(secret) {
            true => Err(needs_grant(
                field,
                "name a secret that exists and belongs to no stack. This repository",
                &format!("--secret {secret}"),
            )),
            false => Ok(()),
        }
    }

    /// Shorter rules delete snapshots after the next backup. A deployer that may mount the
    /// repository's secret can delete them anyway.
    pub(super) fn check_retention(&self, spec: &ServiceSpec) -> Verdict {
        let method = &spec.options().volumes.method;
        if method.keep.is_empty() || self.grants.secrets.contains(&method.repository) {
            return Ok(());
        }
        let mounts = spec.task.container.mounts.iter();
        let names = mounts.filter_map(Mount::local_volume);
        let names = Vec::from_iter(names.map(|name| super::container::expand(name, &spec.name)));
        let is_mounted = |volume: &Volume| {
            names.iter().any(|name| match name.split_once("{{") {
                Some((known, _)) => volume.name.starts_with(known),
                None => volume.name == *name,
            })
        };
        let volumes = self.state.volumes();
        let endangered =
            volumes.filter(|it| is_mounted(it) && self.loses_backups(it, &method.keep));
        all(endangered.map(|volume| {
            Err(needs_edit(
                format!("Labels.{KEEP}"),
                format!("keeping fewer backups of the volume {}", volume.name),
                "keep at least as many as before",
            ))
        }))
    }

    /// A volume has the rules of its services, and keeps those of its last backup after `down`.
    fn loses_backups(&self, volume: &Volume, rules: &Rules) -> bool {
        let users = volume.users.iter();
        let users = users.filter_map(|user| self.state.service(&user.service));
        let present = users
            .map(|service| &service.spec.options().volumes)
            .filter(|options| options.has_backups())
            .map(|options| &options.method.keep);
        let is_kept = |former: &Rules| {
            let mut periods = former.iter();
            !former.is_empty() && periods.all(|(period, count)| rules.get(period) >= Some(count))
        };
        volume.backups.last.is_some() && !present.chain([&volume.backups.keep]).any(is_kept)
    }
}
