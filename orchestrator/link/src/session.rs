//! A node's permanent link to the managers. It holds a session, sends heartbeats and reports, and
//! connects again whenever necessary.

mod reporter;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::join;
use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::{Assignment, Baseline, Piece, SessionReceiver, TaskReport};
use orch_core::objects::node::NodeDescription;
use orch_proto::{SessionMessage, SessionRequest};
use orchd_loops::observe;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::tls;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Streaming;

use self::reporter::Reporter;
use super::client::{ManagerClient, dispatcher};
use super::clock::ClockOffset;
use super::connection::{Connected, Timeouts};
use super::last_arrival::LastArrival;
use super::search::Search;
use super::{LocalManager, RpcError, connection, standing, wire};

/// Time that a manager may take to open a session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for checking the clock while the certificate is not valid: it may be set meanwhile.
const CLOCK_CHECK: Duration = Duration::from_secs(1);
/// An engine that needs longer than this to describe its host is starting, or hangs.
const ENGINE_BOOTS: Duration = Duration::from_secs(1);
/// Reports that the queue holds. When it is full, the agent waits.
const REPORT_QUEUE: usize = 256;
/// Heartbeat period until the manager sends another one. Docker's default.
const DEFAULT_PERIOD: Duration = Duration::from_secs(5);
/// How early a heartbeat may be sent, in percent of the period.
const JITTER_PERCENT: u32 = 10;

/// The agent's end of the link.
#[derive(Debug)]
pub struct NodeLink {
    /// What this node must do. The last assignment stays while no manager can be reached. `None`
    /// before the first one.
    pub assignments: watch::Receiver<Option<Assignment>>,
    /// Status of tasks. Reports are repeated until a manager has taken them; only the latest status
    /// of a task is sent.
    pub reports: mpsc::Sender<TaskReport>,
}

/// The settings of a link.
pub struct LinkConfig<D> {
    /// This node's credentials. New connections use the latest.
    pub credentials: watch::Receiver<Arc<Credentials>>,
    /// Its address in the underlay, with the port of its node-to-node calls.
    pub address: SocketAddr,
    /// Managers to begin with, as `host:port`. The managers themselves send later ones.
    pub managers: Vec<String>,
    /// The manager on this host, if there is one. It may know the new addresses of others.
    pub local: LocalManager,
    /// The unit of time of elections and lost hosts.
    pub tick: Duration,
    /// Describes this host. Called for each session.
    pub describe: D,
    /// What orchd knows of this host by itself, for sessions while the engine does not answer.
    pub partial_description: NodeDescription,
    /// The assignment from before orchd's start. It only shortens the leader's first message, and
    /// never appears in [`NodeLink::assignments`].
    pub saved: Option<Assignment>,
}

/// An open link.
pub struct Link {
    /// The agent's end.
    pub node: NodeLink,
    /// Calls to the connected manager.
    pub client: ManagerClient,
    /// The managers, as they were last received.
    pub managers: watch::Receiver<Vec<(NodeId, SocketAddr)>>,
    /// Why every manager refuses this node.
    pub fault: watch::Receiver<Option<Fault>>,
    /// How far the last connected manager's clock is from this host's, once that is known.
    pub clock: watch::Receiver<Option<ClockOffset>>,
}

/// Why every manager refuses a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// It was removed, for example. The link keeps asking.
    Refused(String),
    /// Another host is this node. The link does not ask again: the other one may be away for a
    /// moment.
    Copy(String),
}

