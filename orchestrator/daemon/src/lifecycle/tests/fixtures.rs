//! A host whose orchd can be killed at any step.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::{pending, poll_fn};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::task::Poll;

use clap::Parser as _;
use orch_core::base::ids::NodeId;
use orch_core::objects::ClusterSpec;
use orch_core::objects::node::{Availability, NodeDescription};
use orch_core::store::State;
use orchd_cluster::rpc::control::Control;
use orchd_node::agent::AgentContext;
use orchd_node::engine::EngineError;
use orchd_node::options::Options;
use orchd_node::plugin::Driver;
use tokio::runtime::Runtime;

use super::super::*;
use crate::host::{Host, Work};
use crate::{InitRequest, JoinRequest, WantedAddresses, preflight};

/// Longer than anything here takes. Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(20);

/// A request to the host, during which something can happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Check,
    Describe,
    RunAgent,
    CarryPackets,
    CleanUp,
}

/// The engine, the data plane and the room on the disk.
#[derive(Default)]
pub struct Surroundings {
    incidents: Mutex<BTreeMap<Step, Work<'static, Result<(), String>>>>,
    agents_started: AtomicUsize,
    agents_ended: Arc<AtomicUsize>,
    pub disk_is_full: AtomicBool,
}

impl Surroundings {
    /// Makes something happen at the next request of this kind. The request fails if it does.
    pub fn at(
        &self,
        step: Step,
        incident: impl Future<Output = Result<(), String>> + Send + 'static,
    ) {
        let mut incidents = self.incidents.lock().unwrap();
        incidents.insert(step, Box::pin(incident));
    }

    /// Whether something happens at a later request of this kind.
    pub fn expects(&self, step: Step) -> bool {
        self.incidents.lock().unwrap().contains_key(&step)
    }

    fn incident(&self, step: Step) -> Option<Work<'static, Result<(), String>>> {
        self.incidents.lock().unwrap().remove(&step)
    }

    async fn pass(&self, step: Step) -> Result<(), String> {
        match self.incident(step) {
            Some(incident) => incident.await,
            None => Ok(()),
        }
    }

    /// How often the node's agent was started, and how often it has ended.
    pub fn agents(&self) -> (usize, usize) {
        let count = |counter: &AtomicUsize| counter.load(Ordering::SeqCst);
        (count(&self.agents_started), count(&self.agents_ended))
    }
}

impl Host for Surroundings {
    fn check(&self, _: preflight::Role) -> Work<'_, Result<(), LifecycleError>> {
        let passed = self.pass(Step::Check);
        Box::pin(async { passed.await.map_err(LifecycleError::Failed) })
    }

    fn describe(&self, data_path: DataAddress) -> Work<'_, Result<NodeDescription, EngineError>> {
        Box::pin(async move {
            let passed = self.pass(Step::Describe).await;
            passed.map_err(EngineError::Refused)?;
            Ok(NodeDescription {
                data_path_address: Some(data_path.advertised),
                level: orch_core::cluster::level::Level::CURRENT,
                host: orchd_node::host::identity(),
                ..NodeDescription::default()
            })
        })
    }

    fn run_agent(
        &self,
        agent: AgentContext,
        stop: CancellationToken,
    ) -> Work<'static, anyhow::Result<()>> {
        self.agents_started.fetch_add(1, Ordering::SeqCst);
        let ended = Arc::clone(&self.agents_ended);
        let incident = self.incident(Step::RunAgent);
        let incident = incident.unwrap_or_else(|| Box::pin(pending()));
        Box::pin(async move {
            let outcome = stop.run_until_cancelled(incident).await;
            drop(agent);
            ended.fetch_add(1, Ordering::SeqCst);
            outcome.unwrap_or(Ok(())).map_err(anyhow::Error::msg)
        })
    }

    fn carries_packets(&self) -> Work<'_, bool> {
        Box::pin(async { self.pass(Step::CarryPackets).await.is_ok() })
    }

    fn clean_up<'a>(&'a self, _: Option<&'a NodeId>) -> Work<'a, anyhow::Result<()>> {
        Box::pin(async { self.pass(Step::CleanUp).await.map_err(anyhow::Error::msg) })
    }

    fn shortage(&self) -> Option<String> {
        let is_full = self.disk_is_full.load(Ordering::SeqCst);
        is_full.then(|| "the disk is full".to_owned())
    }
}

