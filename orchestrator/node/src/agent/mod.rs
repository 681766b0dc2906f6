//! The node's side of the cluster: runs the tasks that the managers assign to this host.
//!
//! [`run`] starts and stops the parts of the agent. Assignments come through the link, are saved,
//! and go to the data plane ([`crate::netplane`]), the engine's network driver ([`crate::plugin`])
//! and the owner of the tasks ([`tasks`]). Statuses go back through the link.
//! [`orch_core::tasks::agent`] decides what to do for a task. All calls to managers go through the
//! link and its client.
//!
//! Containers and data plane outlive the agent: a new one takes them over.

mod acknowledge;
mod call_backs;
mod changes;
mod cleanup;
mod desired;
mod docker_socket;
mod encryption;
mod ending;
mod engine_rules;
mod executor;
pub(crate) mod files;
mod fitness;
mod floating;
mod hooks;
mod inheritance;
mod intake;
mod job;
mod kept_ports;
mod leases;
mod networks;
mod observer;
mod ports;
mod primary;
mod process;
mod proxy;
mod ranges;
mod readiness;
mod rules;
pub(crate) mod saved;
mod sleep;
mod swarm;
mod task_process;
mod tasks;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::cluster::fitness::complete_description;
use orch_core::cluster::level::Level;
use orch_core::objects::HostVolumes;
use orch_core::objects::node::NodeDescription;
use orch_core::volumes::lease::Renewal;
use orch_dataplane::wireguard::OwnKeys;
use orch_dataplane::{Config, DataAddress, EncryptionConfig};
use orchd_link::ManagerClient;
use orchd_link::call_back::CallBack;
use orchd_link::session::NodeLink;
use orchd_loops::Loops;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::seal::Seal;
use orchd_trust::{disk, durable};
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::desired::Desired;
pub use self::docker_socket::DockerSocket;
use self::encryption::{BarrierFile, Keeper, KeyFile, Keys};
use self::files::Files;
use self::fitness::{EngineInfo, Status};
use self::ports::Ports;
use self::saved::SavedAssignment;
use crate::artifacts::Artifacts;
use crate::engine::{Engine, EngineError};
use crate::failed_logs::FailedLogs;
use crate::netplane::NetPlane;
use crate::options::Options;
use crate::plugin::{self, Ledger};
use crate::volumes::{self, Volumes};
use crate::{dns, host, usage};

pub use cleanup::cleanup;
pub use fitness::probe_timeout;

/// What the agent needs to run.
pub struct AgentContext {
    /// This node.
    pub node_id: NodeId,
    /// Its underlay address.
    pub node_address: DataAddress,
    /// UDP port of the overlay's tunnels.
    pub data_path_port: u16,
    /// Brings assignments and takes reports.
    pub link: NodeLink,
    /// Further calls to a manager.
    pub client: ManagerClient,
    /// The daemon's settings.
    pub options: Arc<Options>,
    /// The engine's network driver, which the daemon serves.
    pub driver: plugin::Driver,
    /// Gets the data plane while it is open.
    pub plane: watch::Sender<Option<NetPlane>>,
    /// Gets the tracked volumes while the agent runs.
    pub volumes: watch::Sender<Option<Volumes>>,
    /// Gets the reader of the tasks' details while the agent runs.
    pub details: watch::Sender<Option<usage::Details>>,
    /// Gets the managers' requests for connections to this node.
    pub call_backs: broadcast::Sender<CallBack>,
    /// Seals the saved assignment and the keys for encrypted networks.
    pub seal: Seal,
    /// The node's current certificate. These keys change with it.
    pub credentials: watch::Receiver<Arc<Credentials>>,
}

/// The folder for everything of the agent that must survive a restart.
pub(crate) fn folder(options: &Options) -> PathBuf {
    options.state_dir.join("agent")
}

