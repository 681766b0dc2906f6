//! The lab: several hosts on one machine, each with its own Docker Engine and its own orchd.
//!
//! A host is a network namespace with its own process tree and file tree ([`host`]). A bridge
//! connects the hosts ([`links`]). There are two kinds of hosts: [`thin`] ones for quick tests, and
//! [`full`] ones, which are like the hosts of users.
//!
//! This module starts and removes the hosts. It must not depend on the tests that use them.

pub mod bank;
mod cluster;
pub mod crowd;
mod daemons;
pub mod environment;
mod first_process;
mod full;
pub mod host;
pub mod http;
pub mod https;
mod images;
mod layout;
mod lock;
pub(crate) mod log;
pub mod memory;
pub mod place;
pub mod power;
pub mod probe;
pub mod processors;
pub mod projects;
pub mod proxies;
pub mod rented;
pub mod requests;
pub mod servers;
mod sweep;
mod thin;
pub mod ui;
mod verdicts;
pub mod volumes;
pub mod wiring;

use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use xtask_base::cmd::Cmd;
use xtask_base::engines::Engine;
use xtask_base::workspace::Build;
use xtask_base::{wait, workspace};

pub use cluster::form as form_cluster;
pub use daemons::{start_cold, start_with_variables, switch_image_store};
use environment::Environment;
pub use full::{debian, install_package};
pub use host::{Daemon, Host};
pub use images::{IMAGES, Image, prepare as prepare_images};
use layout::Description;
pub use layout::{
    CLIENT, DEFAULT_MTU, INTERNET, INTERNET_SERVER, Kind, MAX_NODES, PREFIX_LEN, RUN, STATE,
    SWITCH, address, address6, client_address, client_address6, internet_address, kept_logs, netns,
    switch_address, vpn_address,
};
use lock::Lock;
pub use log::{expect_error, expect_exit};
pub(crate) use sweep::mount_points;
pub use sweep::{leftovers, remove_cgroup, sweep, thaw};
pub use wiring::nat::{Nat, PRIVATE_ADDRESS};

/// Smallest MTU with which IPv6 works (RFC 8200, section 5).
const IPV6_LEAST_MTU: u16 = 1280;
const LOST: &str = "the lab has lost its description";

/// Options of a new lab.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Whether the lab has thin or full hosts.
    pub kind: Kind,
    /// Number of hosts.
    pub nodes: u8,
    /// Number of hosts that are managers of the swarm.
    pub managers: u8,
    /// Whether to start only the daemons, without making a swarm.
    pub no_init: bool,
    /// Whether to start only Docker Engine on each host, without orchd.
    pub engines_only: bool,
    /// Number of hosts that run only Docker Engine and are not in the swarm. These are the last
    /// hosts of the lab, and they count towards `nodes`.
    pub bystanders: u8,
    /// Largest packet on the hosts' network, in bytes.
    pub mtu: u16,
    /// Whether containers keep running while their Docker Engine is stopped.
    pub live_restore: bool,
    /// The memory limit of each thin host in MiB, for its daemons and containers together.
    pub memory: Option<u64>,
    /// Whether the engine of each host has an ext4 disk of its own, of this size in MiB.
    pub disk: Option<u64>,
    /// Optional additions to the hosts, such as a second uplink, a VPN, a firewall or a resolver.
    pub environment: Environment,
    /// The releases of Docker Engine on the hosts, taken in turn. If the list is empty, all hosts
    /// run [`Engine::chosen`].
    pub engines: &'static [Engine],
}

impl Options {
    /// Options for thin hosts that run Docker Engine and orchd, but do not form a swarm yet.
    pub fn daemons(nodes: u8) -> Self {
        Self {
            kind: Kind::Thin,
            nodes,
            managers: 1,
            no_init: true,
            engines_only: false,
            bystanders: 0,
            mtu: DEFAULT_MTU,
            live_restore: false,
            memory: None,
            disk: None,
            environment: Environment::default(),
            engines: &[],
        }
    }

    /// Options for thin hosts that form a swarm with one manager.
    pub fn swarm(nodes: u8) -> Self {
        Self {
            no_init: false,
            ..Self::daemons(nodes)
        }
    }

