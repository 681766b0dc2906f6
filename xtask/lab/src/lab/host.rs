//! One host of the lab: a network namespace with its own process tree, file tree and name.
//!
//! This module has what thin and full hosts have in common: where their files are, and how to run
//! commands on them. The modules [`thin`] and [`full`] boot the hosts and run their daemons.

use std::ffi::OsStr;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use xtask_base::cmd::Cmd;
use xtask_base::engines::Engine;
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use super::http::Api;
use super::layout::{CLIENT, Description, Kind, RUN, STATE, SWITCH, address, address6, netns_path};
use super::wiring::{links, nat};
use super::{full, layout, thin};

/// A host of the lab. The value holds only a number and a kind. The host's name, addresses and
/// paths follow from these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Host {
    index: u8,
    kind: Kind,
}

/// One of the two daemons that run on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Daemon {
    /// The orchestrator.
    Orchd,
    /// Docker Engine with its containerd.
    Engine,
}

impl Daemon {
    /// The daemon's name on the command line and in file names.
    pub fn name(self) -> &'static str {
        match self {
            Self::Orchd => "orchd",
            Self::Engine => "engine",
        }
    }
}

/// Shell script that runs a command on a full host. It enters the namespaces of the host's first
/// process. It also joins the host's cgroup, so that BPF programs and limits of this cgroup apply
/// to the command.
const ENTER: &str = r#"
echo 0 >"/proc/$0/root/sys/fs/cgroup/init.scope/cgroup.procs" &&
exec nsenter -t "$0" -n -m -p -u -i -C -r -w -- "$@""#;

impl Host {
    /// The host with the number `index`. Numbers begin at 1, for the host `n1`.
    pub fn new(index: u8, kind: Kind) -> Self {
        Self { index, kind }
    }

    /// Whether this is a thin or a full host.
    pub fn kind(self) -> Kind {
        self.kind
    }

    /// The host's number, which is also the last part of its addresses.
    pub fn number(self) -> u8 {
        self.index
    }

    /// The host's name: `n1`, `n2` and so on.
    pub fn name(self) -> String {
        format!("n{}", self.index)
    }

    /// The host's IPv4 address on the network between the hosts.
    pub fn address(self) -> String {
        address(self.index)
    }

    /// The IPv4 address on the host's interface. Behind NAT, it differs from [`Self::address`].
    pub fn local_address(self) -> String {
        match layout::environment().uplink(self.index).nat {
            Some(_) => nat::PRIVATE_ADDRESS.to_owned(),
            None => self.address(),
        }
    }

    /// The host's IPv6 address on the network between the hosts.
    pub fn address6(self) -> String {
        address6(self.index)
    }

    /// The folder on this machine with the host's disk and logs.
    pub fn state(self) -> PathBuf {
        PathBuf::from(STATE).join(self.name())
    }

    /// The folder on this machine with the host's sockets.
    pub fn run(self) -> PathBuf {
        PathBuf::from(RUN).join(self.name())
    }

    /// The folder in which orchd pins its BPF objects, as seen on the host.
    pub fn bpf_dir(self) -> String {
        match self.kind {
            Kind::Thin => format!("/sys/fs/bpf/orch/{}", self.name()),
            Kind::Full => "/sys/fs/bpf/orch".to_owned(),
        }
    }

    /// The log file of one of the host's daemons.
    pub fn log(self, daemon: Daemon) -> PathBuf {
        self.state()
            .join("log")
            .join(format!("{}.log", daemon.name()))
    }

    /// The unix socket on which one of the host's daemons answers requests of Docker's API.
    pub fn socket(self, daemon: Daemon) -> PathBuf {
        let inside = match (self.kind, daemon) {
            (Kind::Thin, Daemon::Orchd) => "orchd/docker.sock",
            (Kind::Thin, Daemon::Engine) => "engine.sock",
            (Kind::Full, Daemon::Orchd) => "run/orchd/docker.sock",
            (Kind::Full, Daemon::Engine) => "run/docker.sock",
        };
        self.run().join(inside)
    }

    /// A client for Docker's API of one of the host's daemons.
    pub fn api(self, daemon: Daemon) -> Api {
        Api::new(self.socket(daemon))
    }

