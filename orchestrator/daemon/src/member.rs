//! A running member: the tasks of a node, and on managers those of a manager.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::node::Role;
use orchd_cluster::rpc::control::Control;
use orchd_link::renewal::Renewer;
use orchd_link::session::{self, Fault, LinkConfig};
use orchd_link::{ClockOffset, Manager, ManagerClient};
use orchd_loops::observe;
use orchd_node::agent::{self, AgentContext};
use orchd_node::engine::EngineError;
use orchd_trust::pki::credentials::Credentials;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::LifecycleError;
use super::context::Context;
use super::managing::{self, Managing};
use super::state_dir::{StateDir, StoredMembership};
use super::supervision::{Failure, end, supervise};

/// A running member. Dropping it does not stop it: [`Running::stop`] does.
pub(super) struct Running {
    context: Context,
    stop: CancellationToken,
    tasks: TaskTracker,
    /// The manager's part, on managers.
    pub managing: Option<Managing>,
    /// Why a manager has no such part. The owner tries again.
    pub unmanaged: Option<String>,
    /// The manager's part needs another place in the raft group, with an empty log.
    log_is_useless: bool,
    /// The manager's part has failed because the disk was full. It waits until there is room,
    /// unless it is the only one: that needs none to answer reads.
    lacks_room: bool,
    /// The same manager, for the node's part.
    local: watch::Sender<Option<Arc<dyn Manager>>>,
    node: Option<NodeSide>,
}

/// The node's end of the link to the managers.
struct NodeSide {
    credentials: watch::Receiver<Arc<Credentials>>,
    client: ManagerClient,
    assignments: watch::Receiver<Option<Assignment>>,
    managers: watch::Receiver<Vec<(NodeId, SocketAddr)>>,
    fault: watch::Receiver<Option<Fault>>,
    uncertified: watch::Receiver<Option<String>>,
    clock: watch::Receiver<Option<ClockOffset>>,
}

/// An event of the link to the managers.
pub(super) enum NodeEvent {
    /// A new assignment.
    Assignment(Box<Assignment>),
    /// The managers changed.
    Managers(Vec<(NodeId, SocketAddr)>),
    /// Why every manager refuses this node; `None` when that is over.
    Fault(Option<Fault>),
    /// Why this node has no valid certificate; `None` when it has one again.
    Uncertified(Option<String>),
    /// The node has a new certificate, for this role.
    Role(Role),
}

impl Running {
    /// A member of which nothing runs yet.
    pub fn new(context: Context) -> Self {
        Self {
            context,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            managing: None,
            unmanaged: None,
            log_is_useless: false,
            lacks_room: false,
            local: watch::Sender::new(None),
            node: None,
        }
    }

    /// Starts all parts of the member that the state folder describes.
    pub async fn resume(
        context: Context,
        dir: &StateDir,
        membership: &StoredMembership,
    ) -> Result<Self, LifecycleError> {
        let credentials = Credentials::load(&dir.certs(), dir.seal()?)?;
        let mut running = Self::new(context);
        let started = running.start(dir, membership, credentials).await;
        if let Err(error) = started {
            running.stop().await;
            return Err(error);
        }
        Ok(running)
    }

    /// Starts all parts of a member, on managers including the manager's part. If only that fails,
    /// the others run: they keep the tasks, and learn when the node is demoted.
    pub async fn start(
        &mut self,
        dir: &StateDir,
        membership: &StoredMembership,
        credentials: Credentials,
    ) -> Result<(), LifecycleError> {
        let credentials = watch::Sender::new(Arc::new(credentials));
        if membership.manager {
            // First, because a session makes this host the one that the managers know. After that,
            // they could no longer notice that its log is a copy.
            let own = Arc::clone(&credentials.borrow());
            self.log_is_useless =
                dir.raft().exists() && managing::is_copied(&own, membership).await?;
            self.manage(dir, membership, credentials.subscribe()).await;
            if self.log_is_useless {
                // It has no other log yet. The next start must not use this one.
                dir.forget_raft().map_err(failed)?;
            }
        } else {
            // A demoted manager may have stopped before it removed its log.
            become_worker(dir)?;
        }
        self.start_node(dir, membership, credentials)
    }

    async fn manage(
        &mut self,
        dir: &StateDir,
        membership: &StoredMembership,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) {
        if self.lacks_room
            && !membership.is_sole_manager()
            && let Some(shortage) = self.context.host.shortage()
        {
            self.unmanaged = Some(shortage);
            return;
        }
        let useless = self.log_is_useless;
        match Managing::resume(&self.context, dir, membership, credentials, useless).await {
            Ok(managing) => {
                (self.log_is_useless, self.lacks_room) = (false, false);
                self.start_managing(managing);
            }
            Err(error) => self.cannot_manage(error.to_string()),
        }
    }

    /// Notes why there is no manager's part. A full disk causes many different errors.
    fn cannot_manage(&mut self, reason: String) {
        let shortage = self.context.host.shortage();
        self.lacks_room = shortage.is_some();
        self.unmanaged = Some(shortage.unwrap_or(reason));
    }