    /// Options for [rented] servers with Docker Engine, but without orchd. The name of a scenario
    /// that uses them must contain `rented`, so that their packages are downloaded before it runs.
    pub fn rented(nodes: u8) -> Self {
        let mut options = Self::daemons(nodes);
        options.kind = Kind::Full;
        options.engines_only = true;
        options.environment.rented = true;
        options
    }

    /// Gives the hosts public addresses.
    pub fn public(mut self) -> Self {
        self.environment.public = true;
        self
    }

    /// Puts the host with this number behind a NAT router of its own.
    pub fn behind_nat(mut self, number: u8, nat: Nat) -> Self {
        self.environment.uplinks[usize::from(number) - 1].nat = Some(nat);
        self
    }

    /// Adds this time to each round trip of the host with this number.
    pub fn delayed(mut self, number: u8, milliseconds: u16) -> Self {
        self.environment.uplinks[usize::from(number) - 1].delay_ms = milliseconds;
        self
    }

    /// Drops this many of 1,000 frames from the host with this number, and as many of those to it.
    pub fn lossy(mut self, number: u8, per_mille: u16) -> Self {
        self.environment.uplinks[usize::from(number) - 1].loss_per_mille = per_mille;
        self
    }
}

/// A running lab. It ends when this value is dropped, unless [`Lab::keep`] was called.
#[derive(Debug)]
pub struct Lab {
    hosts: Vec<Host>,
    keep: bool,
    _lock: Lock,
}

impl Lab {
    /// Starts a lab. Before that, removes everything that a crashed lab may have left. Fails if
    /// another lab is up on this machine.
    pub fn up(options: Options) -> Result<Self> {
        check(options)?;
        let lock = lock_for_new_lab()?;
        let engines = match options.engines {
            [] => vec![Engine::chosen()?],
            engines => engines.to_vec(),
        };
        if options.kind == Kind::Full && !engines.iter().all(|engine| engine.is_newest()) {
            bail!("full hosts run only Debian's newest Docker Engine; use --kind thin");
        }
        engines.iter().try_for_each(|engine| engine.bring())?;
        sweep()?;
        images::prepare()?;
        if options.kind == Kind::Full {
            full::prepare()?;
        }
        if options.environment.rented {
            rented::prepare()?;
        }
        Description {
            kind: options.kind,
            nodes: options.nodes,
            managers: 0,
            kept: false,
            live_restore: options.live_restore,
            mtu: options.mtu,
            environment: options.environment,
            engines,
            build: Build::chosen(),
        }
        .save()?;
        let hosts = (1..=options.nodes)
            .map(|index| Host::new(index, options.kind))
            .collect();
        let lab = Self {
            hosts,
            keep: false,
            _lock: lock,
        };
        lab.start(options).with_context(|| {
            format!(
                "the lab does not start; its logs are in {}",
                kept_logs().display()
            )
        })?;
        Ok(lab)
    }

    /// The hosts, n1 first.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Lets the lab keep running after this process has ended.
    pub fn keep(mut self) -> Result<()> {
        let mut description = Description::load()?.context(LOST)?;
        description.kept = true;
        description.save()?;
        self.keep = true;
        Ok(())
    }

    /// Ends the lab. Fails if orchd has logged an error or an exit that was not
    /// [expected](expect_error), or if something cannot be removed.
    pub fn down(mut self) -> Result<()> {
        // orchd test-loads its BPF programs and lists those that the kernel accepts in a file. This
        // caches the first host's file, so that orchd can skip the slow test in later labs. If
        // caching fails, `?` drops `self`, which still removes the lab.
        self.hosts.first().copied().map_or(Ok(()), verdicts::keep)?;
        let logged = log::check(&self.hosts);
        self.keep = true;
        sweep().and(logged)
    }

