//! The places in the lab where a program can run: a network namespace, a host or a container.

use std::ffi::OsStr;
use std::fs::File;
use std::path::PathBuf;
use std::thread;

use anyhow::{Result, anyhow};
use nix::sched::{CloneFlags, setns};
use xtask_base::cmd::Cmd;

use super::host::{Daemon, Host, cmd_in};
use super::layout::netns_path;

/// A place where a program can run. The program uses the network of this place.
#[derive(Debug, Clone)]
pub enum Place {
    /// A network namespace of the lab that is not a host, such as that of `client`.
    Namespace(String),
    /// A host of the lab.
    Host(Host),
    /// A container. The program uses the container's network and DNS resolver, but the host's
    /// files.
    Container(Container),
}

/// A container that runs in the Docker Engine of a host.
#[derive(Debug, Clone)]
pub struct Container {
    host: Host,
    /// Process number of the container's first process, as seen on the host.
    pid: String,
    /// Path of the container's `resolv.conf` on the host.
    resolver: String,
}

/// Shell script that runs a program with another `resolv.conf`. `$0` is the path of that file.
const WITH_RESOLVER: &str = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;

impl Place {
    /// Finds a container in the Docker Engine of a host.
    pub fn container(host: Host, container: &str) -> Result<Self> {
        Ok(Self::Container(Container {
            host,
            pid: inspect(host, container, "{{.State.Pid}}")?,
            resolver: inspect(host, container, "{{.ResolvConfPath}}")?,
        }))
    }

    /// The file of the network namespace of this host, container or plain namespace, as a path that
    /// the machine outside of the lab can open.
    pub fn network(&self) -> Result<PathBuf> {
        match self {
            Self::Namespace(name) => Ok(netns_path(name).into()),
            Self::Host(host) => Ok(format!("/proc/{}/ns/net", host.first_process()?).into()),
            Self::Container(inside) => inside.host.path(&format!("/proc/{}/ns/net", inside.pid)),
        }
    }

    /// Runs `work` on a thread in this place's network namespace, and returns its result.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let network = File::open(self.network()?)?;
        let inside = || {
            setns(&network, CloneFlags::CLONE_NEWNET)?;
            work()
        };
        let joined = thread::scope(|scope| scope.spawn(inside).join());
        joined.map_err(|_| anyhow!("the work in a network namespace has panicked"))?
    }

    /// A command that runs `program` at this place.
    pub fn cmd(&self, program: impl AsRef<OsStr>) -> Result<Cmd> {
        match self {
            Self::Namespace(name) => Ok(cmd_in(name, program)),
            Self::Host(host) => host.cmd(program),
            Self::Container(Container {
                host,
                pid,
                resolver,
            }) => {
                let enter = host.cmd("nsenter")?.args(["--target", pid, "--net", "--"]);
                let enter = enter.args(["unshare", "--mount", "sh", "-c", WITH_RESOLVER, resolver]);
                Ok(enter.hide().arg(program))
            }
        }
    }
}

/// The information that a host's Docker Engine has about a container, formatted by a Go template.
pub fn inspect(host: Host, container: &str, format: &str) -> Result<String> {
    let shown = super::docker(host, Daemon::Engine)
        .args(["inspect", "--format", format, container])
        .ok()?;
    Ok(shown.trim().to_owned())
}
