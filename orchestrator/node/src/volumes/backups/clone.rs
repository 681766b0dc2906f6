//! Clones: the capture that a backup would upload becomes the staged copy of a new volume.

use anyhow::{Context as _, Result, ensure};
use orch_core::objects::Labels;
use orch_core::objects::cloning::{CloneOrder, Cloning};
use orch_core::objects::operation::Phase;
use orch_core::objects::ownership::{COPY_OF, labels_of_copy};
use orch_core::tasks::agent::capture::space_for_clone;
use orch_units::decimal_size;
use orchd_trust::durable;

use crate::volumes::layout::DATA;
use crate::volumes::worker::{RESERVE, Worker};
use crate::volumes::{Layout, disk_usage, on_disk};

impl Worker {
    pub(crate) async fn clone_volumes(&self, cloning: &Cloning) -> Result<()> {
        // The leader may have committed what an earlier run of orchd has completed.
        if self.is_sealed().await? {
            return self
                .done(Phase::Preparing, "all files".to_owned(), None)
                .await;
        }
        let mut bytes = 0;
        for source in cloning.targets.keys() {
            let layout = self.volumes.readable(source).await?.layout;
            let data = layout.root().join(DATA);
            bytes += on_disk(move || Ok(disk_usage(&data, None).unwrap_or(0))).await?;
            self.check_space_for_clone(&layout, bytes).await?;
        }
        let captured = self.copy_paused(cloning.max_pause).await?;
        let (mut layouts, mut results) = (Vec::new(), Vec::new());
        for copier in &captured.copiers {
            let (source, name) = (copier.name(), &cloning.targets[copier.name()]);
            layouts.push(
                self.hand_over(source, name)
                    .await
                    .with_context(|| format!("volume {name}"))?,
            );
            results.push(format!(
                "{name} from {source} ({})",
                decimal_size(copier.usage.bytes)
            ));
        }
        // Only now, so that no copy of an interrupted attempt is sealed beside a later one.
        for layout in &layouts {
            self.seal(layout).await?;
        }
        let pause = captured.pause.unwrap_or_default().as_secs_f64();
        let mut message = format!("{}, with a pause of {pause:.1}s", results.join(", "));
        message.extend(captured.flaw.map(|flaw| format!(", but {flaw}")));
        self.done(Phase::Preparing, message, None).await
    }

    /// Makes the capture of `source` the partial copy of the volume `name`.
    async fn hand_over(&self, source: &str, name: &str) -> Result<Layout> {
        let (from, id) = (
            self.volumes.readable(source).await?,
            self.operation.id.clone(),
        );
        let labels = self.labels_of_copy(from.found.labels, source, name);
        let origin = self
            .volumes
            .assignment()
            .volumes
            .get(source)
            .map(|record| record.staging_source());
        let layout = self
            .volumes
            .make_room(name, &labels, &id, origin.unwrap_or_default())
            .await?;
        let renaming = on_disk(move || {
            durable::remove(&layout.beside(&id))?;
            durable::remove(&layout.partial(&id))?;
            std::fs::rename(from.layout.partial(&id), layout.partial(&id))?;
            from.layout.delete(&id).map(|()| layout)
        });
        Ok(renaming.await?)
    }

    pub(crate) fn clone_order(&self, name: &str) -> Option<CloneOrder> {
        self.volumes
            .assignment()
            .volumes
            .get(name)?
            .unfilled_clone()
            .cloned()
    }

    /// The labels of the volume `name`, which gets the data of `source` with these `labels`.
    pub(crate) fn labels_of_copy(&self, labels: Labels, source: &str, name: &str) -> Labels {
        let Some(mut of_mount) = self.clone_order(name).and_then(|order| order.labels) else {
            return labels_of_copy(labels, source, name);
        };
        of_mount.insert(COPY_OF.to_owned(), source.to_owned());
        of_mount
    }

    pub(crate) async fn check_space_for_clone(&self, layout: &Layout, bytes: u64) -> Result<()> {
        let root = layout.root().to_owned();
        if let Some((free, total)) = on_disk(move || Ok(orch_content::disk_space(&root))).await? {
            let assignment = self.volumes.assignment();
            let own = assignment
                .volumes
                .values()
                .filter(|it| it.owner() == Some(&self.volumes.node));
            let sizes = own.filter(|it| it.backups.plan.is_some()).map(|it| {
                // The record of a young volume may still have its first size.
                match self.operation.is_clone_of(&it.name) {
                    true => bytes,
                    false => it.size.unwrap_or(0),
                }
            });
            let backup = sizes.max().map_or(0, |size| size.saturating_add(RESERVE));
            let needed = space_for_clone(bytes, total, backup);
            ensure!(
                free >= needed,
                "a copy must leave a fifth of the disk free, and room for backups, so {} needs {} \
                 and has only {}: remove unused branches or volumes",
                crate::host::name(),
                decimal_size(needed),
                decimal_size(free)
            );
        }
        Ok(())
    }
}