/// Runs the agent until `shutdown`. Then everything on this host stays as it is.
///
/// # Errors
///
/// When the data plane cannot be brought up or the agent's files cannot be used, and when an
/// essential loop ends.
pub async fn run(context: AgentContext, shutdown: CancellationToken) -> anyhow::Result<()> {
    let folder = create_folder(&context.options)?;
    let mut loops = Loops::vital();
    let plane = open_data_plane(&context, &mut loops).await?;
    serve_managers(&context, &plane, &mut loops);
    let leases = hold_leases(&context, &plane, &mut loops);
    let (node_id, address) = (context.node_id, context.node_address);
    let (link, client, options) = (context.link, context.client, context.options);
    let mut kept = SavedAssignment::new(&folder, node_id.clone(), context.seal);
    let last = last_assignment(&mut kept);
    let ledger = Ledger::open(&folder.join("attachments"))?;
    let desired = Desired::new(plane.clone(), address, &folder, last.as_ref(), &ledger);
    let (assignment, assigned) = watch::channel(last.map(Arc::new));
    context.plane.send_replace(Some(plane.clone()));
    (context.details).send_replace(Some(usage::Details(assigned.clone())));
    let engine = Engine::new(&options.engine_socket);
    let node = Arc::new(plugin::Node::new(
        assigned.clone(),
        plane.clone(),
        engine.clone(),
        client.clone(),
        ledger.clone(),
    ));
    context.driver.plug(Arc::clone(&node));
    loops.repeat("host ports", Ports::new(&assigned, &desired.kept, &client));
    let intake = intake::take_in(link.assignments, kept, desired, assignment);
    loops.essential("assignments", intake);
    let host = report_host(&mut loops, (&options, address), &plane, &client, &assigned);
    node.watch_engine(&mut loops);
    sleep::start(&mut loops, (&node_id, &engine), &plane, &client, &assigned);
    let (networks, keeper) = networks::keeper(engine.clone(), ledger.clone(), assigned.clone());
    loops.start("engine networks", keeper);
    let heirs = inheritance::Heirs::below(&options.run_dir);
    let (observer, observing) = observer::observe(engine.clone(), node_id.clone(), heirs.clone());
    loops.start("engine events", observing);
    let (progress, progressed) = mpsc::channel(64);
    let volumes = Volumes::new(&node_id, &options, &client, &assigned, leases);
    volumes.start(&mut loops);
    context.volumes.send_replace(Some(volumes.clone()));
    let artifacts = Artifacts::new(&options, client, assigned.clone());
    loops.keep("artifacts", artifacts.clone(), Artifacts::keep);
    let executor = executor::Executor {
        heirs,
        hooks: hooks::HookRunner::new(engine.clone(), &options.run_dir),
        engine,
        artifacts,
        volumes,
        node: node_id,
        networks,
        failed_logs: FailedLogs::of(&options),
        files: Files::below(&options.run_dir),
        hosts_files: node.hosts_files.clone(),
        socket: DockerSocket::of(&options),
        allows_privileges: options.allow_privileges,
        progress,
    };
    serve_containers(&mut loops, &plane, &ledger, &assigned, &executor.files);
    loops.repeat("logs of failed tasks", executor.failed_logs.clone());
    let connector = swarm::Connector::new(&executor, node, assigned.clone());
    loops.start("Swarm containers", connector);
    let tasks = tasks::Tasks::new(executor, observer, progressed, assigned, link.reports, host);
    loops.start("tasks", tasks);
    let ended = shutdown.run_until_cancelled(loops.failure()).await;
    context.driver.unplug();
    context.plane.send_replace(None);
    context.volumes.send_replace(None);
    context.details.send_replace(None);
    shut_down(loops, plane, &ledger).await;
    ended.map_or(Ok(()), |name| Err(anyhow!("its loop \"{name}\" has ended")))
}

/// Closes the data plane, after everything that uses it.
async fn shut_down(loops: Loops, plane: NetPlane, ledger: &Ledger) {
    loops.shutdown().await;
    swarm::part(&plane, ledger).await;
    plane.close().await;
}

/// Starts the DNS server, and the writer of the HTTP proxy's configuration.
fn serve_containers(
    loops: &mut Loops,
    plane: &NetPlane,
    ledger: &Ledger,
    assigned: &watch::Receiver<Option<Arc<Assignment>>>,
    files: &Files,
) {
    let handles = (plane.clone(), ledger.clone(), assigned.clone());
    loops.keep("DNS", handles, |(plane, ledger, assigned)| {
        dns::serve(plane, ledger, assigned)
    });
    let handles = (files.clone(), assigned.clone(), plane.applied());
    loops.keep("HTTP proxy", handles, |(files, assigned, applied)| {
        proxy::configure(files, assigned, applied)
    });
}

fn create_folder(options: &Options) -> anyhow::Result<PathBuf> {
    let folder = folder(options);
    durable::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder)
}

