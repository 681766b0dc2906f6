//! Packets between hosts are sent either by the BPF programs or by the tunnel's device. The path
//! can change while a connection is open.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use aya::maps::{HashMap, Map, MapData};
use orch_ebpf_common::{Address, LAYOUT_VERSION};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Host, Options};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage};
use serde_json::Value;
use xtask_base::wait;

use crate::support::counters::Counters;
use crate::support::harness::in_lab;
use crate::support::harness::in_watched_lab;

/// A server that discards what it receives. `nc` would end with its input, so the input comes from
/// `sleep`, which never ends.
const RECEIVE: &str = "sleep 1000000 | nc -l -p 9 >/dev/null";
const SEND: &str = "until nc receiver 9 </dev/zero; do sleep 0.1; done";
/// How often the test switches the sending of packets to another host from the BPF programs to the
/// tunnel's device, and back.
const CHANGES: usize = 10;
/// Number of TCP segments that have to arrive between two changes of the path.
const SEGMENTS: i64 = 1000;
/// Bytes of the IPv4 and TCP headers of a data segment, with the timestamp option.
const HEADERS: i64 = 52;

/// The number of packets that a host has received by the tunnel's device.
fn by_device(host: Host) -> Result<i64> {
    let show = Place::Host(host).cmd("ip")?;
    let shown = show
        .words("-json -stats link show type vxlan")
        .hide()
        .ok()?;
    let devices: Value = serde_json::from_str(&shown)?;
    let packets = devices[0]["stats64"]["rx"]["packets"].as_i64();
    packets.with_context(|| format!("no tunnel: {shown}"))
}

/// Opens a host's BPF map `TUNNELS`. Its keys are the addresses of the hosts to which the BPF
/// programs send packets without the tunnel's device, and its values are the uplinks to use.
fn direct(host: Host) -> Result<HashMap<MapData, Address, u32>> {
    let pin = host.path(&format!(
        "{}/v{LAYOUT_VERSION}/maps/TUNNELS",
        host.bpf_dir()
    ))?;
    Ok(Map::HashMap(MapData::from_pin(pin)?).try_into()?)
}

/// Creates a service whose only task runs this script on a host, and returns the task's container
/// and the task.
fn create(
    stage: &Stage,
    name: &str,
    host: Host,
    script: &str,
    options: &str,
) -> Result<(Place, Task)> {
    let words = format!(
        "service create --detach --network net --endpoint-mode dnsrr --name {name} {options} \
         --constraint node.hostname=={} busybox:1.35 sh -c",
        host.name()
    );
    let create = lab::orchctl(stage.host(1)?).words(&words);
    create.arg(script).ok()?;
    let task = stage.running(name, 1)?.remove(0);
    Ok((Place::container(host, &task.container)?, task))
}

/// Waits until [`SEGMENTS`] more TCP segments have arrived.
fn more(receiver: &Place) -> Result<()> {
    let before = Counters::read(receiver)?.get("Tcp", "InSegs")?;
    wait::until("more segments", SOON, || {
        let new = Counters::read(receiver)?.get("Tcp", "InSegs")? - before;
        ensure!(new > SEGMENTS, "only {new}");
        Ok(())
    })
}

/// Switches the packets from `host` to `other` to the tunnel's device and back to the BPF programs,
/// [`CHANGES`] times. After each switch, waits until `receiver` has got more segments.
fn change_ways(host: Host, other: Host, receiver: &Place) -> Result<()> {
    let mut direct = direct(host)?;
    let other = Address::from(other.address().parse::<IpAddr>()?);
    let uplink = direct.get(&other, 0)?;
    for _ in 0..CHANGES {
        direct.remove(&other)?;
        more(receiver)?;
        direct.insert(&other, &uplink, 0)?;
        more(receiver)?;
    }
    Ok(())
}

/// The traffic that one container has sent and the other has not received intact. The kernel's IP
/// counters give it exactly. Retransmissions do not: TCP also repeats segments that are only late.
#[derive(Debug, PartialEq)]
struct Missing {
    /// Bytes without headers, because the kernel may split and merge segments on their way.
    data: i64,
    acknowledgements: i64,
    /// Segments that TCP has refused, for example for their checksum.
    damaged: i64,
}

