//! A host of `node add`, which is reached through ssh: its shell and its daemon.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use orch_common::address::is_public;

use crate::client::{self, Client, Endpoint, Prompts, Ssh};
use crate::model::Info;
use crate::output;
use crate::provision::{Arrival, Deb, Firewall, Host, Membership, Version, engine_note};

const SCRIPT: &str = include_str!("server.sh");
/// How much of a failed command's output is shown.
const LAST_LINES: usize = 15;
/// The script's exit status while another program has locked apt.
const APT_IS_LOCKED: i32 = 75;
const APT_TIMEOUT: Duration = Duration::from_mins(10);
const APT_PAUSE: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);

/// The outcome of a TCP connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    Open,
    /// Nothing listens, or a firewall rejects.
    Refused,
    /// No response, or no route.
    Filtered,
}

pub struct Server {
    pub login: String,
    /// The daemon's address for a context.
    pub url: String,
    pub client: Client,
    ssh: Ssh,
    pub needs_sudo: bool,
}

impl Server {
    pub fn new(typed: &str) -> Result<Self> {
        let host = client::Host::parse(&format!("ssh://{}", typed.trim_start_matches("ssh://")));
        let Ok(client::Host::Ssh(mut remote)) = host else {
            bail!("invalid host: use USER@HOST[:PORT], with an IPv6 address in brackets");
        };
        remote.may_sudo = !remote.destination.starts_with("root@");
        let host = client::Host::Ssh(remote.clone());
        Ok(Self {
            login: remote.destination.clone(),
            url: host.to_string(),
            client: Client::new(Endpoint {
                host,
                ..Endpoint::default()
            })?,
            ssh: Ssh::new(remote),
            needs_sudo: false,
        })
    }

    async fn execute(&self, prefix: &[&str], call: &[&str], input: Stdio) -> Result<Output> {
        let words = [prefix, &["sh", "-c", SCRIPT, "orchctl"], call].concat();
        let mut ssh = self.ssh.command(Prompts::Allowed, &words).await;
        let ended = ssh.stdin(input).output().await.context("cannot run ssh")?;
        let messages = String::from_utf8_lossy(&ended.stderr);
        output::debug(&format!(
            "{} on {}\n{}",
            call.join(" "),
            self.login,
            messages.trim_end()
        ));
        Ok(ended)
    }

