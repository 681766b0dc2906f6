//! Clusters that the lab cannot have: of hosts with the oldest kernel that orchd supports, and of
//! hosts that are connected by a VLAN or by WireGuard. The lab's kernel may lack devices of these
//! two kinds. A WireGuard uplink is a special case, because its packets have no Ethernet header.

use anyhow::{Result, ensure};
use orch_lab::lab::address;
use orch_lab::vm::kernel::Release;
use orch_lab::vm::machine::Machines;

use crate::{JOINS_LATER, encryption, install, run, step, until};

/// The start of a command that pipes 1 MB into `redis-cli`, so that many packets of full size are
/// sent. The caller appends the server's address and the Redis command.
pub const BIG: &str = "yes TOP-SECRET | head -c 1000000 | redis-cli -h";

#[test]
fn cluster_works_over_a_vlan_and_over_wireguard() -> Result<()> {
    let machines = Machines::boot(2, Release::Trixie)?;
    install(&machines)?;
    vlan(&machines)?;
    serves(&machines, ["10.100.0.1", "10.100.0.2"])?;
    wireguard(&machines)?;
    serves(&machines, ["10.99.0.1", "10.99.0.2"])?;
    machines.check_logs(&[])
}

#[test]
fn cluster_works_on_linux_6_1() -> Result<()> {
    let machines = Machines::boot(2, Release::Bookworm)?;
    install(&machines)?;
    serves(&machines, [&address(1), &address(2)])?;
    machines.check_logs(&[])
}

/// Gives both hosts an address in a VLAN on their link.
fn vlan(machines: &Machines) -> Result<()> {
    for number in [1, 2] {
        let make = format!(
            "ip link add link eth0 name eth0.100 type vlan id 100 && \
             ip address add 10.100.0.{number}/24 dev eth0.100 && ip link set eth0.100 up"
        );
        run(machines, &format!("n{number}"), &make)?;
    }
    Ok(())
}

/// Gives both hosts an address in a WireGuard network, which systemd-networkd creates.
fn wireguard(machines: &Machines) -> Result<()> {
    const KEY: &str = "openssl genpkey -algorithm x25519 -out /root/key && \
         openssl pkey -in /root/key -pubout -outform DER | tail -c 32 | base64";
    let keys = [run(machines, "n1", KEY)?, run(machines, "n2", KEY)?];
    for (own, other) in [(1, 2), (2, 1)] {
        let (key, endpoint) = (keys[other - 1].trim(), address(u8::try_from(other)?));
        let make = format!(
            "cd /etc/systemd/network && cat >wg0.netdev <<END && cat >wg0.network <<END && \
             networkctl reload\n\
             [NetDev]\nName=wg0\nKind=wireguard\n[WireGuard]\nListenPort=51820\n\
             PrivateKey=$(openssl pkey -in /root/key -outform DER | tail -c 32 | base64)\n\
             [WireGuardPeer]\nPublicKey={key}\nAllowedIPs=10.99.0.0/24\n\
             Endpoint={endpoint}:51820\nEND\n\
             [Match]\nName=wg0\n[Network]\nAddress=10.99.0.{own}/24\nEND"
        );
        let place = format!("n{own}");
        step(&format!("{place} has WireGuard"), || {
            machines.shell(&place, &make).ok()
        })?;
    }
    until(machines, "n1", "ping -c 1 10.99.0.2").map(drop)
}

/// Creates a cluster of n1 and n2 with these addresses.
pub fn form_cluster(machines: &Machines, addresses: [&str; 2]) -> Result<()> {
    let [first, second] = addresses;
    run(
        machines,
        "n1",
        &format!("orchctl swarm init --advertise-addr {first}"),
    )?;
    let token = run(machines, "n1", "orchctl swarm join-token -q worker")?;
    let token = token.trim();
    let join = format!("orchctl swarm join --advertise-addr {second} --token {token} {first}:2377");
    step("n2 joins", || {
        let output = machines.shell("n2", &join).output()?;
        let joins = output.success() || output.stderr.contains(JOINS_LATER);
        ensure!(joins, "{}", output.shown());
        Ok(())
    })?;
    until(
        machines,
        "n1",
        "test $(orchctl node ls | grep -c Ready) = 2",
    )
    .map(drop)
}

/// Creates a cluster with these addresses, and uses a service on n2 from both hosts. Then uses a
/// second service, on an encrypted network, and removes the cluster.
fn serves(machines: &Machines, addresses: [&str; 2]) -> Result<()> {
    let [first, second] = addresses;
    form_cluster(machines, addresses)?;
    run(
        machines,
        "n1",
        "orchctl network create --driver overlay --attachable net",
    )?;
    let create = "orchctl service create --name redis --network net --publish 6379:6379 \
         --constraint node.hostname==n2 redis:7";
    run(machines, "n1", create)?;
    for (place, asked) in [("n1", second), ("n2", first), ("n1", "127.0.0.1")] {
        let stored = until(machines, place, &format!("{BIG} {asked} -x set big"))?;
        ensure!(
            stored.trim() == "OK",
            "{place} gets the answer {stored} at {asked}"
        );
    }
    let inside = format!("docker run --rm --network net redis:7 sh -c \"{BIG} redis -x set big\"");
    let stored = until(machines, "n1", &inside)?;
    ensure!(
        stored.trim() == "OK",
        "a container gets the answer {stored}"
    );
    encryption::serves(machines, first)?;
    for place in ["n2", "n1"] {
        run(machines, place, "orchctl swarm leave --force")?;
    }
    Ok(())
}