impl Missing {
    /// Only meaningful while no packet is on its way.
    fn between(sender: &Place, receiver: &Place) -> Result<Self> {
        let (sender, receiver) = (Counters::read(sender)?, Counters::read(receiver)?);
        let sent = sender.get("IpExt", "OutOctets")? - HEADERS * sender.get("Ip", "OutRequests")?;
        let received =
            receiver.get("IpExt", "InOctets")? - HEADERS * receiver.get("Ip", "InDelivers")?;
        Ok(Self {
            data: sent - received,
            acknowledgements: receiver.get("Ip", "OutRequests")?
                - sender.get("Ip", "InDelivers")?,
            damaged: sender.get("Tcp", "InErrs")? + receiver.get("Tcp", "InErrs")?,
        })
    }
}

/// Sends a signal to the `nc` of a task.
fn signal(stage: &Stage, task: &Task, name: &str) -> Result<()> {
    let output = stage.script(task, &format!("kill -{name} $(pidof nc)"))?;
    ensure!(output.success(), "{}", output.shown());
    Ok(())
}

/// Waits until a stream whose sender was stopped has come to rest. Returns the missing traffic.
fn at_rest(sender: &Place, receiver: &Place) -> Result<Missing> {
    wait::until("the stream to rest", SOON, || {
        let first = Missing::between(sender, receiver)?;
        for place in [sender, receiver] {
            let list = place.cmd("ss")?.words("-Htn state established");
            let socket = list.hide().ok()?;
            let queues: Vec<&str> = socket.split_whitespace().take(2).collect();
            ensure!(queues == ["0", "0"], "bytes are waiting: {socket}");
        }
        let second = Missing::between(sender, receiver)?;
        ensure!(first == second, "{first:?}, then {second:?}");
        Ok(second)
    })
}

#[test]
fn tcp_stream_loses_no_segment_when_it_switches_between_bpf_and_the_tunnel_device() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        let (receiver, _) = create(stage, "receiver", n2, RECEIVE, "")?;
        let (sender, sending) = create(stage, "sender", n1, SEND, "")?;
        more(&receiver)?;
        let device = by_device(n2)?;
        for _ in 0..CHANGES {
            more(&receiver)?;
        }
        let by_device_alone = by_device(n2)? - device;
        ensure!(
            by_device_alone < SEGMENTS / 10,
            "{by_device_alone} by the device"
        );
        signal(stage, &sending, "STOP")?;
        // Not zero, because the sender has also asked for the receiver's name.
        let (before, device) = (at_rest(&sender, &receiver)?, by_device(n2)?);
        signal(stage, &sending, "CONT")?;
        change_ways(n1, n2, &receiver)?;
        change_ways(n2, n1, &receiver)?;
        let by_device = by_device(n2)? - device;
        ensure!(by_device > SEGMENTS, "only {by_device} by the device");
        signal(stage, &sending, "STOP")?;
        let held = at_rest(&sender, &receiver).and_then(|now| {
            ensure!(now == before, "{before:?} before, {now:?} now");
            Ok(())
        });
        stage.holds("no segment is lost", held)
    })
}

#[test]
fn packets_to_a_task_with_the_capability_net_admin_arrive_by_the_tunnel_device() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        let (receiver, _) = create(stage, "receiver", n2, RECEIVE, "--cap-add NET_ADMIN")?;
        create(stage, "sender", n1, SEND, "")?;
        more(&receiver)?;
        let before = by_device(n2)?;
        let held = wait::until("packets by the device", SOON, || {
            let new = by_device(n2)? - before;
            ensure!(new > SEGMENTS, "only {new}");
            Ok(())
        });
        stage.holds("a task that can route gets its packets by the device", held)
    })
}

#[test]
fn large_ping_eventually_reaches_a_host_whose_mtu_is_smaller_than_the_senders() -> Result<()> {
    in_watched_lab(Options::swarm(2), |stage, watch| {
        watch.expect_smaller_mtu();
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "network create --driver overlay net")?;
        let (_, near) = create(stage, "near", n1, "sleep 1000000", "")?;
        create(stage, "far", n2, "sleep 1000000", "")?;
        // Reduces the MTU of n2's interface. There is no router between n1 and n2 that could report
        // this to n1.
        let shrink = Place::Host(n2).cmd("ip")?;
        shrink.words("link set dev eth0 mtu 1300").ok()?;
        let ping = "ping -c 1 -W 1 -s 1400 far";
        stage.inside_until(&near, ping, "1,400 bytes arrive at n2", |output| {
            ensure!(output.success(), "{}", output.shown());
            Ok(())
        })?;
        Ok(())
    })
}