    /// A command that runs `program` on this host.
    pub fn cmd(self, program: impl AsRef<OsStr>) -> Result<Cmd> {
        Ok(self.enter()?.hide().arg(program))
    }

    /// Starts a program in the background as a daemon of a thin host, and does not wait until it
    /// answers. Fails if this daemon runs already.
    pub fn start(self, daemon: Daemon, program: &str, args: &[String]) -> Result<()> {
        thin::start(self, daemon, program, args)
    }

    /// The release of Docker Engine that the host runs, according to the lab's description. The
    /// newest release if the description cannot be read or names none.
    pub fn engine(self) -> Engine {
        let lab = Description::load().ok().flatten();
        let engines = lab.map(|lab| lab.engines).unwrap_or_default();
        let mut turns = engines.iter().cycle().skip(usize::from(self.index) - 1);
        turns.next().copied().unwrap_or(Engine::all()[0])
    }

    /// The search path for programs on a thin host: the workspace's binaries, then the engine's
    /// programs, then the search path of this process, then Debian's folders.
    pub fn search_path(self) -> String {
        let own = workspace::binaries();
        format!("{}:{}", own.display(), self.engine().path())
    }

    /// Waits until a daemon answers `/_ping` with status 200. Fails after 30 s (more on slow
    /// machines).
    pub fn answers(self, daemon: Daemon) -> Result<()> {
        let what = format!("{} on {} to answer", daemon.name(), self.name());
        wait::until(&what, secs(30), || {
            let (status, _) = self.api(daemon).get("/_ping")?;
            if status != 200 {
                bail!("/_ping answers {status}");
            }
            Ok(())
        })
        .with_context(|| format!("its log is {}", self.log(daemon).display()))
    }

    /// Kills a daemon of the host with SIGKILL, and waits until its process is gone. On a full
    /// host, systemd does not start the daemon again.
    pub fn kill(self, daemon: Daemon) -> Result<()> {
        self.end(daemon, "KILL")
    }

    /// Ends a daemon of the host with a signal, and waits until its process is gone. On a full
    /// host, systemd does not start the daemon again.
    pub fn end(self, daemon: Daemon, signal: &str) -> Result<()> {
        self.signal(daemon, signal)?;
        if self.kind == Kind::Full {
            full::stop(self, daemon)?;
        }
        let what = format!("{} on {} to be gone", daemon.name(), self.name());
        wait::until(&what, secs(30), || match self.pid(daemon) {
            Some(pid) => bail!("process {pid} is still there"),
            None => Ok(()),
        })
    }

    /// Sends a signal such as `TERM` to a daemon, without waiting for its effect. Fails if the
    /// daemon does not run.
    pub fn signal(self, daemon: Daemon, signal: &str) -> Result<()> {
        let Some(pid) = self.pid(daemon) else {
            bail!("{} does not run on {}", daemon.name(), self.name());
        };
        if daemon == Daemon::Orchd && signal == "KILL" {
            self.expect_kill()?;
        }
        let signal = format!("-{signal}");
        self.cmd("kill")?.args([&signal, &pid.to_string()]).ok()?;
        Ok(())
    }

    /// Allows that the host's orchd dies of SIGKILL once more. [`Self::kill`] and [`Self::signal`]
    /// call this themselves.
    pub fn expect_kill(self) -> Result<()> {
        let mut options = fs::OpenOptions::new();
        options.create(true).append(true);
        Ok(options.open(self.expected_kills())?.write_all(b"KILL\n")?)
    }

    /// The file with a line for each call of [`Self::expect_kill`].
    pub(super) fn expected_kills(self) -> PathBuf {
        self.state().join("expected-kills")
    }

    /// Whether orchd was started here, by other evidence than its log. A purge removes that.
    pub(super) fn has_run_orchd(self) -> bool {
        match self.kind {
            Kind::Thin => thin::pid_file(self, Daemon::Orchd).exists(),
            Kind::Full => self.state().join("files/var/lib/orchd").exists(),
        }
    }

    /// Whether a daemon is running.
    pub fn running(self, daemon: Daemon) -> bool {
        self.pid(daemon).is_some()
    }

