//! A cluster that encrypts every network from its beginning, on hosts that differ: one has another
//! port, and later a router with a small MTU is between them.

use anyhow::{Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, client_address, host};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::capture::{Capture, SECRET};
use super::{echo, expect_listed, is_echoed, upheavals};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// The second host's port for the encrypted tunnel.
const PORT: u16 = 4000;
const PUBLISHED: u16 = 8088;
const METRICS: &str = "127.0.0.1:9325";

/// This scenario runs without the watch, because hosts rightly drop packets that are too big for
/// the new path.
#[test]
fn encrypted_ingress_works_between_different_ports_and_follows_a_smaller_path() -> Result<()> {
    let faults = &[Fault::EncryptionChange, Fault::DisturbedUnderlay];
    in_lab_with(Options::daemons(2), faults, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        let (metrics, port) = (
            format!("--metrics-addr={METRICS}"),
            format!("--encryption-port={PORT}"),
        );
        for (host, option) in [(n1, metrics), (n2, port)] {
            host.end(Daemon::Orchd, "TERM")?;
            lab::start_with(host, &[option])?;
        }
        let init = "swarm init --encrypt-networks --advertise-addr";
        stage.orchctl(n1, &format!("{init} {}", n1.address()))?;
        host_joins_with_a_closed_port(stage, n1, n2)?;
        expect_listed(stage, "ingress", true)?;

        let capture = Capture::begin()?;
        let create = "service create --name db --constraint node.hostname==n2 --publish";
        stage.orchctl(n1, &format!("{create} {PUBLISHED}:6379 redis:7"))?;
        let ask = echo(&n1.address(), PUBLISHED);
        let ask = || Ok(host::cmd_on(CLIENT, "sh")?.args(["-c", &ask]));
        stage.until(CLIENT, "a client reaches the task by n1", ask, is_echoed)?;
        capture.expect_encrypted(stage, "for a service that names no network")?;

        smaller_path_is_noticed(stage, n1, n2)?;
        capture.expect_encrypted(stage, "on the smaller path")
    })
}

/// The firewall of `closed` lets answers in, so only a knock of the manager finds the closed port.
/// It closes the plain tunnel too, so that only its session shows that the host runs. Opens both
/// ports in the end.
fn host_joins_with_a_closed_port(stage: &Stage, manager: Host, closed: Host) -> Result<()> {
    let rule = "INPUT -p udp -m conntrack --ctstate NEW -j DROP";
    closed.cmd("iptables")?.arg("-A").words(rule).ok()?;
    upheavals::join_as_worker(stage, closed)?;
    metrics_show_faults(stage, manager, &[&closed.name()])?;
    let report = stage.refused(manager, "doctor")?;
    let found = format!("its UDP port {PORT} is closed");
    let advice = format!("iptables -I INPUT -p udp --dport {PORT} -j ACCEPT");
    stage.says("doctor names the port", &report, &[&found, &advice])?;
    closed.cmd("iptables")?.arg("-D").words(rule).ok()?;
    metrics_show_faults(stage, manager, &[])
}

/// Waits until the leader's metrics show a fault of the encrypted tunnel for exactly these nodes.
fn metrics_show_faults(stage: &Stage, leader: Host, nodes: &[&str]) -> Result<()> {
    let shown = wait::until("it", SOON, || {
        let curl = leader.cmd("curl")?.words("--silent --fail");
        let metrics = curl.arg(format!("http://{METRICS}/metrics")).ok()?;
        let faulty = metrics.lines().filter(|line| line.ends_with(" 1"));
        let faulty = faulty.filter_map(|it| it.strip_prefix("orchd_node_encryption_fault{node=\""));
        let faulty = Vec::from_iter(faulty.filter_map(|labels| labels.split('"').next()));
        ensure!(faulty == nodes, "they show {faulty:?}");
        Ok(())
    });
    stage.holds(&format!("the metrics show faults of {nodes:?}"), shown)
}

/// Leads the packets between both hosts through the lab's client, which then is a router with an
/// MTU of 1400. No device of a host changes, so only the router's ICMP errors show the size. The
/// hosts drop errors about packets that their firewall has not seen, as ufw does.
fn smaller_path_is_noticed(stage: &Stage, n1: Host, n2: Host) -> Result<()> {
    let on_router = |script: &str| host::cmd_on(CLIENT, "sh")?.args(["-c", script]).ok();
    on_router(
        "cd /proc/sys/net/ipv4 && echo 1 >ip_forward && \
         for device in conf/*; do echo 0 >$device/send_redirects; done",
    )?;
    for (from, to) in [(n1, n2.address()), (n2, n1.address())] {
        on_router(&format!("ip route add {to} dev eth0 mtu lock 1400"))?;
        let invalid = "-I INPUT -m conntrack --ctstate INVALID -j DROP";
        from.cmd("iptables")?.words(invalid).ok()?;
        let route = format!("route add {to} via {}", client_address());
        Place::Host(from).cmd("ip")?.words(&route).ok()?;
    }
    let task = stage.cluster.only("db")?;
    let claim = "the running task gets an MTU that fits the path";
    stage.inside_until(&task, "cat /sys/class/net/eth0/mtu", claim, |output| {
        ensure!(output.stdout.trim() == "1290", "{}", output.shown());
        Ok(())
    })?;
    let redis = format!("timeout 10 redis-cli -h {} -p {PUBLISHED}", n1.address());
    let transfer =
        format!("yes {SECRET} | head -c 1000000 | {redis} -x set big && {redis} get big | wc -c");
    let moved = on_router(&transfer)?;
    stage.says("1 MB passes in both directions", &moved, &["OK", "1000001"])
}
