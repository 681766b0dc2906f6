//! The commands `orchctl flows`, `net` and `doctor`, which show connections, dropped packets, BPF
//! maps, the way of a packet, and faults of a host.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host, host};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::Stage;
use serde_json::Value;
use xtask_base::wait;

use crate::cluster::survival::{clock, set_clock};
use crate::support::harness::{in_shared_swarm, in_swarm, on_hosts};

/// Creates a published service `web` and a service `client`, each with one task, on the same
/// network.
fn scene(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "network create -d overlay --attachable shop")?;
    stage.orchctl(
        n1,
        "service create --name web --network shop --publish 8080:6379 redis:7",
    )?;
    stage.orchctl(n1, "service create --name client --network shop redis:7")?;
    stage.running("web", 1)?;
    stage.running("client", 1)?;
    Ok(())
}

/// Runs an `orchctl` command, and returns the JSON lines that it prints.
fn lines(stage: &Stage, host: Host, words: &str) -> Result<Vec<Value>> {
    let text = stage.orchctl(host, &format!("{words} --format json"))?;
    let lines = text.lines().map(serde_json::from_str);
    Ok(lines.collect::<Result<_, _>>()?)
}

/// The number of packets that a host has dropped for a reason.
fn drops(stage: &Stage, host: Host, reason: &str) -> Result<u64> {
    let rows = lines(stage, host, "net drops --all")?;
    let row = rows.iter().find(|row| row["Reason"] == reason);
    let packets = row.with_context(|| format!("no reason {reason}"))?["Packets"].as_str();
    Ok(packets.context("a number")?.parse()?)
}

#[test]
fn orchctl_shows_connections_dropped_packets_and_bpf_maps() -> Result<()> {
    in_swarm(2, |stage| {
        scene(stage)?;
        let client = &stage.running("client", 1)?[0];
        let place = stage.cluster.host_of(client)?;
        let hold = "redis-cli -h web -r 300 -i 0.1 ping > /tmp/held 2>&1 &";
        stage.script(client, hold)?;
        wait::until("a connection", Duration::from_secs(10), || {
            let held = stage.script(client, "cat /tmp/held")?;
            ensure!(held.stdout.contains("PONG"), held.shown());
            Ok(())
        })?;

        let web = &stage.running("web", 1)?[0];
        let backend = format!(
            "{}:6379",
            web.addresses.values().next().context("an address")?
        );
        let flows = lines(stage, place, "flows --service web")?;
        let to_web = |flow: &&Value| flow["Backend"] == backend.as_str();
        let flow = flows.iter().find(to_web);
        let flow = flow.with_context(|| format!("none to {backend} in {flows:?}"))?;
        ensure!(
            flow["Protocol"] == "tcp" && flow["Verdict"] == "established",
            "{flow}"
        );
        ensure!(
            flow["Packets"] != "0" && flow["Bytes"] != "0B" && flow["Service"] == "web",
            "{flow}"
        );
        let counted = lines(stage, place, "net services")?;
        let web = counted.iter().find(|row| row["Service"] == "web");
        let web = web.with_context(|| format!("no web in {counted:?}"))?;
        ensure!(web["Flows"] != "0" && web["Packets"] != "0", "{web}");

        let before = drops(stage, place, "multicast")?;
        stage.script(client, "ping -c 1 -W 1 239.1.2.3; true")?;
        let after = drops(stage, place, "multicast")?;
        ensure!(after > before, "{before} drops before, {after} after");

        for number in [1, 2] {
            let maps = lines(stage, stage.host(number)?, "net ls --no-heal")?;
            let wrong: Vec<_> = maps
                .iter()
                .filter(|map| map["Differences"] != "0")
                .collect();
            ensure!(wrong.is_empty() && !maps.is_empty(), "{wrong:?}");
        }
        Ok(())
    })
}