/// Opens a link. Its tasks run in `tasks` until `stop` is cancelled.
pub fn open<D, F, E>(config: LinkConfig<D>, tasks: &TaskTracker, stop: &CancellationToken) -> Link
where
    D: Fn() -> F + Send + Sync + 'static,
    F: Future<Output = Result<NodeDescription, E>> + Send + 'static,
    E: std::fmt::Display + Send + 'static,
{
    let (connection, connection_rx) = watch::channel(None);
    let (assignments, assignments_rx) = watch::channel(None);
    let (managers, managers_rx) = watch::channel(Vec::new());
    let (fault, fault_rx) = watch::channel(None);
    let (clock, clock_rx) = watch::channel(None);
    let (reports, report_queue) = mpsc::channel(REPORT_QUEUE);
    let client = ManagerClient::new(connection_rx, config.credentials.clone());
    let session = Session {
        config,
        client: client.clone(),
        connection,
        assignments,
        managers,
        fault,
        clock,
    };
    let reporter = Reporter {
        client: client.clone(),
        queue: report_queue,
    };
    // In one task: a panic of either closes the assignments, which restarts the agent and its link.
    let both = join(
        observe("session", session.run()),
        observe("task reports", reporter.run()),
    );
    tasks.spawn(stop.clone().run_until_cancelled_owned(both));
    let node = NodeLink {
        assignments: assignments_rx,
        reports,
    };
    Link {
        node,
        client,
        managers: managers_rx,
        fault: fault_rx,
        clock: clock_rx,
    }
}

/// The task that holds a session with some manager.
struct Session<D> {
    config: LinkConfig<D>,
    client: ManagerClient,
    connection: watch::Sender<Option<Connected>>,
    assignments: watch::Sender<Option<Assignment>>,
    managers: watch::Sender<Vec<(NodeId, SocketAddr)>>,
    fault: watch::Sender<Option<Fault>>,
    clock: watch::Sender<Option<ClockOffset>>,
}

