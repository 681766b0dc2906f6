//! Containers of services and of `docker run` can resolve names, although the host has a firewall,
//! and a DNS resolver that listens only on the loopback address.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result, ensure};
use orch_dataplane::Namespace;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::cluster::Task;
use orch_lab::story::names;
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use crate::support::harness::in_swarm;

/// The address with which the host's resolver answers for every name.
pub const OUTSIDE: [u8; 4] = [192, 0, 2, 7];
/// Sets firewall rules like those of `ufw enable`. They drop incoming packets, except for those
/// from `lo` and `eth0` and those of connections that already exist.
const FIREWALL: &str = "iptables -A INPUT -i lo -j ACCEPT && \
    iptables -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT && \
    iptables -A INPUT -i eth0 -j ACCEPT && iptables -P INPUT DROP";

/// A DNS resolver on the loopback address of a host, as dnsmasq and unbound are. An empty datagram
/// ends it.
pub struct Resolver {
    stop: UdpSocket,
    thread: Option<JoinHandle<()>>,
}

impl Resolver {
    /// Starts a thread that answers DNS queries at UDP 127.0.0.1:53 of the host, until the returned
    /// value is dropped.
    pub fn start(host: Host) -> Result<Self> {
        Self::start_at(host, "127.0.0.1")
    }

    fn start_at(host: Host, address: &str) -> Result<Self> {
        let first = host.first_process()?;
        let namespace = Namespace::at(Path::new(&format!("/proc/{first}/ns/net")))?;
        let bind = |port| namespace.within(move || UdpSocket::bind((address, port)));
        let (socket, stop) = (bind(53)?, bind(0)?);
        stop.connect(socket.local_addr()?)?;
        let thread = thread::spawn(move || {
            let mut message = [0; 512];
            while let Ok((length @ 1.., client)) = socket.recv_from(&mut message) {
                let reply = answer(&message[..length]);
                // Ignores a failure to send one reply, so that the resolver goes on answering.
                drop(socket.send_to(&reply, client));
            }
        });
        Ok(Self {
            stop,
            thread: Some(thread),
        })
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        drop(self.stop.send(&[]));
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// Answers a DNS query. Every name has the IPv4 address [`OUTSIDE`] and the text `public`.
fn answer(question: &[u8]) -> Vec<u8> {
    let end = question[12..].iter().position(|byte| *byte == 0);
    let end = 12 + end.unwrap_or_default() + 5;
    let kind = question[end - 3];
    let data: &[u8] = match kind {
        1 => &OUTSIDE,
        16 => b"\x06public",
        _ => &[],
    };
    let count = u8::from(!data.is_empty());
    let mut reply = question[..end].to_vec();
    reply[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0]);
    if count > 0 {
        reply.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 5, 0, data.len() as u8]);
        reply.extend(data);
    }
    reply
}

/// Looks a name up in the container `tool` of `docker run`, until the answer has `count` IPv4
/// addresses.
fn finds(stage: &Stage, host: Host, name: &str, count: usize) -> Result<()> {
    let ask = || {
        let docker = lab::docker(host, Daemon::Engine);
        Ok(docker.words(&format!("exec tool nslookup -type=a {name}")))
    };
    let claim = format!("a container that a user started finds {name}");
    let found = stage.until(&host.name(), &claim, ask, |output| {
        let found = names::addresses(&output.stdout);
        ensure!(found.len() == count, "{found:?}");
        Ok(())
    });
    found.map(drop)
}

/// Checks in the container `tool` that a cluster name hides only the addresses of a public one.
fn finds_public_records(stage: &Stage) -> Result<()> {
    let (n1, n2) = (stage.host(1)?, stage.host(2)?);
    let server = n2.address().to_string();
    let _resolver = Resolver::start_at(n2, &server)?;
    let look_up = |query: &str| {
        let docker = lab::docker(n1, Daemon::Engine);
        docker.words(&format!("exec tool nslookup {query}")).ok()
    };
    let text = look_up("-type=txt rabbit.shop")?;
    stage.says("a TXT query is forwarded", &text, &["public"])?;
    let direct = look_up(&format!("-type=a rabbit.shop {server}"))?;
    stage.says("a named server gets its query", &direct, &["192.0.2.7"])
}

/// Waits until orchd has removed the engine's NAT rules from a task's container. These rules
/// redirect DNS queries to the engine's resolver.
pub fn loses_engine_rules(stage: &Stage, task: &Task) -> Result<()> {
    let host = stage.cluster.host_of(task)?;
    let place = Place::container(host, &task.container)?;
    let rules = wait::until("the engine's rules to be gone", SOON, || {
        let rules = place.cmd("iptables-save")?.words("-t nat").ok()?;
        ensure!(!rules.contains("127.0.0.11"), "{rules}");
        Ok(())
    });
    stage.holds(
        &format!("a task on {} has no rules of the engine", host.name()),
        rules,
    )
}

#[test]
fn containers_resolve_names_despite_a_loopback_resolver_and_firewall_of_the_host() -> Result<()> {
    in_swarm(2, |stage| {
        let n1 = stage.host(1)?;
        let resolv_conf = n1.path("/etc/resolv.conf")?;
        fs::write(resolv_conf, "nameserver 127.0.0.1\noptions ndots:2\n")?;
        let _resolver = Resolver::start(n1)?;
        let closed = lab::shell(n1, FIREWALL).output()?;
        ensure!(closed.success(), "{}", closed.shown());

        stage.orchctl(n1, "network create --driver overlay --attachable shop")?;
        stage.orchctl(
            n1,
            "service create --detach --network shop --replicas 2 --name rabbit \
             --hostname rabbit-{{.Task.Slot}} redis:7",
        )?;
        let tasks = stage.running("rabbit", 2)?;
        for start in [
            "network create own",
            "run --detach --name other --network own redis:7",
            "run --detach --name tool --network shop redis:7",
            "network connect own tool",
        ] {
            let words: Vec<&str> = start.split(' ').collect();
            let started = stage.engine(n1, &words)?;
            ensure!(started.success(), "{}", started.shown());
        }
        for (name, count) in [
            ("rabbit", 1),
            ("tasks.rabbit", 2),
            ("rabbit.shop", 1),
            ("tasks.rabbit.shop", 2),
            ("rabbit-1", 1),
            ("rabbit-2", 1),
            ("other", 1),
            ("outside.example", 1),
        ] {
            finds(stage, n1, name, count)?;
        }
        for task in &tasks {
            let address = task.addresses.values().next().context("an address")?;
            let reverse = stage.inside(task, &format!("nslookup {address}"))?;
            let own = format!("{}.{}.shop", task.name, task.id);
            stage.says(
                "a task's address resolves to the task's name",
                &reverse.stdout,
                &[&own],
            )?;
            for name in ["rabbit-1", "rabbit-2", "tool", "outside.example"] {
                // Skips the name outside the cluster for tasks on other hosts than n1, because only
                // n1 has a resolver for such names.
                if name == "outside.example" && stage.cluster.host_of(task)? != n1 {
                    continue;
                }
                if name == "outside.example" {
                    loses_engine_rules(stage, task)?;
                }
                let claim = format!("a task finds {name}");
                let words = format!("nslookup -type=a {name}");
                stage.inside_until(task, &words, &claim, |output| {
                    let found = names::addresses(&output.stdout);
                    ensure!(found.len() == 1, "{found:?}");
                    Ok(())
                })?;
            }
        }
        finds_public_records(stage)
    })
}
