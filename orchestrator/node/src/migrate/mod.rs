//! Brings what an earlier release has left on this host into today's form, when orchd starts.
//!
//! Each step can be interrupted and repeated. None needs the engine or touches a container.
//!
//! | Left by | What | Step |
//! |---|---|---|
//! | 0.1.0 | a file system for secrets and configs that runs no programs | [`host`] |
//! | up to 0.2.0 | the saved assignment in one file | [`saved_assignment`] |
//! | up to 0.5.0 | no record of the tables' sizes | [`host`] |
//! | up to 0.5.0 | saved restores that name no writer | [`saved_assignment`] |
//!
//! Volumes need no step, because their markers have never changed. A copy without a note has no
//! provable lineage, and a backup can bring back an `orchd-files.json` without details at any time.
//!
//! What the engine, systemd or the kernel keep cannot be rewritten while containers run, so it is
//! read as it is: the IDs of address pools, the labels of volumes, the sockets of an earlier unit
//! file, and the pinned maps and links.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use orch_core::base::codec::Decode as _;
use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Content;
use orchd_trust::durable;
use orchd_trust::seal::Seal;
use serde::Deserialize;

use crate::agent::files::Files;
use crate::agent::folder;
use crate::agent::saved::{PLACE, SavedAssignment};
use crate::options::Options;
use crate::tables::{self, Sizing};

/// The saved assignment up to 0.2.0, which includes the contents of secrets and configs.
#[derive(Deserialize)]
struct SingleFile {
    node: NodeId,
    sealed: Content,
}

impl SingleFile {
    fn path(folder: &Path) -> PathBuf {
        folder.join("assignment")
    }

    fn read(folder: &Path) -> anyhow::Result<Option<Self>> {
        match fs::read(Self::path(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(rmp_serde::from_slice(&bytes?)?)),
        }
    }
}

/// The steps that need no key. A step that fails is logged, and tried again at the next start.
pub fn host(options: &Options, is_member: bool) {
    // A member without the record has joined before 0.6.0, and may rely on the full sizes.
    let sizing = match is_member {
        true => Sizing::Full,
        false => Sizing::ByMemory,
    };
    tables::record_sizing(options, sizing);
    if let Err(error) = Files::below(&options.run_dir).remount() {
        tracing::warn!(%error, "tasks may be unable to run their configs until this host restarts");
    }
}

/// Converts the saved assignment. Call this before anything reads it.
///
/// # Errors
///
/// When an outdated file cannot be removed.
pub fn saved_assignment(options: &Options, node: &NodeId, seal: &Seal) -> anyhow::Result<()> {
    let folder = folder(options);
    let mut saved = SavedAssignment::new(&folder, node.clone(), seal.clone());
    let single = SingleFile::path(&folder);
    if single.exists() {
        if let Err(error) = split(&folder, node, seal, &mut saved) {
            let error = format!("{error:#}");
            tracing::warn!(
                error,
                "waiting for an assignment: {} cannot be converted",
                single.display()
            );
            saved.remove()?;
        }
        // It must not outlast a newer assignment, whose containers the agent would then remove.
        durable::remove(&single)
            .and_then(|()| durable::sync_dir(&folder))
            .with_context(|| format!("cannot remove {}", single.display()))?;
    }
    // The agent reports an assignment that cannot be read.
    let Ok(Some(mut assignment)) = saved.load() else {
        return Ok(());
    };
    // Such a restore might take another cluster's snapshot. The leader sends it again, with the
    // writer, and the volume's record keeps the partial copy until then.
    let count = assignment.operations.len();
    assignment.operations.retain(|_, operation| {
        let mut choices = operation.choices().into_iter();
        choices.all(|choice| choice.writer.is_some())
    });
    if assignment.operations.len() < count && saved.save(&assignment).is_err() {
        saved.remove()?;
    }
    Ok(())
}

/// Saves the single file's assignment in today's files. It is newer than any that these have.
fn split(
    folder: &Path,
    node: &NodeId,
    seal: &Seal,
    saved: &mut SavedAssignment,
) -> anyhow::Result<()> {
    let single = SingleFile::read(folder)?.filter(|single| single.node == *node);
    let single = single.context("it belongs to another membership")?;
    let assignment = Assignment::from_bytes(&seal.open(PLACE, &single.sealed.0)?)?;
    saved.save(&assignment)?;
    saved.sync()
}

/// The node of an assignment that is not converted yet, for a host whose membership is unreadable.
pub fn unconverted_owner(options: &Options) -> Option<NodeId> {
    Some(SingleFile::read(&folder(options)).ok()??.node)
}

#[cfg(test)]
mod tests;