/// What ends when orchd is killed. Its threads end first.
struct Process {
    runtime: Runtime,
    failures: mpsc::Receiver<FailureReport>,
    owner: Owner,
}

/// A host of a cluster on loopback.
pub struct TestHost {
    process: Option<Process>,
    pub surroundings: Arc<Surroundings>,
    pub address: SocketAddr,
    folder: tempfile::TempDir,
    /// Whether orchd also runs while the test does something else. If not, nothing happens between
    /// two steps of a command, so that a crash comes at the same point each time.
    is_in_background: bool,
}

/// An address that no other test has, in this process or another one. The port is none that the
/// kernel gives to clients.
fn unused_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(2377);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let port = NEXT.fetch_add(1, Ordering::SeqCst);
    SocketAddr::from((Ipv4Addr::new(127, 64 | high, middle, low), port))
}

impl TestHost {
    /// A host that is in no cluster.
    pub fn new() -> Self {
        Self::with(false)
    }

    /// The same, for a host that other hosts call.
    pub fn in_background() -> Self {
        Self::with(true)
    }

    fn with(is_in_background: bool) -> Self {
        let mut host = Self {
            process: None,
            surroundings: Arc::default(),
            address: unused_address(),
            folder: tempfile::tempdir().unwrap(),
            is_in_background,
        };
        host.start();
        host
    }

    /// The first manager of a new cluster.
    pub fn founder() -> Self {
        let mut host = Self::in_background();
        let request = host.init_request();
        host.does(async |owner| owner.init(request).await).unwrap();
        host
    }