#[test]
fn orchctl_flows_follows_opened_and_refused_connections() -> Result<()> {
    in_swarm(2, |stage| {
        scene(stage)?;
        let client = &stage.running("client", 1)?[0];
        let web = &stage.running("web", 1)?[0];
        let host = stage.cluster.host_of(client)?;
        // `--follow` never ends by itself. The time limit keeps the test from hanging if an
        // expected flow does not come.
        let mut follower = lab::orchctl_for(host, Duration::from_secs(60))
            .words("flows --service web --follow --format json")
            .background()?;
        let mut until = |wanted: &str| -> Result<Value> {
            loop {
                let line = follower.line()?.context("the end of the flows")?;
                let event: Value = serde_json::from_str(&line)?;
                if event["Verdict"]
                    .as_str()
                    .is_some_and(|verdict| verdict.contains(wanted))
                {
                    return Ok(event);
                }
            }
        };
        // Opens one connection after the other, so that some begin while `orchctl flows` runs.
        let ask = "while true; do redis-cli -h web ping; sleep 0.1; done > /dev/null 2>&1 &";
        stage.script(client, ask)?;
        let opened = until("opened")?;
        let address = web.addresses.values().next().context("an address")?;
        ensure!(
            opened["Service"] == "web" && opened["Backend"] == format!("{address}:6379"),
            "{opened}"
        );
        stage.orchctl(stage.host(1)?, "service scale --detach web=0")?;
        let refused = until("refused")?;
        ensure!(
            refused["Service"] == "web" && refused["Backend"] == "",
            "{refused}"
        );
        Ok(())
    })
}

/// An unused address in a task's network.
fn unused_address(task: &Task) -> Result<String> {
    let address = task.addresses.values().next().context("an address")?;
    let (network, _) = address.rsplit_once('.').context("an IPv4 address")?;
    Ok(format!("{network}.250"))
}

/// For the service's published port on a host: the destination for `net trace`, a command that uses
/// the port, and the expected verdict.
fn through(host: Host) -> (String, String, &'static str) {
    let address = host.address();
    (
        format!("{address}:8080"),
        format!("redis-cli -h {address} -p 8080 ping"),
        "delivered",
    )
}

pub fn net_trace_predicts_what_happens_to_packets(stage: &Stage) -> Result<()> {
    scene(stage)?;
    let (n1, n2) = (stage.host(1)?, stage.host(2)?);
    let client = &stage.running("client", 1)?[0];
    let from = &client.id;
    let unused = unused_address(client)?;
    for (to, command, verdict) in [
        (
            "web:6379".to_owned(),
            "redis-cli -h web ping".to_owned(),
            "delivered",
        ),
        (
            "web".to_owned(),
            "ping -c 1 -W 2 web".to_owned(),
            "answered",
        ),
        (
            unused.clone(),
            format!("ping -c 1 -W 2 {unused}"),
            "refused",
        ),
        through(n1),
        through(n2),
    ] {
        let words = format!("net trace {from} {to} --format json");
        let trace: Value = serde_json::from_str(&stage.orchctl(n1, &words)?)?;
        let last = trace["hops"].as_array().and_then(|hops| hops.last());
        let traced = &last.context("a hop")?["outcomes"][0]["verdict"];
        ensure!(traced == verdict, "{to}: {trace}");
        let done = stage.script(client, &command)?;
        let works = done.stdout.contains("PONG") || done.stdout.contains(" 0% packet loss");
        ensure!(works == (verdict != "refused"), "{to}: {}", done.shown());
    }
    Ok(())
}

#[test]
fn doctor_names_a_taken_tunnel_port_and_a_small_mtu_before_the_host_joins() -> Result<()> {
    on_hosts(1, |stage| {
        let n1 = stage.host(1)?;
        let all = stage.orchctl(n1, "doctor")?;
        ensure!(!all.contains("failure"), all);
        stage.on("n1", "ip link add taken type vxlan id 7 dstport 4789")?;
        stage.on("n1", "ip link set taken up")?;
        stage.on(
            "n1",
            "ip link add small mtu 1300 type veth peer name small2",
        )?;
        stage.on("n1", "ip addr add 192.0.2.77/24 dev small")?;
        stage.on("n1", "ip link set small up")?;
        let report = stage.refused(n1, "doctor")?;
        for words in ["UDP port of the tunnels", "--data-path-port", "small 1300"] {
            ensure!(report.contains(words), "{words:?} is not in {report}");
        }
        let init = format!("swarm init --advertise-addr {}", n1.address());
        let refused = stage.refused(n1, &init)?;
        ensure!(refused.contains("UDP port of the tunnels"), refused);
        stage.on("n1", "ip link del taken")?;
        stage.on("n1", "ip link del small")?;
        stage.orchctl(n1, &init).map(drop)
    })
}

