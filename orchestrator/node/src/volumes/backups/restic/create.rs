//! Initializes a repository. restic writes a key and then `config`, and cannot recover from a key
//! that belongs to no `config`.

use std::sync::LazyLock;

use anyhow::{Context as _, Result};
use orch_core::objects::repository::Location;

use super::Restic;
use super::process::{Run, Timeouts};
use crate::locks::Locks;

/// The repositories that this process is initializing.
static CREATING: LazyLock<Locks<Location>> = LazyLock::new(Locks::default);

impl Restic {
    /// Once restic has begun, it continues even if the future is dropped.
    pub(super) async fn create(self) -> Result<Self> {
        let permit = CREATING.acquire(self.repository.location()).await?;
        let exit = self.read_config().await?;
        if !exit.has_no_repository() {
            return exit.check().map(|()| self);
        }
        let creating = tokio::spawn(async move {
            let _permit = permit;
            let run = Run::new(&["init"], Timeouts::QUERY);
            self.attempt(&run).await?.check()?;
            self.read_config().await?.check()?;
            anyhow::Ok(self)
        });
        creating.await?.context("cannot create the repository")
    }
}