/// Opens the data plane, and starts the owners of its keys and its barriers.
async fn open_data_plane(context: &AgentContext, loops: &mut Loops) -> anyhow::Result<NetPlane> {
    let (options, credentials) = (&context.options, context.credentials.clone());
    let file = KeyFile::new(&folder(options), context.seal.clone());
    let keys = file.load();
    let keys = keys.unwrap_or_else(|| Keys::fresh(credentials.borrow().certificate()));
    let memory = usage::node_memory();
    let table_sizes = crate::tables::sizes(options, memory);
    crate::tables::ensure_fit(table_sizes, memory).await?;
    let config = Config {
        node_address: context.node_address,
        vxlan_port: context.data_path_port,
        bpf_dir: options.bpf_dir.clone(),
        run_dir: options.run_dir.clone(),
        table_sizes,
        encryption: encryption_config(options, keys.own),
    };
    let opened = NetPlane::open(config).await;
    let plane = opened.context("cannot bring up the data plane")?;
    let (users, at) = (
        (plane.clone(), context.client.clone()),
        (context.node_address.advertised, options.encryption_port),
    );
    let keeper = Keeper::new(users, credentials, at, (file, keys));
    loops.start("encryption keys", keeper);
    let handles = (BarrierFile::new(&folder(options)), plane.barriers());
    loops.keep("barriers", handles, |(file, barriers)| {
        file.follow(barriers)
    });
    let mut applied = plane.applied();
    // The owner has a thread of its own, and closes this channel when it ends.
    loops.essential("data plane", async move {
        while applied.changed().await.is_ok() {}
    });
    Ok(plane)
}

/// Starts the loops that need only the link and the data plane.
fn serve_managers(context: &AgentContext, plane: &NetPlane, loops: &mut Loops) {
    let (client, address) = (&context.client, context.node_address.advertised);
    let handles = (client.clone(), context.call_backs.clone());
    loops.keep("calls back", handles, |(client, call_backs)| {
        call_backs::pass_on(client, call_backs)
    });
    let handles = (plane.clone(), client.clone());
    loops.keep("acknowledgements", handles, |(plane, client)| {
        acknowledge::acknowledge(plane, client)
    });
    let users = (
        plane.clone(),
        client.clone(),
        context.link.assignments.clone(),
    );
    let handles = (users, Arc::clone(&context.options));
    loops.keep("floating IPs", handles, move |(users, options)| {
        floating::keep(users, address, options)
    });
}

/// Begins to renew the leases of this node's volumes.
fn hold_leases(
    context: &AgentContext,
    plane: &NetPlane,
    loops: &mut Loops,
) -> watch::Receiver<Renewal> {
    let (renewal, renewed) = watch::channel(Renewal::default());
    let handles = leases::Leases {
        node: context.node_id.clone(),
        plane: plane.clone(),
        client: context.client.clone(),
        assignments: context.link.assignments.clone(),
        renewal,
    };
    loops.keep("leases", handles, leases::Leases::keep);
    renewed
}

fn encryption_config(options: &Options, keys: OwnKeys) -> EncryptionConfig {
    const PROGRAM: &str = "orchd-wireguard";
    let own = std::env::current_exe().unwrap_or_default();
    // A build has the program beside orchd. The package has it in `lib/orchd`, beside `bin`.
    let beside = own.with_file_name(PROGRAM);
    EncryptionConfig {
        port: options.encryption_port,
        keys,
        program: match beside.exists() {
            true => beside,
            false => own.with_file_name("../lib/orchd").join(PROGRAM),
        },
        run_dir: options.run_dir.clone(),
    }
}

/// The assignment from which the first session resumes. Call this before the agent runs, which
/// writes the files, and reports it if they cannot be read.
pub fn saved_assignment(options: &Options, node: &NodeId, seal: &Seal) -> Option<Assignment> {
    let mut saved = SavedAssignment::new(&folder(options), node.clone(), seal.clone());
    saved.load().ok().flatten()
}

/// The last assignment before this start of orchd, if it can be read.
fn last_assignment(kept: &mut SavedAssignment) -> Option<Assignment> {
    kept.load().unwrap_or_else(|error| {
        let error = format!("{error:#}");
        tracing::warn!(
            error,
            "waiting for an assignment: the last one cannot be used"
        );
        None
    })
}

