//! Plain namespaces to compare orchd with: they have no orchd, no engine and no BPF programs.
//!
//! Their names have the lab's prefix, so that they are removed with the lab, even after a crash.

use std::fs;
use std::path::Path;

use anyhow::Result;
use orch_lab::lab::host::{cmd_in, daemon_path};
use orch_lab::lab::place::Place;
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, DEFAULT_MTU, MAX_NODES};

use super::measure::{PORTS, Probe};

const LEFT: &str = "bare1";
const RIGHT: &str = "bare2";
const VETH_LEFT: &str = "pair1";
const VETH_RIGHT: &str = "pair2";
const VETH_SERVER: &str = "10.255.1.2";
const ROUTER: &str = "router";
/// The two plain namespaces on the switch, each with a second address. The other namespace reaches
/// this address only through the router.
const ROUTED: [(&str, &str); 2] = [(LEFT, "10.255.3.1"), (RIGHT, "10.255.3.2")];
const GATEWAY: &str = "dnat";
const BEHIND: &str = "behind";
const BEHIND_GATEWAY: &str = "10.255.2.2";
/// HAProxy listens at a server's port plus this number.
const HAPROXY_OFFSET: u16 = 3_000;

/// Makes all plain namespaces.
pub fn create() -> Result<()> {
    links::plug(LEFT, number(LEFT), DEFAULT_MTU)?;
    links::plug(RIGHT, number(RIGHT), DEFAULT_MTU)?;
    for name in [VETH_LEFT, VETH_RIGHT, BEHIND] {
        links::create_namespace(name)?;
    }
    links::join([(VETH_LEFT, "10.255.1.1"), (VETH_RIGHT, VETH_SERVER)])?;
    create_router()?;
    create_gateway()
}

/// The route between two plain namespaces on the switch.
pub fn underlay() -> Probe {
    Probe::new(at(LEFT), address(RIGHT), at(RIGHT))
}

/// The route between the same namespaces as in [`underlay`], through a third one that forwards
/// packets in both directions.
pub fn routed() -> Probe {
    Probe::new(at(LEFT), ROUTED[1].1.to_owned(), at(RIGHT))
}

/// The route from `client`, a container on one of the hosts, to a plain namespace on the switch.
pub fn outside(client: Place) -> Probe {
    Probe::new(client, address(RIGHT), at(RIGHT))
}

/// The route over one veth between two plain namespaces.
pub fn veth() -> Probe {
    Probe::new(at(VETH_LEFT), VETH_SERVER.to_owned(), at(VETH_RIGHT))
}

/// The route from a plain namespace to itself.
pub fn loopback() -> Probe {
    Probe::new(at(LEFT), "127.0.0.1".to_owned(), at(LEFT))
}

/// The route from a plain namespace to the namespace `GATEWAY`, whose nft rule forwards the
/// connection (DNAT) to the server in the namespace `BEHIND`.
pub fn dnat() -> Probe {
    Probe::new(at(LEFT), address(GATEWAY), at(BEHIND))
}

/// The route from a plain namespace to HAProxy in the namespace `GATEWAY`. HAProxy passes the data
/// on to the server in the namespace `BEHIND`.
pub fn haproxy() -> Probe {
    dnat().published(HAPROXY_OFFSET)
}

fn at(name: &str) -> Place {
    Place::Namespace(name.to_owned())
}

/// The namespace's number on the lab's switch. It is higher than the numbers of all hosts.
fn number(name: &str) -> u8 {
    let offset = match name {
        LEFT => 1,
        RIGHT => 2,
        ROUTER => 3,
        _ => 4,
    };
    MAX_NODES + offset
}

fn address(name: &str) -> String {
    lab::address(number(name))
}

fn create_router() -> Result<()> {
    links::plug(ROUTER, number(ROUTER), DEFAULT_MTU)?;
    forward(ROUTER)?;
    // The router must not send ICMP redirects. After one, the two namespaces would send their
    // packets to each other directly, and no longer through the router.
    let silent =
        "for device in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$device/send_redirects; done";
    cmd_in(ROUTER, "sh").args(["-c", silent]).ok()?;
    let router = address(ROUTER);
    let ip = |place, words: String| cmd_in(place, "ip").words(&words).ok().map(drop);
    for [(name, own), (_, other)] in [ROUTED, [ROUTED[1], ROUTED[0]]] {
        ip(name, format!("address add {own}/32 dev eth0"))?;
        ip(name, format!("route add {other} via {router} src {own}"))?;
        ip(ROUTER, format!("route add {own} via {}", address(name)))?;
    }
    Ok(())
}

/// Makes a namespace forward packets.
fn forward(name: &str) -> Result<()> {
    let on = "echo 1 >/proc/sys/net/ipv4/ip_forward";
    cmd_in(name, "sh").args(["-c", on]).ok().map(drop)
}

/// Makes the namespace `GATEWAY`, which forwards connections to the namespace `BEHIND`, as a host
/// does for a container. Its nft rule is like those that kube-proxy's nft mode and Docker's port
/// mapping make. Also starts HAProxy there.
fn create_gateway() -> Result<()> {
    let outside = address(GATEWAY);
    links::plug(GATEWAY, number(GATEWAY), DEFAULT_MTU)?;
    links::join([(GATEWAY, "10.255.2.1"), (BEHIND, BEHIND_GATEWAY)])?;
    cmd_in(BEHIND, "ip")
        .words("route add default via 10.255.2.1")
        .ok()?;
    forward(GATEWAY)?;
    let [one, other] = PORTS;
    let rules = format!(
        "table ip bench {{ chain prerouting {{ type nat hook prerouting priority -100; \
         ip daddr {outside} tcp dport {{ {one}, {other} }} \
         dnat to {BEHIND_GATEWAY}; }}; }}"
    );
    let nft = cmd_in(GATEWAY, "nft").env("PATH", daemon_path());
    nft.arg(rules).ok()?;
    start_haproxy()
}

/// Starts HAProxy in the namespace `GATEWAY`, as a TCP proxy for the servers in the namespace
/// `BEHIND`. HAProxy ends with the lab.
fn start_haproxy() -> Result<()> {
    let mut config = "defaults\n mode tcp\n timeout connect 5s\n timeout client 1h\n \
                      timeout server 1h\n"
        .to_owned();
    for port in PORTS {
        let outside = port + HAPROXY_OFFSET;
        config +=
            &format!("listen p{port}\n bind :{outside}\n server behind {BEHIND_GATEWAY}:{port}\n");
    }
    let file = Path::new(lab::RUN).join("haproxy.cfg");
    fs::write(&file, config)?;
    let haproxy = cmd_in(GATEWAY, "haproxy").env("PATH", daemon_path());
    haproxy.args(["-D", "-f"]).arg(file).ok().map(drop)
}
