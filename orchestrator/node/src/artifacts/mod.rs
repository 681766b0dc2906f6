//! Pushed images and project files on this node.
//!
//! | Module | Subject |
//! |---|---|
//! | `download` | fetches blobs from a manager, which relays them from the nodes that have them |
//! | `image` | puts a task's image into the engine |
//! | `files` | puts a task's files into its volumes |
//! | `pins` | lets running tasks keep the files that an update changes |
//! | `versions` | gives a shared volume the files of a version that runs on it |
//! | `keeper` | keeps the assigned copies, and reports them |
//! | `sweep` | deletes what `orch_core::tasks::agent::holdings` allows |

mod download;
mod files;
mod image;
mod keeper;
mod pins;
mod sweep;
mod versions;

use std::path::PathBuf;
use std::sync::Arc;

use orch_content::{Digest, Store};
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Problem;
use orchd_link::ManagerClient;
use tokio::sync::{Notify, watch};

pub use download::{BLOBS_PATH, TASK_IMAGES_PATH};
pub use image::local_reference;

use crate::engine::Engine;
use crate::locks::Locks;
use crate::options::Options;

/// Receives a description of a long step, for the task's status.
type Progress<'a> = &'a (dyn Fn(Problem) + Send + Sync);

/// The blobs of this node. They are removed with the agent's other files when the node leaves.
pub fn store(options: &Options) -> Store {
    Store::new(options.state_dir.join("agent/blobs"))
}

/// Provides artifacts to the tasks of this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Artifacts {
    store: Store,
    /// The file with the node's [`Holdings`](orch_core::tasks::agent::holdings::Holdings).
    holdings_file: PathBuf,
    engine: Engine,
    client: ManagerClient,
    assigned: watch::Receiver<Option<Arc<Assignment>>>,
    downloads: Locks<Digest>,
    loads: Locks<Digest>,
    volumes: Locks<String>,
    mixed: versions::Mixed,
    turns: versions::Turns,
    /// Wakes the keeper when there is something new to report.
    changed: Arc<Notify>,
}

impl Artifacts {
    pub(crate) fn new(
        options: &Options,
        client: ManagerClient,
        assigned: watch::Receiver<Option<Arc<Assignment>>>,
    ) -> Self {
        Self {
            store: store(options),
            holdings_file: options.state_dir.join("agent/holdings"),
            engine: Engine::new(&options.engine_socket),
            client,
            assigned,
            downloads: Locks::default(),
            loads: Locks::default(),
            volumes: Locks::default(),
            mixed: versions::Mixed::default(),
            turns: versions::Turns::default(),
            changed: Arc::default(),
        }
    }

    fn assignment(&self) -> Arc<Assignment> {
        self.assigned.borrow().clone().unwrap_or_default()
    }

    /// Runs disk operations on a blocking thread, so that a stalled disk holds up no heartbeat.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        let store = self.store.clone();
        tokio::task::spawn_blocking(move || work(&store)).await?
    }
}
