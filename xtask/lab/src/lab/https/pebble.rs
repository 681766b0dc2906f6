//! Let's Encrypt's test CA and its DNS server. They listen only on the switch's address, which is
//! also the hosts' resolver.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use xtask_base::cmd::{Background, Cmd};
use xtask_base::wait::{self, secs};

use super::{file, leader, sign, trust};
use crate::lab::daemons;
use crate::lab::host::{Daemon, Host, cmd_in};
use crate::lab::layout::{CLIENT, STATE, SWITCH, switch_address};

const HOOK: &str = r#"#!/bin/sh
echo "$1 $2" >>"$0.log"
case $1 in present) verb=set ;; cleanup) verb=clear ;; esac
exec curl -fsS --noproxy '*' -d "{\"host\":\"$2\",\"value\":\"$3\"}" http://SERVER:8055/$verb-txt
"#;

/// A request in the course of an order.
#[derive(Debug, Clone, Copy)]
pub enum Step {
    /// Places the order.
    Order,
    /// Asks for the validation.
    Challenge,
    /// Has the certificate issued.
    Finalize,
    /// Fetches it.
    Download,
}

/// The running servers. They end, and forget everything, when this is dropped.
#[derive(Debug)]
pub struct Pebble {
    _servers: [Background; 3],
}

impl Pebble {
    /// Starts a CA whose certificates have this `lifetime`, and makes the client trust it.
    pub fn start(lifetime: Duration) -> Result<Self> {
        let address = switch_address();
        sign("acme", &format!("IP:{address}"))?;
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:14001"),
            "managementListenAddress": format!("{address}:15000"),
            "certificate": "acme.pem", "privateKey": "acme.key", "httpPort": 80, "tlsPort": 443,
            "certificateValidityPeriod": lifetime.as_secs(),
            // Newer versions read the lifetime here.
            "profiles": {"default": {"validityPeriod": lifetime.as_secs()}},
        }});
        fs::write(file("pebble.json"), config.to_string())?;
        fs::write(file("dns-hook"), HOOK.replace("SERVER", &address))?;
        fs::set_permissions(file("dns-hook"), Permissions::from_mode(0o755))?;
        let help = Cmd::new("pebble-challtestsrv").arg("-h").output()?.shown();
        let listen = match (help.contains("-dnsserver"), help.contains("-doh")) {
            (true, _) => "-doh= -dnsserver",
            (false, true) => "-doh= -dns01",
            (false, false) => "-dns01",
        };
        let dns = server("pebble-challtestsrv")
            .words("-http01= -https01= -tlsalpn01= -defaultIPv4= -defaultIPv6=")
            .words(&format!("{listen} {address}:53 -management {address}:8055"));
        let ca = server("pebble")
            .words(&format!("-config pebble.json -dnsserver {address}:53"))
            .env("PEBBLE_VA_NOSLEEP", "1");
        let relay = server("node").args(["-e", include_str!("relay.js"), &address]);
        let pebble = Self {
            _servers: [dns.background()?, ca.background()?, relay.background()?],
        };
        let root = wait::until("Pebble to answer", secs(30), || {
            pebble.point("acme.test", &address)?;
            curl().arg(format!("https://{address}:14000/dir")).ok()?;
            curl().arg(format!("https://{address}:15000/roots/0")).ok()
        })?;
        trust(&root)?;
        Ok(pebble)
    }

    /// The flags of `orchctl http enable` that choose this CA.
    pub fn flags(&self) -> String {
        format!(
            "--acme-email ops@example.com --acme-directory https://{}:14000/dir --acme-root {}",
            switch_address(),
            file("root.pem").display()
        )
    }

    /// Makes `address` the only one of a name.
    pub fn point(&self, name: &str, address: &str) -> Result<()> {
        let record = json!({"host": name, "addresses": [address]});
        change_dns("clear-a", &record)?;
        change_dns("add-a", &record)
    }

    /// The number of certificates that the CA has issued, whether they were fetched or not.
    pub fn issued(&self) -> Result<usize> {
        let log = fs::read_to_string(file("pebble.log"))?;
        Ok(log.matches("Issued certificate serial").count())
    }

    /// Starts orchd on a thin host, with a DNS hook that records its calls in `dns-hook.log`.
    pub fn start_with_hook(&self, host: Host) -> Result<()> {
        let hook = format!("--dns-hook={}", file("dns-hook").display());
        daemons::start_with(host, &[hook])
    }

    /// Runs `cause`, and kills the leader when the CA has carried out `step`, before the response
    /// arrives. Starts it again when another manager leads.
    pub fn kill_leader_at(
        &self,
        step: Step,
        managers: &[Host],
        cause: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let path = match step {
            Step::Order => "/order-plz",
            Step::Challenge => "/chalZ/",
            Step::Finalize => "/finalize-order/",
            Step::Download => "/certZ/",
        };
        fs::write(file("hold"), path)?;
        cause()?;
        wait::until(&format!("a request for {path}"), secs(60), || {
            ensure!(!file("hold").exists(), "the CA has got none");
            Ok(())
        })?;
        let killed = leader(managers)?;
        killed.kill(Daemon::Orchd)?;
        let others = managers.iter().copied().filter(|host| *host != killed);
        leader(&Vec::from_iter(others))?;
        self.start_with_hook(killed)
    }
}

/// A program on the switch, with its output in `PROGRAM.log`.
fn server(program: &str) -> Cmd {
    let script = r#"exec "$0" "$@" >"$0.log" 2>&1"#;
    cmd_in(SWITCH, "sh")
        .args(["-c", script, program])
        .dir(STATE)
}

fn curl() -> Cmd {
    let curl = cmd_in(CLIENT, "curl").words("-fsS --noproxy * --cacert");
    curl.arg(file("root.pem"))
}

fn change_dns(verb: &str, record: &Value) -> Result<()> {
    let url = format!("http://{}:8055/{verb}", switch_address());
    curl()
        .args(["-d", &record.to_string(), &url])
        .ok()
        .map(drop)
}