    fn start(&self, options: Options) -> Result<()> {
        let mut description = Description::load()?.context(LOST)?;
        wiring::links::create(options.mtu)?;
        options.environment.create(options.nodes, options.mtu)?;
        for &host in &self.hosts {
            options.environment.wire(host, options.mtu)?;
        }
        let members = match options.engines_only {
            true => &[],
            false => &self.hosts[..usize::from(options.nodes - options.bystanders)],
        };
        self.on_all(|host| {
            match options.kind {
                Kind::Thin => {
                    thin::boot(host, &description)?;
                    (options.memory).map_or(Ok(()), |limit| memory::limit(host, limit))?;
                    (options.disk).map_or(Ok(()), |size| thin::add_disk(host, size))?;
                    daemons::start(host, Daemon::Engine)?;
                }
                Kind::Full => {
                    full::install(host, &description)?;
                    (options.disk).map_or(Ok(()), |size| full::add_disk(host, size))?;
                    full::boot(host)?;
                    options.environment.set_up(host)?;
                }
            }
            images::import(host)?;
            options.environment.populate(host)?;
            if members.contains(&host) {
                match options.kind {
                    Kind::Thin => daemons::start(host, Daemon::Orchd)?,
                    Kind::Full => full::install_orchd(host)?,
                }
            }
            Ok(())
        })?;
        if !options.no_init && !options.engines_only {
            cluster::form(members, usize::from(options.managers))?;
            description.managers = options.managers;
            description.save()?;
        }
        Ok(())
    }

    /// Does `work` for all hosts at the same time, and waits for all of them. If some fail, returns
    /// the error of the one with the lowest number.
    pub fn on_all(&self, work: impl Fn(Host) -> Result<()> + Sync) -> Result<()> {
        on_all(&self.hosts, work)
    }
}

/// Does `work` for each of `hosts` at the same time, and waits for all of them. If some fail,
/// returns the error of the one that comes first in `hosts`.
pub fn on_all(hosts: &[Host], work: impl Fn(Host) -> Result<()> + Sync) -> Result<()> {
    thread::scope(|scope| {
        let work = &work;
        let running: Vec<_> = hosts
            .iter()
            .map(|&host| (host, scope.spawn(move || work(host))))
            .collect();
        let ended = running
            .into_iter()
            .map(|(host, thread)| match thread.join() {
                Ok(result) => result.with_context(|| format!("on {}", host.name())),
                Err(_) => bail!("the work on {} panicked", host.name()),
            });
        ended.collect::<Vec<_>>().into_iter().collect()
    })
}

impl Drop for Lab {
    fn drop(&mut self) {
        if !self.keep
            && let Err(error) = sweep()
        {
            println!("cannot remove the whole lab: {error:#}");
        }
    }
}

/// The hosts of the lab that runs on this machine, n1 first. Fails if there is no lab.
pub fn hosts() -> Result<Vec<Host>> {
    let lab = Description::load()?.context("there is no lab (`cargo xtask lab up`)")?;
    Ok((1..=lab.nodes)
        .map(|index| Host::new(index, lab.kind))
        .collect())
}

/// Fails if a lab is running. Commands check that before they replace its programs.
pub fn require_none() -> Result<()> {
    lock_for_new_lab().map(drop)
}

fn lock_for_new_lab() -> Result<Lock> {
    let lock = Lock::take()?;
    if Description::load().is_ok_and(|lab| lab.is_some_and(|lab| lab.kept)) {
        bail!("a lab is up already; `cargo xtask lab down` ends it");
    }
    Ok(lock)
}

/// Makes this process use the programs of the running lab, if there is one.
pub fn use_its_build() {
    if let Ok(Some(lab)) = Description::load() {
        lab.build.choose();
    }
}

/// `lab down`: ends the lab that an earlier command has left running, or that has crashed. Fails if
/// another process still holds the lab's lock, or if something cannot be removed.
pub fn down() -> Result<()> {
    let _lock = Lock::take()?;
    sweep()?;
    let left = leftovers()?;
    if left.is_empty() {
        Ok(())
    } else {
        bail!("left behind: {}", left.join(", "))
    }
}

/// Starts a daemon of a host again after it was killed, and waits until the daemon answers.
pub fn start(host: Host, daemon: Daemon) -> Result<()> {
    match host.kind() {
        Kind::Thin => daemons::start(host, daemon),
        Kind::Full => full::start(host, daemon),
    }
}

