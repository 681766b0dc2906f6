//! Compares the failover of a floating IP with that of keepalived, on the same three managers.

use std::fmt::Write as _;

use anyhow::{Context, Result, ensure};
use orch_lab::floating::{self, Census, Clients, Disruption};
use orch_lab::lab::host::set_link;
use orch_lab::lab::{self, Daemon, Host, Lab, Options};
use orch_lab::story::cluster::Cluster;
use xtask_base::wait::{self, secs};

use super::machine::Machine;
use super::results::Results;
use super::statistics::Summary;

const CONNECTIONS: u16 = 1000;
/// The clients' ports, outside of the kernel's own range. Rounds take turns with its parts, because
/// a task that was cut off keeps its connections open.
const PORTS: std::ops::Range<u16> = 2000..32_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Planned,
    LostFollower,
    LostLeader,
    KeepalivedPlanned,
    KeepalivedLost,
}

/// Each case with its row's name, and the aim for its pause in seconds.
const CASES: [(Case, &str, Option<f64>); 5] = [
    (Case::Planned, "orchd, planned move", None),
    (Case::LostFollower, "orchd, power loss", Some(2.0)),
    (
        Case::LostLeader,
        "orchd, power loss of the leader",
        Some(3.5),
    ),
    (Case::KeepalivedPlanned, "keepalived, planned move", None),
    (Case::KeepalivedLost, "keepalived, power loss", None),
];

/// Plays each case `rounds` times.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let lab = Lab::up(Options {
        managers: 3,
        ..Options::swarm(3)
    })?;
    let first = *lab.hosts().first().context("a lab has hosts")?;
    let create = "service create -q --name db --mode global -p 6379:6379 redis:7";
    lab::orchctl(first).words(create).ok()?;
    lab::orchctl(first)
        .args(["address", "create", &lab::address(50)])
        .ok()?;
    let mut page = format!(
        "# Failover of a floating IP\n\n{}\nThe pause is the longest time without a new \
         connection, in seconds: the median and the range. The other figures are sums over \
         {rounds} rounds with {CONNECTIONS} connections each. Each client port has just been used \
         for a connection to a node's own address.\n\n\
         | | pause | aim | connections kept to surviving tasks | retransmitted segments |\n\
         |---|---|---|---|---|\n",
        machine.markdown()
    );
    let mut pauses = Vec::new();
    let mut ports = PORTS.step_by(CONNECTIONS.into()).cycle();
    for (case, name, aim) in CASES {
        println!("bench: {name}");
        let played = (0..rounds)
            .zip(&mut ports)
            .map(|(_, first_port)| play(lab.hosts(), case, first_port))
            .collect::<Result<Vec<_>>>()?;
        let pause = Summary::of(played.iter().map(|(seen, _)| seen.pause.as_secs_f64()));
        let Summary { median, min, max } = pause.context("there are rounds")?;
        let living: usize = played.iter().map(|(_, census)| census.living).sum();
        let broken: usize = played.iter().map(|(_, it)| it.broken.len()).sum();
        let survivors = living - broken;
        let again: u64 = played.iter().map(|(seen, _)| seen.retransmissions).sum();
        let (aim, is_missed) = match aim {
            Some(aim) => (format!("{aim} s"), median > aim),
            None if case == Case::Planned => ("no lost packet".to_owned(), again > 0),
            None => (String::new(), false),
        };
        let missed = if is_missed { ", **missed**" } else { "" };
        writeln!(
            page,
            "| {name} | {median:.2} ({min:.2} to {max:.2}) | {aim}{missed} | {survivors} of {living} | {again} |"
        )?;
        pauses.push(median);
    }
    lab.down()?;
    Ok(Results {
        subject: "failover",
        machine: machine.short(),
        headline: Ok(format!(
            "a floating IP pauses for {:.1} s after a power loss, and {:.1} s if its holder was \
             the leader (keepalived: {:.1} s)",
            pauses[1], pauses[2], pauses[4]
        )),
        page,
        others: Vec::new(),
    })
}

/// Waits until all is well. Returns the leader, and then the other hosts.
fn by_role(hosts: &[Host]) -> Result<[Host; 3]> {
    wait::until("the cluster to recover", secs(60), || {
        let mut hosts: [Host; 3] = hosts.try_into()?;
        let nodes = hosts[0].api(Daemon::Orchd).want("/nodes")?;
        let all = nodes.as_array().context("a list of nodes")?;
        ensure!(
            all.iter().all(|node| node["Status"]["State"] == "ready"),
            "{nodes}"
        );
        ensure!(
            Cluster::new(&hosts).running("db")?.len() == hosts.len(),
            "tasks are missing"
        );
        let leader = all
            .iter()
            .find(|node| node["ManagerStatus"]["Leader"] == true);
        let leader = &leader.context("no leader")?["Description"]["Hostname"];
        hosts.sort_by_key(|host| *leader != host.name());
        Ok(hosts)
    })
}

fn play(hosts: &[Host], case: Case, first_port: u16) -> Result<(Disruption, Census)> {
    let [leader, follower, other] = by_role(hosts)?;
    let holder = if case == Case::LostLeader {
        leader
    } else {
        follower
    };
    let is_vrrp = matches!(case, Case::KeepalivedPlanned | Case::KeepalivedLost);
    let address = &lab::address(if is_vrrp { 51 } else { 50 });
    let move_to = |host: Host| {
        lab::orchctl(other)
            .args(["address", "move", address, "--to", &host.name()])
            .ok()
    };
    if is_vrrp {
        // 100 is the default priority, on which the timeout depends.
        floating::start_keepalived(holder, address, 200)?;
        floating::await_address(holder, address)?;
        floating::start_keepalived(other, address, 100)?;
    } else {
        wait::until("the holder", secs(30), || move_to(holder))?;
    }
    let ports = first_port..first_port + CONNECTIONS;
    let clients = Clients::reuse_ports(address, &other.address(), ports)?;
    let lost = (!matches!(case, Case::Planned | Case::KeepalivedPlanned)).then_some(holder);
    let disruption = clients.during(|| {
        // Lets the handover of the last move, and the standby's start, end.
        std::thread::sleep(secs(3));
        match lost {
            Some(host) => set_link(host, false)?,
            None if is_vrrp => floating::stop_keepalived(holder)?,
            None => drop(move_to(other)?),
        }
        std::thread::sleep(secs(if lost.is_some() { 5 } else { 2 }));
        Ok(())
    })?;
    let census = clients.census(
        &Cluster::new(&[other, leader, follower]),
        "db",
        lost,
        secs(10),
    )?;
    if is_vrrp {
        lost.into_iter()
            .chain([other])
            .try_for_each(floating::stop_keepalived)?;
    }
    set_link(holder, true)?;
    Ok((disruption, census))
}
