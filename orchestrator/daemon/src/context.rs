//! What the parts of a running member share.

use std::sync::Arc;

use orchd_link::call_back::CallBack;
use orchd_node::netplane::NetPlane;
use orchd_node::options::Options;
use orchd_node::plugin::Driver;
use tokio::sync::{broadcast, mpsc, watch};

use super::host::Host;
use super::supervision::FailureReport;

/// What every member is started with.
#[derive(Clone)]
pub(super) struct Context {
    pub host: Arc<dyn Host>,
    pub options: Arc<Options>,
    pub driver: Driver,
    pub plane: watch::Sender<Option<NetPlane>>,
    /// Gets the tracked volumes while an agent runs.
    pub volumes: watch::Sender<Option<orchd_node::volumes::Volumes>>,
    pub details: watch::Sender<Option<orchd_node::usage::Details>>,
    pub call_backs: broadcast::Sender<CallBack>,
    pub failures: mpsc::Sender<FailureReport>,
}