/// Starts orchd again after it was killed, with additional options, and waits until it answers. A
/// full host keeps the options for later starts; a thin host does not.
pub fn start_with(host: Host, options: &[String]) -> Result<()> {
    match host.kind() {
        Kind::Thin => daemons::start_with(host, options),
        Kind::Full => full::start_with(host, options),
    }
}

/// Starts orchd again after it was killed, on a thin host and with a wrong wall clock. The file
/// `clock` contains the difference to the right time in seconds, with a sign. A test may change the
/// file while orchd runs.
pub fn start_by_clock(host: Host, clock: &Path) -> Result<()> {
    daemons::start_by_clock(host, clock)
}

/// Names and values of environment variables for a shell that works with a host: the sockets of its
/// orchd (also as `DOCKER_HOST`) and its engine, its namespace, its addresses and its `PATH`.
pub fn variables(host: Host) -> Vec<(&'static str, String)> {
    let unix = |daemon| format!("unix://{}", host.socket(daemon).display());
    vec![
        ("DOCKER_HOST", unix(Daemon::Orchd)),
        ("ORCH_HOST", unix(Daemon::Orchd)),
        ("ENGINE_HOST", unix(Daemon::Engine)),
        ("NETNS", netns(&host.name())),
        ("NODE_IP", host.address()),
        ("NODE_IP6", host.address6()),
        ("PATH", host.search_path()),
    ]
}

/// A command that runs `script` with `sh` on this machine, not on the host. In the script, `docker`
/// and `orchctl` connect to the host's orchd.
pub fn shell(host: Host, script: &str) -> Cmd {
    let shell = Cmd::new("sh").args(["-c", script]);
    let variables = variables(host);
    let shell = variables
        .iter()
        .fold(shell, |shell, (name, value)| shell.env(name, value));
    shell.env_remove("DOCKER_CONTEXT")
}

/// The command `orchctl`, which runs on this machine and connects to the socket of a host's orchd.
pub fn orchctl(host: Host) -> Cmd {
    towards(host, Cmd::new(workspace::binary("orchctl")))
}

/// The command `orchctl`, connected to a host's orchd and run by `timeout`, which ends it after
/// `time` (more on slow machines). This is for commands that do not end by themselves.
pub fn orchctl_for(host: Host, time: Duration) -> Cmd {
    let time = wait::patient(time).as_secs();
    let timeout = Cmd::new("timeout").arg(time.to_string());
    towards(host, timeout.arg(workspace::binary("orchctl")))
}

fn towards(host: Host, orchctl: Cmd) -> Cmd {
    let socket = host.socket(Daemon::Orchd);
    orchctl
        .env("ORCH_HOST", format!("unix://{}", socket.display()))
        .env("NO_COLOR", "1")
}

/// The `docker` CLI, connected to one of a host's two daemons: orchd or Docker Engine. The CLI has
/// the same release as the host's engine.
pub fn docker(host: Host, daemon: Daemon) -> Cmd {
    Cmd::new(host.engine().program("docker"))
        .env(
            "DOCKER_HOST",
            format!("unix://{}", host.socket(daemon).display()),
        )
        .env_remove("DOCKER_CONTEXT")
}

fn check(options: Options) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!("the lab makes network namespaces and runs Docker Engines: run this as root");
    }
    if !(1..=MAX_NODES).contains(&options.nodes) {
        bail!(
            "--nodes must be between 1 and {MAX_NODES}, not {}",
            options.nodes
        );
    }
    if options.kind == Kind::Thin && !options.environment.suits_thin_hosts() {
        bail!("a VPN, a firewall, a resolver and --anchor need full hosts; use --kind full");
    }
    if options.kind == Kind::Full && options.memory.is_some() {
        bail!("only thin hosts can have a memory limit; use --kind thin");
    }
    if options.mtu < IPV6_LEAST_MTU {
        bail!(
            "--mtu must be at least {IPV6_LEAST_MTU}, not {}",
            options.mtu
        );
    }
    if !(1..=options.nodes).contains(&options.managers) {
        bail!(
            "--managers must be between 1 and the number of nodes, not {}",
            options.managers
        );
    }
    options.environment.check(options.nodes)
}