impl<D, F, E> Session<D>
where
    D: Fn() -> F + Send + Sync + 'static,
    F: Future<Output = Result<NodeDescription, E>> + Send,
    E: std::fmt::Display + Send,
{
    async fn run(mut self) {
        let mut search = Search::new(self.config.local.clone());
        let mut first = true;
        let mut baseline = baseline_of(self.config.saved.take()).await;
        loop {
            self.certified().await;
            let manager = search.next(&self.known());
            let mut opened = false;
            let error = match self
                .hold(&manager, &search, &mut baseline, &mut opened)
                .await
            {
                Ok(()) => "the manager ended it".to_owned(),
                Err(RpcError::NotLeader { leader }) => {
                    search.refer(leader);
                    "it is not the leader".to_owned()
                }
                Err(error) if standing::is_copy(&error) => {
                    self.connection.send_replace(None);
                    self.note_fault(Some(Fault::Copy(error.to_string())));
                    return std::future::pending().await;
                }
                Err(error) => {
                    if is_own_fault(&error) {
                        self.note_fault(Some(Fault::Refused(error.to_string())));
                    }
                    error.to_string()
                }
            };
            self.connection.send_replace(None);
            if opened {
                search.start_over();
                let last = self.assignments.borrow().clone();
                baseline = baseline_of(last).await;
            }
            // Warns once per outage, because further attempts fail for the same reason.
            if opened || std::mem::take(&mut first) {
                tracing::warn!(
                    manager,
                    error,
                    "cannot keep a session with the manager; will retry"
                );
            } else {
                tracing::debug!(
                    manager,
                    error,
                    "still cannot open a session with the manager"
                );
            }
            let pause = search.pause();
            let early = pause.mul_f64(rand::random::<f64>() / 2.0);
            tokio::time::sleep(pause - early).await;
        }
    }

    /// Waits until the certificate is valid. [`super::renewal`] replaces one that has ended.
    async fn certified(&self) {
        let mut credentials = self.config.credentials.clone();
        loop {
            let latest = Arc::clone(&credentials.borrow_and_update());
            if latest.check_validity(SystemTime::now()).is_ok() {
                return;
            }
            // Also ends when nothing renews it any more: the node is stopping.
            if let Ok(Err(_)) = tokio::time::timeout(CLOCK_CHECK, credentials.changed()).await {
                return;
            }
        }
    }

    /// Possible addresses of managers, the latest first.
    fn known(&self) -> Vec<String> {
        let latest = self.managers.borrow();
        let latest = latest.iter().map(|(_, address)| address.to_string());
        latest.chain(self.config.managers.iter().cloned()).collect()
    }

    /// One session, from the connection to its end. Takes the baseline if it is opened.
    async fn hold(
        &self,
        manager: &str,
        search: &Search,
        baseline: &mut Baseline,
        opened: &mut bool,
    ) -> Result<(), RpcError> {
        let credentials = Arc::clone(&self.config.credentials.borrow());
        let tls = tls::client(&credentials)?;
        let patience = Timeouts::of_session(self.config.tick);
        let connected = connection::connect_within(manager, tls, patience).await?;
        let mut stream = self.register(&connected, baseline).await?;
        let Some(first) = stream.message().await? else {
            return Ok(());
        };
        let session = first.session_id.clone();
        self.note_fault(None);
        let mut receiver = SessionReceiver::new(std::mem::take(baseline));
        self.take(first, &mut receiver)?;
        tracing::info!(manager, session, "session with the manager");
        *opened = true;
        let arrival = connected.last_arrival.clone();
        self.connection.send_replace(Some(connected));
        let reading = async {
            while let Some(message) = stream.message().await? {
                self.take(message, &mut receiver)?;
            }
            Ok(())
        };
        tokio::select! {
            ended = reading => ended,
            error = self.beat(session.clone()) => Err(error),
            error = self.listen(manager, arrival, session) => Err(error),
            // The manager may be dead or partitioned.
            () = search.another_leads(manager) => Err(RpcError::NotLeader { leader: None }),
        }
    }

    /// Opens a session, if need be without the engine's description of this host: the node's tasks
    /// with local data stay only while it has a session.
    async fn register(
        &self,
        connected: &Connected,
        baseline: &Baseline,
    ) -> Result<Streaming<SessionMessage>, RpcError> {
        let mut request = SessionRequest {
            address: self.config.address.ip().to_string(),
            manager_address: self.config.address.to_string(),
            summary: baseline.summary(),
            ..SessionRequest::default()
        };
        let described = tokio::time::timeout(ENGINE_BOOTS, (self.config.describe)()).await;
        if let Ok(Ok(description)) = described {
            request.description = wire::encode(&description)?;
            return request_session(connected, request).await;
        }
        let partial = NodeDescription {
            tls: Some(self.config.credentials.borrow().tls_info().clone()),
            ..self.config.partial_description.clone()
        };
        let without_engine = SessionRequest {
            partial_description: wire::encode(&partial)?,
            ..request.clone()
        };
        match request_session(connected, without_engine).await {
            // The leader has no earlier description.
            Err(RpcError::Refused {
                code: tonic::Code::InvalidArgument,
                ..
            }) => {}
            outcome => return outcome,
        }
        // A starting engine may need addresses for its old containers before it answers. So the
        // leader can be called meanwhile.
        self.connection.send_replace(Some(connected.clone()));
        let description = (self.config.describe)()
            .await
            .map_err(|e| RpcError::Refused {
                code: tonic::Code::Unavailable,
                message: format!("the container engine does not describe this host: {e}"),
            })?;
        request.description = wire::encode(&description)?;
        request_session(connected, request).await
    }

    fn note_fault(&self, fault: Option<Fault>) {
        self.fault.send_if_modified(|known| {
            let changed = *known != fault;
            *known = fault;
            changed
        });
    }

    /// Takes one piece of a manager's message. After an error, a new session is needed.
    fn take(
        &self,
        message: SessionMessage,
        receiver: &mut SessionReceiver,
    ) -> Result<(), RpcError> {
        let SessionMessage { data, last, .. } = message;
        if data.is_empty() {
            let words = "the manager's orchd is too old for this node's: upgrade it";
            return Err(RpcError::BadAnswer(words.to_owned()));
        }
        let assignment = receiver.take(Piece { data, last });
        let Some(assignment) = assignment.map_err(|e| RpcError::BadAnswer(e.to_string()))? else {
            return Ok(());
        };
        let managers = assignment.managers.iter();
        let managers = managers.map(|(id, address)| (id.clone(), *address));
        let managers = managers.collect();
        self.managers.send_if_modified(|current| {
            let changed = *current != managers;
            *current = managers;
            changed
        });
        self.assignments.send_replace(Some(assignment));
        Ok(())
    }

    /// Waits until the assignment has another heartbeat period. The next heartbeat is then sent at
    /// once, because it may be overdue if the period is shorter.
    async fn another_period(&self, known: Option<Duration>) {
        let mut assignments = self.assignments.subscribe();
        let changed = assignments.wait_for(|changed| changed.as_ref().map(period) != known);
        if changed.await.is_err() {
            std::future::pending().await
        }
    }

    /// Sends heartbeats until one fails. The first comes at once, because its answer shows whether
    /// this host's clock is right.
    async fn beat(&self, session: String) -> RpcError {
        loop {
            match self.client.heartbeat(session.clone()).await {
                Ok(offset) => self.clock.send_replace(Some(offset)),
                Err(error) => return error,
            };
            let period = self.assignments.borrow().as_ref().map(period);
            tokio::select! {
                () = tokio::time::sleep(jittered(period.unwrap_or(DEFAULT_PERIOD))) => {}
                () = self.another_period(period) => {}
            }
        }
    }

    /// Fails when the manager is gone. This node asks it only when its probes stop: they come twice
    /// as often as the node would ask.
    async fn listen(&self, manager: &str, arrival: LastArrival, session: String) -> RpcError {
        let patience = Timeouts::of_call(self.config.tick);
        loop {
            tokio::time::sleep_until(arrival.last() + patience.keep_alive).await;
            if arrival.last().elapsed() < patience.keep_alive {
                continue;
            }
            let asked = self.client.heartbeat(session.clone());
            match tokio::time::timeout(patience.answer, asked).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return error,
                Err(_) => {
                    return RpcError::Unreachable {
                        manager: manager.to_owned(),
                        kind: io::ErrorKind::TimedOut,
                        reason: "it is silent".to_owned(),
                    };
                }
            }
        }
    }
}

