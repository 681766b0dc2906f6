//! Tracked volumes on this node. [`orch_core::volumes::volume_lifecycle`] decides; rsync and restic
//! copy.
//!
//! | Module | Subject |
//! |---|---|
//! | `layout` | the marker and the other copies beside a volume's data |
//! | `inventory` | reads the copies from the disk, with their lineages |
//! | `report` | tells the managers what is on the disk |
//! | `admit` | checks a volume before a task uses it |
//! | `keeper` | carries out the records, and reports where the disk differs |
//! | `disposal` | deletes copies, on fresh evidence |
//! | `holder` | keeps the engine from pruning volumes |
//! | `removal` | removes whole volumes for a user |
//! | `worker` | runs this node's operations, and reports their progress |
//! | `copier`, `source`, `protocol` | the two ends of a copy, and what they say to each other |
//! | `scan` | finds the files that may have changed since an earlier pass |
//! | `suspects` | prepares a copy for these files |
//! | `digest`, `unverified` | compare the two ends of a copy by content |
//! | `programs`, `remap` | the versions of rsync and restic, and the engine's `userns-remap` |
//! | `check`, `jobs` | reads a repository for the leader; how many restics run at once |
//! | `backup`, `restic`, `retention`, `freeze` | backups and restores |
//! | `archive` | uploads the copies that restores have replaced |
//! | `hook` | runs a backup's hooks, and stops them |
//! | `captures`, `mirror` | keep a backup's local copy for the next one, and update it |
//! | `lease` | keeps a node without a lease away from the repository |
//! | `sandbox` | confines the programs that read or write a container's files |

mod admit;
pub mod backups;
mod disposal;
mod holder;
mod inventory;
mod keeper;
mod layout;
mod lease;
mod programs;
#[cfg(test)]
mod released;
mod remap;
mod removal;
mod report;
mod sandbox;
mod scan;
mod transfer;
mod worker;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::volumes::lease::Renewal;
use orchd_link::ManagerClient;
use orchd_loops::Loops;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

pub use backups::freeze::freeze;
pub use disposal::EVIDENCE_PATH;
pub use layout::Layout;
pub use programs::check_programs;
pub(crate) use report::describe;
pub use scan::disk_usage;
pub use transfer::protocol::{OPERATIONS_PATH, UPGRADE_PROTOCOL};

use crate::engine::Engine;
use crate::locks::Locks;
use crate::options::Options;

/// This node's tracked volumes. Cheap to clone.
#[derive(Clone)]
pub struct Volumes {
    node: NodeId,
    options: Arc<Options>,
    engine: Engine,
    client: ManagerClient,
    assigned: watch::Receiver<Option<Arc<Assignment>>>,
    renewal: watch::Receiver<Renewal>,
    /// By name. Held while a volume's directory changes, a task starts on it, or it is frozen.
    locks: Locks<String>,
    /// By container. Held while a backup's hook has processes in it.
    hooks: Locks<String>,
    baselines: transfer::source::Baselines,
    captures: Arc<backups::captures::Captures>,
    /// The containers that a backup has paused.
    frozen: Arc<Mutex<BTreeSet<String>>>,
    /// When a client last began an exec.
    exec_at: watch::Sender<Option<Instant>>,
    jobs: Arc<backups::jobs::Jobs>,
    retention: Arc<backups::retention::Queue>,
    /// Wakes the keeper when there is something new to report.
    changed: Arc<Notify>,
    /// Wakes the report of the disk.
    disk_changed: Arc<Notify>,
    /// When the disk was read for the last report that the managers have.
    reported_at: watch::Sender<Instant>,
    /// Has one permit.
    sweeping: Arc<Semaphore>,
    restore_sources: disposal::RestoreSources,
    proofs: backups::archive::Proofs,
    holding: Arc<holder::Holding>,
}

impl Volumes {
    pub(crate) fn new(
        node: &NodeId,
        options: &Arc<Options>,
        client: &ManagerClient,
        assigned: &watch::Receiver<Option<Arc<Assignment>>>,
        renewal: watch::Receiver<Renewal>,
    ) -> Self {
        Self {
            node: node.clone(),
            options: Arc::clone(options),
            engine: Engine::new(&options.engine_socket),
            client: client.clone(),
            assigned: assigned.clone(),
            renewal,
            locks: Locks::default(),
            hooks: Locks::default(),
            baselines: Arc::default(),
            captures: Arc::default(),
            frozen: Arc::default(),
            exec_at: watch::Sender::new(None),
            jobs: Arc::default(),
            retention: Arc::default(),
            changed: Arc::default(),
            disk_changed: Arc::default(),
            reported_at: watch::Sender::new(Instant::now()),
            sweeping: Arc::new(Semaphore::new(1)),
            restore_sources: Arc::default(),
            proofs: Arc::default(),
            holding: Arc::default(),
        }
    }

    /// Starts the loops that look after the volumes.
    pub(crate) fn start(&self, loops: &mut Loops) {
        loops.keep("volume operations", self.clone(), async |volumes| {
            volumes.thaw_leftovers().await;
            tokio::join!(
                volumes.stop_leftover_hooks(),
                volumes.run_operations(),
                volumes.apply_retention()
            );
        });
        loops.keep("volume checks", self.clone(), async |volumes| {
            volumes.keep().await
        });
        loops.keep("old copies", self.clone(), async |volumes| {
            tokio::join!(volumes.sweep(), volumes.watch_captures());
        });
        loops.keep("volume holder", self.clone(), async |volumes| {
            volumes.hold().await
        });
        loops.keep("volume sizes", self.clone(), async |volumes| {
            volumes.measure().await
        });
        loops.keep("volume report", self.clone(), async |volumes| {
            volumes.report_disks().await
        });
    }

    /// Whether this node has, or is getting, a copy of a tracked volume.
    fn is_tracked(&self, name: &str) -> bool {
        self.assignment().volumes.contains_key(name)
    }

    /// The volumes that the engine's clients may not remove: the tracked ones, and those with
    /// copies that a restored or new cluster has no record of yet.
    ///
    /// # Errors
    ///
    /// When the engine does not list its volumes.
    pub async fn guarded(&self) -> std::io::Result<BTreeSet<String>> {
        let listed = self.engine.volumes().await.map_err(std::io::Error::other)?;
        let mut names = BTreeSet::from_iter(self.assignment().volumes.keys().cloned());
        let reading = on_disk(move || {
            let marked = listed.into_iter().filter(|volume| {
                let disk = Layout::of(volume).map(|layout| layout.inventory());
                match disk.transpose().map(Option::flatten) {
                    Ok(disk) => disk.is_some_and(|disk| !disk.copies.is_empty()),
                    Err(_) => true,
                }
            });
            names.extend(marked.map(|volume| volume.name));
            Ok(names)
        });
        reading.await
    }

    fn assignment(&self) -> Arc<Assignment> {
        self.assigned.borrow().clone().unwrap_or_default()
    }

    /// Waits for an assignment of which `holds` is true.
    async fn until(&self, holds: impl Fn(&Assignment) -> bool) {
        let mut assigned = self.assigned.clone();
        let found = assigned.wait_for(|next| next.as_deref().is_some_and(&holds));
        if found.await.map(drop).is_err() {
            std::future::pending().await
        }
    }
}

/// Runs disk operations on a blocking thread, so that a stalled disk holds up no heartbeat.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