#[test]
fn doctor_on_a_member_checks_tunnels_and_clocks() -> Result<()> {
    in_shared_swarm(
        2,
        &[
            doctor_on_a_member_tests_tunnels_and_compares_clocks,
            doctor_names_a_clock_that_was_wrong_when_orchd_started,
        ],
    )
}

fn doctor_on_a_member_tests_tunnels_and_compares_clocks(stage: &Stage) -> Result<()> {
    let (n1, n2) = (stage.host(1)?, stage.host(2)?);
    // The doctor can compare the clocks only after the first heartbeat, so the command is
    // repeated.
    stage.orchctl_until(
        n2,
        "doctor",
        "the doctor on n2 reaches n1 by the tunnel",
        |report| {
            let tunnel = format!("tunnel to {}", n1.address());
            for words in [
                &tunnel,
                "packets of up to 1450 bytes come back",
                "of the manager's",
            ] {
                ensure!(report.contains(words), "{words:?} is not in {report}");
            }
            Ok(())
        },
    )?;
    // The host's own firewall rules do not apply to tunnel packets of tasks. So they must not
    // block the packets by which the doctor tests the tunnel.
    let rule = "OUTPUT -p udp --dport 4789 -j DROP";
    stage.on("n2", &format!("iptables -A {rule}"))?;
    let report = stage.orchctl(n2, "doctor")?;
    ensure!(report.contains("bytes come back"), report);
    stage.on("n2", &format!("iptables -D {rule}"))?;

    host::set_link(n1, false)?;
    let report = stage.refused(n2, "doctor")?;
    host::set_link(n1, true)?;
    for words in ["no answer", "UDP port 4789 pass"] {
        ensure!(report.contains(words), "{words:?} is not in {report}");
    }
    stage
        .orchctl_until(
            n2,
            "doctor",
            "the doctor reaches n1 again when the cable is back",
            |report| {
                ensure!(report.contains("bytes come back"), "{report}");
                Ok(())
            },
        )
        .map(drop)
}

fn doctor_names_a_clock_that_was_wrong_when_orchd_started(stage: &Stage) -> Result<()> {
    let n2 = stage.host(2)?;
    // The offsets of n2's clock are in seconds. With the second offset, the clock is three
    // years slow, so the host's certificate is not valid yet.
    for (offset, wanted) in [("+1000", "s behind"), ("-100000000", "not valid")] {
        n2.kill(Daemon::Orchd)?;
        set_clock(n2, offset)?;
        lab::start_by_clock(n2, &clock(n2))?;
        let report = stage.refused(n2, "doctor")?;
        ensure!(report.contains(wanted), "{wanted:?} is not in {report}");
    }
    Ok(())
}

#[test]
fn doctor_on_a_member_names_the_fix_for_a_firewall_rule_that_blocks_orchd() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        let report = stage.orchctl(n1, "doctor")?;
        for words in ["127.0.0.11 answers", "reachable at 127.0.0.1 and ::1"] {
            ensure!(report.contains(words), "{words:?} is not in {report}");
        }
        // Adds a firewall rule that drops all packets from orchd's device to the host, replies
        // included. `orchctl doctor` must then fail, and print a command that repairs this.
        stage.on("n1", "iptables -A INPUT -i orch0 -j DROP")?;
        let report = stage.refused(n1, "doctor")?;
        ensure!(report.contains("no answer at 127.0.0.1"), report);
        let fix = "iptables -I INPUT -i orch0 -j ACCEPT";
        ensure!(report.contains(fix), "{fix:?} is not in {report}");
        stage.on("n1", fix)?;
        stage.orchctl(n1, "doctor").map(drop)
    })
}
