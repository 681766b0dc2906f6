//! A host of `node add`, which is reached through ssh: its shell and its daemon.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};

use crate::client::{self, Client, Endpoint, Prompts, Ssh};
use crate::model::Info;
use crate::output;
use crate::provision::{Deb, Host, Membership};

const SCRIPT: &str = include_str!("server.sh");
/// How much of a failed command's output is shown.
const LAST_LINES: usize = 15;

/// The outcome of a TCP connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    Open,
    /// Nothing listens, or a firewall rejects.
    Refused,
    /// No response.
    Filtered,
}

pub struct Server {
    pub login: String,
    /// The daemon's address for a context.
    pub url: String,
    pub client: Client,
    ssh: Ssh,
}

impl Server {
    pub fn new(typed: &str) -> Result<Self> {
        let host = client::Host::parse(&format!("ssh://{}", typed.trim_start_matches("ssh://")));
        let Ok(client::Host::Ssh(remote)) = host else {
            bail!("invalid host: use root@HOST[:PORT], with an IPv6 address in brackets");
        };
        let host = client::Host::Ssh(remote.clone());
        Ok(Self {
            login: remote.destination.clone(),
            url: host.to_string(),
            client: Client::new(Endpoint {
                host,
                ..Endpoint::default()
            })?,
            ssh: Ssh::new(remote),
        })
    }

    /// Runs a function of the script, and returns its output.
    async fn run(&self, call: &[&str], input: Stdio) -> Result<String> {
        let words = [&["sh", "-c", SCRIPT, "orchctl"], call].concat();
        let mut ssh = self.ssh.command(Prompts::Allowed, &words).await;
        let ended = ssh.stdin(input).output().await.context("cannot run ssh")?;
        let messages = String::from_utf8_lossy(&ended.stderr);
        let lines = Vec::from_iter(messages.lines());
        output::debug(&format!(
            "{} on {}\n{}",
            call.join(" "),
            self.login,
            lines.join("\n")
        ));
        let last = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n  ");
        ensure!(
            ended.status.success(),
            "ssh {} ended with {}\n  {last}",
            self.login,
            ended.status
        );
        Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
    }

    /// Examines the host, and changes nothing.
    pub async fn survey(&self) -> Result<Host> {
        let mut host = Host::parse(&self.login, &self.run(&["survey"], Stdio::null()).await?);
        let has_state = matches!(host.membership, Membership::Unknown(_));
        let has_cli = host.missing.iter().all(|program| program != "docker");
        if !(host.is_root && has_cli && (has_state || host.installed.is_some())) {
            return Ok(host);
        }
        match self.info().await {
            Ok(Info { swarm, .. }) => {
                host.address = swarm.node_addr.parse().ok();
                host.membership = match swarm.local_node_state.as_str() {
                    "inactive" if !has_state => host.membership,
                    "active" => Membership::Node(swarm.node_id),
                    "locked" => Membership::Locked,
                    state => {
                        Membership::Unknown(format!("{state} {}", swarm.error).trim().to_owned())
                    }
                };
            }
            Err(error) if has_state => host.membership = Membership::Unknown(error.to_string()),
            // Its engine may still be missing.
            Err(_) => {}
        }
        Ok(host)
    }

    pub async fn info(&self) -> Result<Info, client::Error> {
        self.client.get("/info").json().await
    }

    /// The address that it would advertise.
    pub async fn address(
        &self,
        interface: Option<&str>,
        manager: Option<IpAddr>,
    ) -> Result<Option<IpAddr>> {
        let manager = manager
            .map(|address| address.to_string())
            .unwrap_or_default();
        let call = ["addresses", interface.unwrap_or_default(), &manager];
        let found = self.run(&call, Stdio::null()).await?;
        let mut addresses = found.lines().filter_map(|line| line.parse::<IpAddr>().ok());
        Ok(addresses.find(|address| !address.is_loopback()))
    }

    /// Connects from this host to another.
    pub async fn connect(&self, to: SocketAddr) -> Result<Port> {
        let call = ["connect", &to.ip().to_string(), &to.port().to_string()];
        Ok(match self.run(&call, Stdio::null()).await?.lines().last() {
            Some("open") => Port::Open,
            Some("filtered") => Port::Filtered,
            _ => Port::Refused,
        })
    }

    /// Installs the engine, rsync and restic, as far as they are missing.
    pub async fn prepare(&self) -> Result<()> {
        if self.run(&["prepare"], Stdio::null()).await?.lines().last() == Some("no-restic") {
            output::diagnostic(&format!(
                "Warning: apt cannot install restic 0.14 or newer on {}. For backups, put a \
                 release from https://restic.net into /usr/local/bin",
                self.login
            ));
        }
        Ok(())
    }

    /// Uploads and installs orchd, which starts or restarts it.
    pub async fn install(&self, package: &Deb) -> Result<()> {
        let call = [
            "install_package",
            &package.version.to_string(),
            &package.architecture,
        ];
        self.run(&call, File::open(&package.path)?.into())
            .await
            .map(drop)
    }
}
