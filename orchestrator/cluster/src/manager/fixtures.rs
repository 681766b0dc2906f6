//! A manager on real raft with a real log, for the tests of this crate and of the crates that use
//! it.
#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "a test that cannot begin has failed"
)]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::control::{self, InitCluster};
use orch_core::objects::ClusterSpec;
use orch_core::objects::cluster::{JoinTokens, RootCa};
use orch_core::objects::node::{Availability, NodeDescription};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::hosts::{AskHosts, Outcome};
use super::*;
use crate::raft::{DiskReserve, Raft, RaftError, SoleManager, Storage};

/// The first manager's node id.
pub const MANAGER: u128 = 100;
/// Short, so that tests run fast.
const TICK: Duration = Duration::from_millis(10);
/// The cluster's id.
pub const CLUSTER: u128 = 1;

/// A manager with its own cluster, in a temporary folder.
pub struct TestManager {
    /// Access to the manager.
    pub handle: ManagerHandle,
    /// Stops the manager.
    pub stop: CancellationToken,
    /// Free bytes on the disk of the log.
    pub free: Arc<AtomicU64>,
    /// Hosts that do not answer.
    pub silent: watch::Sender<BTreeSet<IpAddr>>,
    raft: JoinHandle<Result<(), RaftError>>,
    dir: tempfile::TempDir,
}

impl TestManager {
    /// Starts a manager and creates its cluster.
    pub async fn start(root_ca: RootCa, join_tokens: JoinTokens) -> Self {
        Self::ticking(TICK, root_ca, join_tokens).await
    }

    /// The same with another tick. Its nodes send a heartbeat every 100 ticks.
    pub async fn ticking(tick: Duration, root_ca: RootCa, join_tokens: JoinTokens) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("raft");
        Raft::found(&log, &orchd_trust::fixtures::seal(dir.path()), 7).unwrap();
        let this = Self::on(dir, tick);
        let spec = ClusterSpec {
            heartbeat_period: tick * 100,
            ..ClusterSpec::default()
        };
        let init = InitCluster {
            id: ClusterId::from_random(CLUSTER),
            spec,
            address_pools: vec!["10.0.0.0/8".parse().unwrap()],
            subnet_size: 24,
            data_path_port: 4789,
            root_ca,
            join_tokens,
            unlock_key: None,
            node: NodeId::from_random(MANAGER),
            availability: Availability::Active,
            raft_id: 7,
            manager_address: "127.0.0.1:2377".parse().unwrap(),
            address: "127.0.0.1".parse().unwrap(),
            description: NodeDescription::default(),
        };
        this.handle.led().await;
        this.handle
            .write(move |tx| control::init_cluster(tx, init))
            .await
            .unwrap();
        this
    }

    fn on(dir: tempfile::TempDir, tick: Duration) -> Self {
        let stop = CancellationToken::new();
        let free = Arc::new(AtomicU64::new(u64::MAX));
        let left = Arc::clone(&free);
        let seal = orchd_trust::fixtures::seal(dir.path());
        let mut storage = Storage::open(&dir.path().join("raft"), &seal).unwrap();
        storage.disk_reserve = DiskReserve::by(move || Some(left.load(Ordering::Relaxed)));
        let addresses = ManagerAddresses::new(storage.state());
        let (raft, task) = Raft::start(storage, SoleManager, tick, stop.clone()).unwrap();
        let (silent, silent_hosts) = watch::channel(BTreeSet::new());
        let ask: AskHosts = Arc::new(move |mut probes, outcomes| {
            probes
                .timeouts
                .retain(|host, _| silent_hosts.borrow().contains(host));
            for (host, timeout) in probes.timeouts {
                let outcomes = outcomes.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(timeout).await;
                    outcomes.send(Outcome {
                        host,
                        round_trip: None,
                    })
                });
            }
        });
        let (handle, _) = spawn(raft, addresses, ask, stop.clone());
        Self {
            handle,
            stop,
            free,
            silent,
            raft: task,
            dir,
        }
    }

    /// Like [`Self::start`], with empty certificates and tokens.
    pub async fn plain() -> Self {
        let root = RootCa {
            certificate_pem: String::new(),
            key_pem: None,
        };
        let tokens = JoinTokens {
            worker: String::new(),
            manager: String::new(),
        };
        Self::start(root, tokens).await
    }

    /// Stops the manager, and starts it again on the same log.
    pub async fn restart(self) -> Self {
        self.stop.cancel();
        self.raft.await.unwrap().unwrap();
        drop(self.handle);
        Self::on(self.dir, TICK)
    }

    /// Waits until the state meets a condition, and returns it.
    pub async fn wait_for(&self, condition: impl FnMut(&State) -> bool) -> State {
        let mut states = self.handle.watch();
        let met = tokio::time::timeout(Duration::from_secs(20), states.wait_for(condition));
        met.await
            .expect("the condition holds in time")
            .unwrap()
            .clone()
    }
}
