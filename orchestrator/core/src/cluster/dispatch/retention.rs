//! The restores for which a node's retention waits.

use super::assignment::Assignment;
use crate::base::ids::{FileId, NodeId};
use crate::objects::operation::OperationKind;
use crate::objects::repository::{Location, Repository};

impl Assignment {
    /// Whether deleting a volume's snapshots could make a restore on `node` fail. If a repository
    /// is also `pruned`, that moves the data of all its volumes, and a restore takes no lock.
    pub fn retention_disturbs_restore(
        &self,
        node: &NodeId,
        volume: &str,
        pruned: Option<Location>,
    ) -> bool {
        let is_pruned = |secret: &FileId| {
            let file = self.files.iter().find(|file| file.id == *secret);
            let repository = file.and_then(|file| Repository::parse(&file.spec.data.0).ok());
            pruned.is_some_and(|pruned| repository.is_none_or(|read| read.location() == pruned))
        };
        self.operations
            .values()
            .filter(|operation| {
                operation.kind() == OperationKind::Restore && operation.worker == *node
            })
            .flat_map(|restore| restore.choices())
            .any(|choice| choice.volume == volume || is_pruned(&choice.secret))
    }
}
