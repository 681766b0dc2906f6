//! Compares the failover of a floating IP with that of keepalived, on the same three managers.

use anyhow::{Context, Result, ensure};
use orch_lab::floating::{self, Census, Clients, Disruption};
use orch_lab::lab::host::{cmd_in, set_link};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Lab, Options};
use orch_lab::story::cluster::Cluster;
use xtask_base::wait::{self, secs};

use crate::report::results::Results;
use crate::report::samples::{Aim, ORCHD, Samples, in_turn, metric};
use crate::report::table::Limit;
use crate::run::Run;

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

const KEEPALIVED: &str = "keepalived";
/// A case, its event, what moves the address, and the aim for its pause in seconds.
type Trial = (Case, &'static str, &'static str, Option<f64>);
const PLANNED: &[Trial] = &[
    (Case::Planned, "planned move", ORCHD, None),
    (Case::KeepalivedPlanned, "planned move", KEEPALIVED, None),
];
const LOSSES: &[Trial] = &[
    (Case::LostFollower, "power loss", ORCHD, Some(2.0)),
    (Case::KeepalivedLost, "power loss", KEEPALIVED, None),
    (Case::LostLeader, "leader's power loss", ORCHD, Some(3.5)),
];

pub fn run(run: &mut Run) -> Result<Results> {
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
    let (mut pauses, mut totals) = (Samples::of(ORCHD), Samples::of("result"));
    let ports = PORTS.step_by(CONNECTIONS.into()).cycle();
    // Planned moves come first, because the sockets left by a power loss go on retransmitting.
    let turns = [PLANNED, LOSSES].into_iter().flat_map(|trials| {
        run.each_round()
            .flat_map(move |round| in_turn(round, trials))
    });
    for (&(case, event, side, aim), first_port) in turns.zip(ports) {
        let (disruption, census) = play(lab.hosts(), case, first_port)?;
        for broken in census.broken.iter().take(10) {
            println!("  {event}, {side}: broken: {broken}");
        }
        let pause = metric(event, "s");
        pauses.add(
            aim.map_or(pause, |aim| pause.at_most(aim)),
            side,
            disruption.pause.as_secs_f64(),
        );
        for (what, count, should_be_zero) in [
            ("connections to surviving tasks", census.living, false),
            (
                "broken connections to surviving tasks",
                census.broken.len(),
                side == ORCHD,
            ),
            (
                "hanging connections to lost tasks",
                census.hanging,
                matches!(case, Case::LostFollower | Case::LostLeader),
            ),
            (
                "retransmitted segments",
                disruption.retransmissions.try_into()?,
                case == Case::Planned,
            ),
        ] {
            let name = format!("{side}, {event}: {what}");
            let total =
                metric(&name, "total").aim_if(should_be_zero, Aim::Value(Limit::Exactly(0.0)));
            totals.count(total, "result", count as f64);
        }
    }
    run.end(lab)?;
    let pause = |(_, event, side, _): Trial| pauses.median(metric(event, "s"), side);
    let headline = format!(
        "a floating IP pauses for {:.1} s after a power loss (keepalived: {:.1} s), and {:.1} s if \
         its holder was the leader",
        pause(LOSSES[0]),
        pause(LOSSES[1]),
        pause(LOSSES[2])
    );
    Ok(Results::new("Failover of a floating IP", headline)
        .table("## Longest pause for new connections", pauses.table())
        .table(
            "## Established connections, over all rounds",
            totals.table(),
        ))
}

/// Waits until no socket of an earlier turn can add to the client's retransmissions.
fn await_closed_sockets() -> Result<()> {
    wait::until("the client's sockets to close", secs(150), || {
        let list = "-Htn state fin-wait-1 state closing state last-ack";
        let closing = cmd_in(CLIENT, "ss").words(list).ok()?;
        ensure!(closing.is_empty(), "{closing}");
        Ok(())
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
    if case == Case::Planned {
        await_closed_sockets()?;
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
