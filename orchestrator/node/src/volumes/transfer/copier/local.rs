//! What differs for a backup's capture, whose source is on the same disk.

use std::time::{Instant, SystemTime};

use anyhow::Context as _;
use orch_core::tasks::agent::capture::Provenance;

use super::{Copier, Fault};
use crate::volumes::backups::captures::Capture;
use crate::volumes::backups::mirror;
use crate::volumes::transfer::protocol::{Mode, Survey};

impl Copier {
    /// Like [`Self::transfer`]. The survey has suspects, or the capture is empty.
    pub(super) async fn transfer_locally(
        &mut self,
        survey: &Survey,
        is_final: bool,
    ) -> Result<bool, Fault> {
        let volume = self.layout.root().to_owned();
        let (capture, suspects) = (
            self.layout.partial(&self.operation),
            survey.suspects.clone(),
        );
        let updating = mirror::update(&self.volumes.options, volume, capture, suspects);
        let missing = updating.await.context("cannot update its local copy")?;
        self.unverified.add(missing.into_iter().map(|path| path.0));
        self.receive(Mode::Tree, Vec::new(), is_final).await
    }

    /// The last snapshot of the capture that this copy has continued.
    pub(in crate::volumes) fn parent(&self) -> Option<String> {
        self.inherited.as_ref()?.parent.clone()
    }

    /// What to keep after a final pass. `None` if the file system does not tell what changes.
    pub(in crate::volumes) fn into_capture(
        self,
        snapshot: String,
        written_at: Instant,
    ) -> Option<Capture> {
        let assignment = self.volumes.assignment();
        let current = assignment.volumes.get(&self.name)?.current.as_ref()?;
        let new = Provenance {
            source: current.id.clone(),
            made_at: SystemTime::now().into(),
        };
        let key = (self.operation.clone(), self.name);
        Some(Capture {
            // The final scan has removed the files that had changed since this one.
            baseline: self.volumes.take_baselines(&key).remove(&self.since?)?,
            provenance: self.inherited.map_or(new, |earlier| earlier.provenance),
            layout: self.layout,
            operation: self.operation,
            snapshot,
            written_at,
        })
    }
}