    /// The path under which this machine finds a file of the host. `inside` is the path of that
    /// file on the host.
    pub fn path(self, inside: &str) -> Result<PathBuf> {
        let first = self.first_process()?;
        Ok(PathBuf::from(format!("/proc/{first}/root")).join(inside.trim_start_matches('/')))
    }

    /// The types of the BPF links that a daemon of the host holds open, as the kernel names them.
    pub fn bpf_links(self, daemon: Daemon) -> Result<Vec<String>> {
        let pid = self
            .pid(daemon)
            .with_context(|| format!("{} is down", daemon.name()))?;
        let mut links = Vec::new();
        for entry in fs::read_dir(self.path(&format!("/proc/{pid}/fdinfo"))?)? {
            // The daemon may close a file descriptor before its file in /proc is read. Such a
            // descriptor is skipped.
            let info = fs::read_to_string(entry?.path()).unwrap_or_default();
            let kind = info
                .lines()
                .find_map(|line| line.strip_prefix("link_type:"));
            links.extend(kind.map(|kind| kind.trim().to_owned()));
        }
        Ok(links)
    }

    /// The process number of a daemon, as seen on the host. `None` if the daemon does not run, or
    /// if a full host's systemd cannot be asked.
    pub fn pid(self, daemon: Daemon) -> Option<u32> {
        match self.kind {
            Kind::Thin => thin::pid(self, daemon),
            Kind::Full => full::pid(self, daemon),
        }
    }

    /// The file with the process number of the host's first process, as seen on this machine.
    pub fn pid_file(self) -> PathBuf {
        self.run().join("host.pid")
    }

    /// The process number of the host's first process, as seen on this machine. It is read from the
    /// pid file, without a check that the process still runs.
    pub fn first_process(self) -> Result<u32> {
        let file = self.pid_file();
        let text = fs::read_to_string(&file)
            .with_context(|| format!("there is no host {} (`cargo xtask lab up`)", self.name()))?;
        text.trim()
            .parse()
            .with_context(|| format!("{} is damaged", file.display()))
    }

    fn enter(self) -> Result<Cmd> {
        let first = self.first_process()?.to_string();
        Ok(match self.kind {
            Kind::Thin => Cmd::new("nsenter")
                .args(["-t", &first, "-n", "-m", "-p", "-u"])
                .arg("--")
                .env("PATH", self.search_path()),
            // Variables of this machine, such as `HOME`, would be wrong on a full host. So the
            // command does not get them.
            Kind::Full => Cmd::new("sh")
                .args(["-c", ENTER, &first])
                .env_clear()
                .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin")
                .env("HOME", "/root")
                .env("LANG", "C.UTF-8"),
        })
    }
}

/// A command on a machine of the lab's network. `name` is a host's name such as `n1`, or `client`
/// for the client outside of the cluster, or `net` for the switch.
pub fn cmd_on(name: &str, program: &str) -> Result<Cmd> {
    if name == CLIENT || name == SWITCH {
        return Ok(cmd_in(name, program));
    }
    find(name)?.cmd(program)
}

/// A command that runs a program of this machine inside one of the lab's network namespaces.
pub fn cmd_in(namespace: &str, program: impl AsRef<OsStr>) -> Cmd {
    let net = format!("--net={}", netns_path(namespace));
    Cmd::new("nsenter").args([&net, "--"]).hide().arg(program)
}

/// The host with this name, such as `n1`. Fails if the lab has no such host.
pub fn find(name: &str) -> Result<Host> {
    let kind = Description::load()?.map_or(Kind::Thin, |lab| lab.kind);
    let index = name
        .strip_prefix('n')
        .and_then(|number| number.parse().ok());
    let host = index.map(|index| Host::new(index, kind));
    let host = host.filter(|host| host.run().exists());
    host.with_context(|| format!("the lab has no host {name:?}; hosts are n1, n2, ..."))
}

/// Connects a host to the hosts' network if `up` is true. Otherwise disconnects it.
pub fn set_link(host: Host, up: bool) -> Result<()> {
    if up {
        links::heal(&host.name())
    } else {
        links::cut(&host.name())
    }
}

/// A value of the variable `PATH` for programs that run in the lab, but not on a host. It is the
/// search path of the thin host n1, which includes the `sbin` folders.
pub fn daemon_path() -> String {
    Host::new(1, Kind::Thin).search_path()
}