    /// The output of a command that has succeeded.
    fn outcome(&self, ended: &Output) -> Result<String> {
        let [printed, messages] =
            [&ended.stdout, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        // A cloud image names the right user on standard output.
        let lines = Vec::from_iter(printed.trim().lines().chain(messages.lines()));
        let last = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n  ");
        ensure!(
            ended.status.success(),
            "ssh {} ended with {}\n  {last}",
            self.login,
            ended.status
        );
        Ok(printed.into_owned())
    }

    /// Runs a function of the script as the user, and returns its output.
    async fn run(&self, call: &[&str]) -> Result<String> {
        self.outcome(&self.execute(&[], call, Stdio::null()).await?)
    }

    /// Runs a function of the script or a program as root, and repeats it while apt is locked.
    pub async fn run_as_root(&self, call: &[&str], input: Option<&Path>) -> Result<String> {
        let prefix: &[&str] = if self.needs_sudo {
            &["sudo", "-n"]
        } else {
            &[]
        };
        let start = Instant::now();
        loop {
            let input = input
                .map(File::open)
                .transpose()?
                .map_or_else(Stdio::null, Stdio::from);
            let ended = self.execute(prefix, call, input).await?;
            if ended.status.code() != Some(APT_IS_LOCKED) || start.elapsed() > APT_TIMEOUT {
                return self.outcome(&ended);
            }
            output::warn_once(&format!(
                "another program has locked apt on {}: waiting for up to 10 minutes",
                self.login
            ));
            tokio::time::sleep(APT_PAUSE).await;
        }
    }

    /// Its hostname, if it responds soon and without a prompt.
    pub async fn hostname(&self) -> Option<String> {
        let mut ssh = self.ssh.command(Prompts::Never, &["uname", "-n"]).await;
        let ended = tokio::time::timeout(PROBE_TIMEOUT, ssh.stdin(Stdio::null()).output()).await;
        let printed = self.outcome(&ended.ok()?.ok()?).ok()?;
        printed.lines().last().map(str::to_owned)
    }

    /// The port on which its sshd listens.
    pub async fn ssh_port(&self) -> Option<u16> {
        self.run(&["ssh_port"])
            .await
            .ok()?
            .lines()
            .last()?
            .parse()
            .ok()
    }

    /// The public address that ssh dials, preferably IPv4. A gateway that changes the port is
    /// shared with other machines, and so does not count.
    async fn public_address(&self) -> Option<IpAddr> {
        let (name, port) = self.ssh.dialed().await?;
        let resolved = tokio::net::lookup_host((name, port)).await.ok()?;
        let address = resolved.map(|socket| socket.ip()).min()?;
        (is_public(address) && self.ssh_port().await == Some(port)).then_some(address)
    }

    /// The firewall in front of an address that it advertises.
    pub async fn firewall(&self, address: IpAddr) -> Result<Option<Firewall>> {
        let found = self
            .run_as_root(&["firewall", &address.to_string()], None)
            .await?;
        Ok(found.lines().last().and_then(Firewall::parse))
    }

    /// Examines the host, and changes nothing.
    pub async fn survey(&mut self) -> Result<Host> {
        let mut host = Host::parse(&self.login, &self.run(&["survey"]).await?);
        self.needs_sudo = host.needs_sudo;
        if self.needs_sudo {
            host = Host::parse(&self.login, &self.run_as_root(&["survey"], None).await?);
        }
        host.public_address = self.public_address().await;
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
        let found = self.run(&call).await?;
        let mut addresses = found.lines().filter_map(|line| line.parse::<IpAddr>().ok());
        Ok(addresses.find(|address| !address.is_loopback()))
    }

    /// How ssh has reached the interface that has this address.
    pub async fn arrival(&self, own: IpAddr) -> Result<Arrival> {
        let found = self.run(&["arrival", &own.to_string()]).await?;
        Ok(Arrival::parse(&found))
    }

    /// Connects from this host to another.
    pub async fn connect(&self, to: SocketAddr) -> Result<Port> {
        let call = ["connect", &to.ip().to_string(), &to.port().to_string()];
        Ok(match self.run(&call).await?.lines().last() {
            Some("open") => Port::Open,
            Some("filtered") => Port::Filtered,
            _ => Port::Refused,
        })
    }

    /// Installs the engine, rsync and restic, as far as they are missing.
    pub async fn prepare(&self) -> Result<()> {
        let findings = self.run_as_root(&["prepare"], None).await?;
        // A new server's package lists are old, so the survey may have seen another version.
        let mut lines = findings.lines();
        let engine = lines.find_map(|line| Version::parse(line.strip_prefix("engine=")?));
        if let Some(note) = engine.and_then(|engine| engine_note(&self.login, engine)) {
            output::warn_once(&note);
        }
        if findings.lines().any(|line| line == "no-rotation") {
            output::warn_once(&format!(
                "{} already had an /etc/docker/daemon.json, so container logs are not rotated: \
                 set max-size in its log-opts",
                self.login
            ));
        }
        if findings.lines().any(|line| line == "no-restic") {
            output::diagnostic(&format!(
                "Warning: apt cannot install restic 0.14 or newer on {}. For backups, put a \
                 release from https://restic.net into /usr/local/bin",
                self.login
            ));
        }
        Ok(())
    }

    /// orchctl works without this, so a failure is only a warning.
    pub async fn admit(&self, user: &str) {
        if let Err(error) = self
            .run_as_root(&["gpasswd", "--add", user, "docker"], None)
            .await
        {
            output::warn_once(&format!("docker cannot use this login: {error}"));
        }
    }

    /// Uploads and installs orchd, which starts or restarts it.
    pub async fn install(&self, package: &Deb) -> Result<()> {
        let call = [
            "install_package",
            &package.version.to_string(),
            &package.architecture,
        ];
        self.run_as_root(&call, Some(&package.path)).await.map(drop)
    }
}
