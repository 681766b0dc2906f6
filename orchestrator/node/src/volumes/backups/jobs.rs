//! Limits the restic processes of a node, which need much memory and CPU.

use tokio::sync::Semaphore;

/// Each kind of work has its own slots, so that none waits for hours behind another.
pub(crate) struct Jobs {
    /// A service may be down until its restore has ended.
    pub restores: Semaphore,
    /// With their hooks, and retention.
    pub backups: Semaphore,
    /// Backups wait for the one that creates their repository.
    pub surveys: Semaphore,
    pub verifications: Semaphore,
}

impl Default for Jobs {
    fn default() -> Self {
        Self {
            restores: Semaphore::new(2),
            backups: Semaphore::new(2),
            surveys: Semaphore::new(1),
            verifications: Semaphore::new(1),
        }
    }
}