async fn baseline_of(assignment: Option<Assignment>) -> Baseline {
    let Some(assignment) = assignment else {
        return Baseline::default();
    };
    let computed = tokio::task::spawn_blocking(|| Baseline::new(assignment));
    computed.await.unwrap_or_default()
}

async fn request_session(
    connected: &Connected,
    request: SessionRequest,
) -> Result<Streaming<SessionMessage>, RpcError> {
    let mut client = dispatcher(connected.channel.clone());
    let answer = tokio::time::timeout(SESSION_TIMEOUT, client.session(request)).await;
    Ok(answer
        .map_err(|_| RpcError::TimedOut(SESSION_TIMEOUT.as_secs()))??
        .into_inner())
}

fn period(assignment: &Assignment) -> Duration {
    assignment.heartbeat_period
}

/// Whether retrying, here or elsewhere, cannot help.
fn is_own_fault(error: &RpcError) -> bool {
    match error {
        RpcError::Pki(_) => true,
        RpcError::Refused { code, .. } => *code == tonic::Code::PermissionDenied,
        RpcError::Unreachable { .. }
        | RpcError::Untrusted { .. }
        | RpcError::NoManager
        | RpcError::NotLeader { .. }
        | RpcError::TimedOut(_)
        | RpcError::BadAnswer(_) => false,
    }
}

/// The period, or a little less, so that nodes do not send heartbeats at the same time.
fn jittered(period: Duration) -> Duration {
    period - period * rand::random_range(0..JITTER_PERCENT) / 100
}