    /// Starts orchd, which resumes its membership.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "orchd runs");
        let folder = self.folder.path();
        let path = |name: &str| folder.join(name).display().to_string();
        let options = Options::parse_from([
            "orchd",
            &format!("--state-dir={}", path("state")),
            &format!("--run-dir={}", path("run")),
            &format!("--engine={}", path("engine.sock")),
            &format!("--plugin-dir={}", path("plugins")),
            &format!("--bpf-dir={}", path("bpf")),
        ]);
        let dir = StateDir::open(&options.state_dir).unwrap();
        let (failed, failures) = mpsc::channel(8);
        let context = Context {
            host: Arc::clone(&self.surroundings) as Arc<dyn Host>,
            options: Arc::new(options),
            driver: Driver::default(),
            plane: watch::Sender::new(None),
            volumes: watch::Sender::new(None),
            details: watch::Sender::new(None),
            call_backs: tokio::sync::broadcast::Sender::new(1),
            failures: failed,
        };
        let membership = watch::Sender::new(Membership::Pending);
        let networks = watch::Sender::new(Arc::default());
        let mut runtime = match self.is_in_background {
            true => tokio::runtime::Builder::new_multi_thread(),
            false => tokio::runtime::Builder::new_current_thread(),
        };
        self.process = Some(Process {
            runtime: runtime.worker_threads(1).enable_all().build().unwrap(),
            failures,
            owner: Owner::new(context, dir, membership, networks),
        });
        self.does(async |owner| owner.resume().await);
    }

    /// Kills orchd. Only its files remain.
    pub fn crash(&mut self) {
        self.process = None;
    }

    /// Carries out one command or event.
    pub fn does<T>(&mut self, act: impl AsyncFnOnce(&mut Owner) -> T) -> T {
        let process = self.process.as_mut().unwrap();
        process.runtime.block_on(act(&mut process.owner))
    }

    /// Kills orchd in the middle of an action: when it waits, and the files are as expected.
    pub fn crashes_in<T: Debug>(
        &mut self,
        act: impl AsyncFnOnce(&mut Owner) -> T,
        is_expected: impl Fn(&Self) -> bool,
    ) {
        let mut process = self.process.take().unwrap();
        process.runtime.block_on(async {
            let mut acting = pin!(act(&mut process.owner));
            let crash = poll_fn(|context| match acting.as_mut().poll(context) {
                Poll::Ready(done) => panic!("it ended before the crash: {done:?}"),
                Poll::Pending if is_expected(self) => Poll::Ready(()),
                Poll::Pending => Poll::Pending,
            });
            tokio::time::timeout(PATIENCE, crash).await.unwrap();
        });
    }

    /// Waits for the next report of a failure, without handling it.
    pub fn next_report(&mut self) -> FailureReport {
        let process = self.process.as_mut().unwrap();
        let next = async { tokio::time::timeout(PATIENCE, process.failures.recv()).await };
        process.runtime.block_on(next).unwrap().unwrap()
    }

    /// Handles events of the cluster and failures until this host's membership is as expected.
    pub fn until(&mut self, is_expected: impl Fn(&Membership) -> bool) {
        let process = self.process.as_ref().unwrap();
        let membership = process.owner.membership.subscribe();
        self.until_seen(membership, is_expected);
    }

    /// The same until the cluster's state is as expected, as a manager knows it.
    pub fn until_known(&mut self, manager: &Control, is_expected: impl Fn(&State) -> bool) {
        self.until_seen(manager.manager().watch(), is_expected);
    }

    fn until_seen<T: Debug>(
        &mut self,
        mut seen: watch::Receiver<T>,
        is_expected: impl Fn(&T) -> bool,
    ) {
        let process = self.process.as_mut().unwrap();
        let (owner, failures) = (&mut process.owner, &mut process.failures);
        let last = seen.clone();
        let handled = process.runtime.block_on(async {
            let mut expected = pin!(seen.wait_for(is_expected));
            let handling = async {
                loop {
                    tokio::select! {
                        met = &mut expected => return drop(met.unwrap()),
                        event = next_event(&mut owner.running) => owner.handle_event(event).await,
                        Some(report) = failures.recv() => owner.recover_if_current(report).await,
                    }
                }
            };
            tokio::time::timeout(PATIENCE, handling).await
        });
        assert!(handled.is_ok(), "the last was {:#?}", last.borrow());
    }

    pub fn membership(&self) -> Membership {
        let process = self.process.as_ref().unwrap();
        process.owner.membership.borrow().clone()
    }

    /// Commands on the manager of this host.
    pub fn control(&self) -> Control {
        let Membership::Member(member) = self.membership() else {
            panic!("no member: {:?}", self.membership());
        };
        member.manager.unwrap()
    }

    /// The cluster's current state, from the manager on this host.
    pub fn state(&self) -> State {
        let (process, control) = (self.process.as_ref().unwrap(), self.control());
        let current = async {
            let reading = control.manager().current();
            tokio::time::timeout(PATIENCE, reading).await
        };
        process.runtime.block_on(current).unwrap().unwrap()
    }

    pub fn state_folder(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    /// Where orchd keeps a file.
    pub fn path(&self, name: &str) -> PathBuf {
        self.state_folder().join(name)
    }

    /// The names in the state folder, without the lock file that every orchd makes.
    pub fn files(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.state_folder()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.filter(|name| name != "lock").collect();
        names.sort();
        names
    }

    /// The membership on the disk.
    pub fn stored(&self) -> Option<StoredMembership> {
        let text = std::fs::read(self.path("membership.json")).ok()?;
        Some(serde_json::from_slice(&text).unwrap())
    }

    fn addresses(&self) -> WantedAddresses {
        WantedAddresses {
            listen: self.address.to_string(),
            advertise: self.address.to_string(),
            data_path: "127.0.0.1".to_owned(),
        }
    }

    pub fn init_request(&self) -> InitRequest {
        InitRequest {
            addresses: self.addresses(),
            data_path_port: 0,
            default_addr_pool: Vec::new(),
            subnet_size: 0,
            availability: Availability::Active,
            spec: ClusterSpec::default(),
            root_ca: None,
        }
    }

    /// For joining the cluster of `manager`.
    pub fn join_request(&self, manager: &Self, role: Role) -> JoinRequest {
        let state = manager.state();
        let tokens = &state.cluster().unwrap().join_tokens;
        let token = match role {
            Role::Manager => &tokens.manager,
            Role::Worker => &tokens.worker,
        };
        JoinRequest {
            addresses: self.addresses(),
            remote_addrs: vec![manager.address.to_string()],
            token: token.clone(),
            availability: Availability::Active,
        }
    }
}