    /// Stops the manager's part, which has failed. The node's tasks are not affected. Its tasks all
    /// fail together, so only the first reason counts.
    pub async fn give_up_managing(&mut self, reason: String, useless: bool) {
        self.log_is_useless |= useless;
        if self.managing.is_some() {
            self.stop_managing().await;
            self.cannot_manage(reason);
        }
    }

    /// Adds the manager's part to this member.
    pub fn start_managing(&mut self, managing: Managing) -> &Managing {
        let manager = managing.control.manager().clone();
        self.local.send_replace(Some(Arc::new(manager)));
        self.managing.insert(managing)
    }

    /// Continues as a manager or as a worker. The node's tasks are not affected.
    pub async fn change_role(
        &mut self,
        dir: &StateDir,
        membership: &StoredMembership,
    ) -> Result<(), LifecycleError> {
        self.stop_managing().await;
        if !membership.manager {
            return become_worker(dir);
        }
        let credentials = self.node.as_ref().map(|node| node.credentials.clone());
        if let Some(credentials) = credentials {
            self.manage(dir, membership, credentials).await;
        }
        Ok(())
    }

    /// Continues as a manager with an empty log, as a new member of the raft group.
    pub async fn take_another_place(
        &mut self,
        dir: &StateDir,
        membership: &StoredMembership,
    ) -> Result<(), LifecycleError> {
        self.log_is_useless = true;
        self.change_role(dir, membership).await
    }

    async fn stop_managing(&mut self) {
        self.unmanaged = None;
        self.local.send_replace(None);
        if let Some(managing) = self.managing.take() {
            managing.stop().await;
        }
    }

    /// Access to the cluster's state and commands, on managers.
    pub fn control(&self) -> Option<&Control> {
        self.managing.as_ref().map(|managing| &managing.control)
    }

    /// Starts the link to the managers, the agent, and the renewal of the certificate.
    pub fn start_node(
        &mut self,
        dir: &StateDir,
        membership: &StoredMembership,
        credentials: watch::Sender<Arc<Credentials>>,
    ) -> Result<(), LifecycleError> {
        let (seal, id) = (dir.seal()?, &membership.node_id);
        orchd_node::migrate::saved_assignment(&self.context.options, id, seal).map_err(failed)?;
        let data_path = membership.addresses.data_address();
        let (host, trusting) = (Arc::clone(&self.context.host), credentials.subscribe());
        let config = LinkConfig {
            credentials: credentials.subscribe(),
            address: membership.addresses.advertise,
            managers: membership.managers_to_ask(),
            local: self.local.subscribe(),
            tick: self.context.options.tick,
            partial_description: agent::describe_orchd(&self.context.options, data_path),
            saved: agent::saved_assignment(&self.context.options, id, seal),
            describe: move || {
                let (host, trusting) = (Arc::clone(&host), trusting.clone());
                async move {
                    let mut description = host.describe(data_path).await?;
                    // Not earlier: the certificate may be renewed while the engine is starting.
                    description.tls = Some(trusting.borrow().tls_info().clone());
                    Ok::<_, EngineError>(description)
                }
            },
        };
        let link = session::open(config, &self.tasks, &self.stop);
        let (node, client) = (link.node, link.client);
        let fault_of_certificate = watch::Sender::new(None);
        self.node = Some(NodeSide {
            credentials: credentials.subscribe(),
            client: client.clone(),
            assignments: node.assignments.clone(),
            managers: link.managers,
            fault: link.fault,
            uncertified: fault_of_certificate.subscribe(),
            clock: link.clock,
        });
        let renewer = Renewer {
            client: client.clone(),
            credentials: credentials.clone(),
            dir: dir.certs(),
            seal: seal.clone(),
            assignments: node.assignments.clone(),
            managers: membership.managers_to_ask(),
            local: self.local.subscribe(),
            fault: fault_of_certificate,
        };
        self.start_renewal(renewer);
        let agent = AgentContext {
            node_id: membership.node_id.clone(),
            node_address: data_path,
            data_path_port: membership.data_path_port,
            link: node,
            client,
            options: Arc::clone(&self.context.options),
            driver: self.context.driver.clone(),
            plane: self.context.plane.clone(),
            volumes: self.context.volumes.clone(),
            details: self.context.details.clone(),
            call_backs: self.context.call_backs.clone(),
            seal: seal.clone(),
            credentials: credentials.subscribe(),
        };
        let running = self.context.host.run_agent(agent, self.stop.clone());
        self.supervise("the agent", running);
        Ok(())
    }

    fn start_renewal(&self, renewer: Renewer) {
        let renewing = observe("node certificate", renewer.run());
        let renewing = self.stop.clone().run_until_cancelled_owned(renewing);
        self.supervise("the renewal of the certificate", async move {
            Ok(renewing.await.unwrap_or(Ok(()))?)
        });
    }

