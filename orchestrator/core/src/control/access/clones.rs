//! Who may copy whose data. A copy reads everything, and pauses its source.

use orch_project::data::SnapshotAddress;
use orch_project::record::OwnedVolume;

use super::stack::Deployer;
use super::verdict::{Verdict, needs_grant, refuse_if};
use crate::objects::ownership::is_named_after;
use crate::volumes::volume_lifecycle::default_repository;

impl Deployer<'_> {
    pub(super) fn check_data_source(&self, stack: &str) -> Verdict {
        if self.grants.data_sources.contains(stack) || self.stack(Some(stack)).is_ok() {
            return Ok(());
        }
        Err(needs_grant(
            "DataFrom",
            &format!("copying the data of {stack}"),
            &format!("--data-from {stack}"),
        ))
    }

    pub(super) fn check_clone(&self, source: &String, name: &str) -> Verdict {
        self.check_any_volume(name)?;
        if self
            .grants
            .data_sources
            .iter()
            .any(|stack| self.is_volume_of(stack, source))
        {
            return Ok(());
        }
        refuse_if(
            self.check_any_volume(source).is_err(),
            "Name",
            format!(
                "without the grant --data-from for the stack that has created it, copying {source}"
            ),
        )?;
        self.check_backup(source, None)
    }

    pub(super) fn check_snapshot(&self, snapshot: &SnapshotAddress) -> Verdict {
        let record = self.state.volume(&snapshot.volume);
        let usual = record.and_then(|volume| default_repository(self.state, volume));
        if usual.as_ref() == Some(&snapshot.repository) {
            return Ok(());
        }
        self.check_repository("Branch.Checkpoint", &snapshot.repository)
    }

    /// A grant does not reach the external volumes that its stack mounts.
    fn is_volume_of(&self, stack: &str, volume: &String) -> bool {
        if let Some(stored) = self.state.stack_by_name(stack) {
            return stored
                .record
                .volumes
                .get(volume)
                .is_some_and(|owned| *owned != OwnedVolume::External);
        }
        let services = self.state.stack_services(stack);
        let mut mounted = services.flat_map(|service| self.state.volumes_of(&service.id));
        is_named_after(volume, stack) && mounted.any(|own| own.name == *volume)
    }
}