/// Begins to report to the managers what changes of this host. Returns the status of its engine and
/// disks.
fn report_host(
    loops: &mut Loops,
    (options, node_address): (&Arc<Options>, DataAddress),
    plane: &NetPlane,
    client: &ManagerClient,
    assigned: &watch::Receiver<Option<Arc<Assignment>>>,
) -> watch::Receiver<Status> {
    let fitness = fitness::monitor(loops, options, node_address.local(), plane, client);
    loops.repeat("host addresses", ranges::Ranges::new(client.clone()));
    loops.repeat("host rules", rules::Rules::new(client.clone()));
    let handles = (
        assigned.clone(),
        fitness.info.clone(),
        plane.clone(),
        client.clone(),
    );
    let engine = Engine::new(&options.engine_socket);
    loops.keep(
        usage::LOOP,
        handles,
        move |(assigned, info, plane, client)| {
            let data_root = move || fitness::data_root(&info);
            usage::report(assigned, data_root, plane, engine.clone(), client)
        },
    );
    let handles = (Arc::clone(options), client.clone(), fitness.info);
    loops.keep(
        "host description",
        handles,
        move |(options, client, info)| changes::watch(options, node_address, client, info),
    );
    fitness.host
}

/// Describes this host, whose address for tunnel packets is `node_address`.
pub async fn describe(
    options: &Options,
    node_address: DataAddress,
) -> Result<NodeDescription, EngineError> {
    let engine = Engine::new(&options.engine_socket);
    let description =
        describe_host(options, node_address, engine.describe_with_folders().await?).await;
    let ranges = orch_dataplane::host_ranges().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot tell which addresses this host uses");
        Vec::new()
    });
    let volumes = volumes::describe(&engine).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot tell which volumes this host has");
        HostVolumes::default()
    });
    Ok(NodeDescription {
        ranges: ranges.into(),
        volumes: volumes.names,
        more_volumes: volumes.marks,
        shared_volumes: volumes.shared,
        unchanged_volumes: volumes.unchanged,
        copies: volumes.copies,
        ..description
    })
}

/// What orchd knows of this host without its engine.
pub fn describe_orchd(options: &Options, node_address: DataAddress) -> NodeDescription {
    NodeDescription {
        data_path_address: Some(node_address.advertised),
        private_address: node_address.private,
        allows_privileges: options.allow_privileges,
        orchd: env!("CARGO_PKG_VERSION").to_owned(),
        level: Level::CURRENT,
        host: host::identity(),
        ..NodeDescription::default()
    }
}

/// Describes this host without what is reported separately.
async fn describe_host(
    options: &Options,
    node_address: DataAddress,
    (description, folders): EngineInfo,
) -> NodeDescription {
    let packet_bytes = orch_dataplane::packet_bytes(node_address).await;
    let packet_bytes = packet_bytes.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot determine this host's MTU");
        None
    });
    let addresses = orch_dataplane::visible_addresses(node_address).await;
    let addresses = addresses.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot list this host's addresses");
        Vec::new()
    });
    let description = usage::within_limits(description);
    NodeDescription {
        packet_bytes,
        addresses,
        full_disk: shortage(options, folders).await,
        ..complete_description(describe_orchd(options, node_address), &description)
    }
}

/// Says which disk of orchd or of the engine is stalled, broken or full, if one is.
pub async fn disk_fault(options: &Options) -> Option<String> {
    let (engine, timeout) = (Engine::new(&options.engine_socket), probe_timeout(options));
    if let Some(fault) = fitness::disk_fault(&options.state_dir, timeout).await {
        return Some(fault);
    }
    let folders = match tokio::time::timeout(timeout, engine.describe_with_folders()).await {
        Ok(Ok((_, folders))) => folders,
        Ok(Err(_)) | Err(_) => Vec::new(),
    };
    if let Some(root) = folders.first()
        && let Some(fault) = fitness::disk_fault(root, timeout).await
    {
        return Some(fault);
    }
    shortage(options, folders).await
}

/// Says which disk of orchd or of the engine is full, if one is. Without an answer of the engine,
/// only orchd's is checked.
pub async fn full_disk(options: &Options) -> Option<String> {
    let engine = Engine::new(&options.engine_socket);
    let described = engine.describe_with_folders().await;
    let folders = described.map_or_else(|_| Vec::new(), |(_, folders)| folders);
    shortage(options, folders).await
}

async fn shortage(options: &Options, mut folders: Vec<PathBuf>) -> Option<String> {
    folders.push(options.state_dir.clone());
    // A disk in the network may not answer.
    let measured = tokio::task::spawn_blocking(move || disk::shortage(&folders));
    tokio::time::timeout(probe_timeout(options), measured)
        .await
        .ok()?
        .ok()?
}

/// Adds the barriers of encrypted networks that the agent has saved. It needs no running agent.
///
/// # Errors
///
/// When the file cannot be read, or the kernel refuses a route.
pub async fn add_barriers(options: &Options) -> anyhow::Result<()> {
    BarrierFile::new(&folder(options)).restore().await
}