    fn supervise(
        &self,
        name: &'static str,
        task: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) {
        let failures = self.context.failures.clone();
        supervise(
            &self.tasks,
            &self.stop,
            failures,
            (name, Failure::Restart),
            task,
        );
    }

    /// How far a manager's clock is from this host's.
    pub fn clock(&self) -> Option<watch::Receiver<Option<ClockOffset>>> {
        self.node.as_ref().map(|node| node.clock.clone())
    }

    /// The node's current certificate.
    pub fn credentials(&self) -> Option<watch::Receiver<Arc<Credentials>>> {
        self.node.as_ref().map(|node| node.credentials.clone())
    }

    /// The latest assignment that a manager has sent.
    pub fn assignment(&self) -> Option<Assignment> {
        self.node.as_ref()?.assignments.borrow().clone()
    }

    /// Calls to the managers.
    pub fn client(&self) -> Option<&ManagerClient> {
        self.node.as_ref().map(|node| &node.client)
    }

    /// Waits for the next event of the link. Cancel-safe.
    pub async fn next_event(&mut self) -> NodeEvent {
        let Some(node) = &mut self.node else {
            return std::future::pending().await;
        };
        loop {
            tokio::select! {
                Ok(()) = node.assignments.changed() => {
                    let assignment = node.assignments.borrow_and_update().clone();
                    if let Some(assignment) = assignment {
                        return NodeEvent::Assignment(Box::new(assignment));
                    }
                }
                Ok(()) = node.managers.changed() => {
                    return NodeEvent::Managers(node.managers.borrow_and_update().clone());
                }
                Ok(()) = node.fault.changed() => {
                    return NodeEvent::Fault(node.fault.borrow_and_update().clone());
                }
                Ok(()) = node.uncertified.changed() => {
                    return NodeEvent::Uncertified(node.uncertified.borrow_and_update().clone());
                }
                Ok(()) = node.credentials.changed() => {
                    return NodeEvent::Role(node.credentials.borrow_and_update().identity().role);
                }
                else => return std::future::pending().await,
            }
        }
    }

    /// Fails with the reason if a manager's part does not run.
    pub fn managed(&self) -> Result<(), LifecycleError> {
        match &self.unmanaged {
            Some(reason) => Err(LifecycleError::Failed(reason.clone())),
            None => Ok(()),
        }
    }

    /// Waits until a manager has given this node an assignment and the data plane follows it, and
    /// on managers until they know the swarm. Returns whether that happened within `patience`.
    pub async fn joined(&self, patience: Duration) -> bool {
        let Some(node) = &self.node else { return false };
        let mut assignments = node.assignments.clone();
        let mut states = self.control().map(|control| control.manager().watch());
        let joined = async {
            // The data plane also follows a saved assignment, without any manager.
            if assignments.wait_for(Option::is_some).await.is_err() {
                return false;
            }
            self.context.host.carries_packets().await
                && match &mut states {
                    Some(states) => states.wait_for(|s| s.cluster().is_some()).await.is_ok(),
                    None => true,
                }
        };
        let mut faults = node.fault.clone();
        // Other refusals can end by themselves, as when a certificate has been renewed.
        let copied = async {
            let is_copy = |fault: &Option<Fault>| matches!(fault, Some(Fault::Copy(_)));
            if faults.wait_for(is_copy).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            joined = tokio::time::timeout(patience, joined) => joined.unwrap_or(false),
            () = copied => false,
        }
    }

    /// Why all managers refuse this node, if they do.
    pub fn refusal(&self) -> Option<String> {
        let fault = self.node.as_ref()?.fault.borrow().clone()?;
        Some(match fault {
            Fault::Refused(reason) | Fault::Copy(reason) => reason,
        })
    }

    /// Whether the managers know this node as a worker. Its certificate may be older.
    pub fn is_demoted(&self) -> bool {
        let latest = self.node.as_ref().map(|node| node.assignments.borrow());
        latest.is_some_and(|latest| latest.as_ref().is_some_and(is_of_worker))
    }

    /// Waits until this manager is demoted. Returns whether that happened within `patience`.
    pub async fn dismissed(&self, patience: Duration) -> bool {
        let Some(node) = &self.node else { return false };
        let mut assignments = node.assignments.clone();
        let demoted = assignments.wait_for(|latest| latest.as_ref().is_some_and(is_of_worker));
        let waited = tokio::time::timeout(patience, demoted).await;
        matches!(waited, Ok(Ok(_)))
    }

    /// Stops all tasks. Containers and the data plane stay as they are.
    pub async fn stop(self) {
        self.stop.cancel();
        if let Some(managing) = self.managing {
            managing.stop().await;
        }
        end(&self.tasks).await;
    }
}

fn is_of_worker(assignment: &Assignment) -> bool {
    assignment.role == Role::Worker
}

fn failed(error: anyhow::Error) -> LifecycleError {
    LifecycleError::Failed(format!("{error:#}"))
}

fn become_worker(dir: &StateDir) -> Result<(), LifecycleError> {
    dir.become_worker().map_err(failed)
}
