//! Floating IPs with ARP. The other modules test what else can move an address.

mod hook;
mod keepalived;
mod route;

use anyhow::{Result, ensure};
use orch_lab::floating::{Clients, Habit};
use orch_lab::lab::host::{self, set_link};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options};
use orch_lab::story::cluster::Cluster;
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

const CREATE: &str = "orchctl service create -q --name db --update-monitor 1ms -p 6379:6379";

/// Waits until an address is active on one of `nodes`, and returns that.
fn holder(operator: &Operator<'_>, address: &str, nodes: &[Host]) -> Result<Host> {
    wait::until(&format!("the holder of {address}"), SOON, || {
        let all = operator
            .manager
            .api(Daemon::Orchd)
            .want("/orch/addresses")?;
        let mut entries = all.as_array().into_iter().flatten();
        let entry = entries.find(|it| it["Address"] == address && it["State"] == "active");
        let node = host::find(
            entry
                .and_then(|it| it["Holders"][0].as_str())
                .unwrap_or_default(),
        );
        ensure!(
            node.as_ref().is_ok_and(|node| nodes.contains(node)),
            "{all}"
        );
        node
    })
}

/// Checks that all connections to living tasks work, and that no other one hangs after sending.
fn all_survive(operator: &Operator<'_>, clients: Clients, lost: Option<Host>) -> Result<()> {
    let mut hosts = Vec::from(operator.stage.cluster.hosts());
    hosts.retain(|host| *host != operator.manager);
    hosts.insert(0, operator.manager);
    let census = clients.census(&Cluster::new(&hosts), "db", lost, SOON)?;
    let living = census.living;
    ensure!(
        living > 0 && census.broken.is_empty() && census.hanging == 0,
        "{census:#?}"
    );
    operator
        .stage
        .holds(&format!("{living} connections survive"), Ok(()))
}

#[test]
fn connections_survive_a_drain_a_restart_and_the_loss_of_the_leader() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(3)
    };
    let faults = &[
        Fault::MovedFloatingIp,
        Fault::CutLink,
        Fault::EncryptionChange,
    ];
    in_lab_with(options, faults, |stage| {
        let [n1, n2, n3] = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let operator = &Operator { stage, manager: n3 };
        let addresses = [lab::address(50), lab::address6(50)];
        let connect = || -> Result<Vec<Clients>> {
            addresses
                .iter()
                .map(|to| Clients::connect(to, 90, &Habit::ALL))
                .collect()
        };
        bad_addresses_are_refused(operator)?;
        operator.run(&format!(
            "orchctl network create -d overlay --ipv6 --opt encrypted back
             {CREATE} --network back --replicas 3 --endpoint-opt balance=round-robin redis:7"
        ))?;
        operator.says(
            "orchctl service ps db --format {{.Node}} | sort | xargs",
            &["n1 n2 n3"],
        )?;
        for address in &addresses {
            operator.run(&format!(
                "orchctl address create {address}; orchctl address move {address} --to n2"
            ))?;
        }
        is_shown(operator, &addresses[0])?;

        let clients = connect()?;
        operator.run("orchctl service scale -d db=4")?;
        stage.running("db", 4)?;
        clients[0].during(|| {
            n2.kill(Daemon::Orchd)?;
            stage.on(CLIENT, "ip neigh flush dev eth0")?;
            Clients::connect(&addresses[1], 3, &Habit::ALL)?;
            lab::start(n2, Daemon::Orchd)?;
            holder(operator, &addresses[0], &[n2])?;
            let moves = addresses
                .each_ref()
                .map(|it| format!("orchctl address move {it} --to n1"));
            operator.run(&moves.join(";")).map(drop)
        })?;
        clients
            .into_iter()
            .try_for_each(|clients| all_survive(operator, clients, None))?;

        // n1 leads, and its tasks are replaced.
        let clients = connect()?;
        clients[0].during(|| {
            set_link(n1, false)?;
            addresses
                .iter()
                .try_for_each(|it| holder(operator, it, &[n2, n3]).map(drop))
        })?;
        clients
            .into_iter()
            .try_for_each(|clients| all_survive(operator, clients, Some(n1)))?;
        heals_and_drains(operator, &addresses[0])?;
        outlasts_the_quorum(operator, &addresses[0])
    })
}

fn bad_addresses_are_refused(operator: &Operator<'_>) -> Result<()> {
    for (address, reason) in [
        (lab::client_address(), "is in use by"),
        (lab::client_address6(), "is in use by"),
        ("203.0.113.9".to_owned(), "is in no node's subnet"),
        (lab::address(2), "address of node n2"),
        ("203.0.113.9/24".to_owned(), "invalid"),
    ] {
        operator.says(&format!("! orchctl address create {address}"), &[reason])?;
    }
    operator.says(
        "! orchctl address move 203.0.113.9",
        &["address 203.0.113.9 not found"],
    )?;
    ensure!(
        operator.run("orchctl address ls -q")?.trim().is_empty(),
        "a refused address stays"
    );
    Ok(())
}

fn is_shown(operator: &Operator<'_>, address: &str) -> Result<()> {
    operator.says(
        "orchctl address ls",
        &["HOLDER", address, "arp", "n2", "active"],
    )?;
    let trace = format!("orchctl net trace {} {address}:6379", lab::client_address());
    operator.says(
        &trace,
        &["is a floating IP, held by n2", "published for service db"],
    )?;
    let events = "orchctl events --since 1h --until 0s --filter type=address";
    operator.says(events, &["address create", "holder.new=n2"])?;
    operator.says(
        "orchctl doctor || true",
        &[&format!("floating IP {address}"), "active on n2"],
    )
}

/// The deposed n1 returns, and must not disturb the connections that it knows nothing of.
fn heals_and_drains(operator: &Operator<'_>, address: &str) -> Result<()> {
    let (stage, n1) = (operator.stage, operator.stage.host(1)?);
    operator.will_say(
        "orchctl service ps db -f desired-state=running -f node=n1 -q | wc -l",
        &["0"],
    )?;
    stage.running("db", 4)?;
    let clients = Clients::connect(address, 90, &Habit::ALL)?;
    clients.during(|| {
        set_link(n1, true)?;
        operator.will_say("orchctl node inspect -f {{.Status.State}} n1", &["ready"])?;
        only_holder_answers(
            stage,
            address,
            holder(operator, address, stage.cluster.hosts())?,
        )?;
        operator.run(&format!("orchctl address move {address} --to n1"))?;
        operator.run("orchctl node update --availability drain n1")?;
        holder(operator, address, &stage.cluster.hosts()[1..]).map(drop)
    })?;
    all_survive(operator, clients, None)
}

/// Sends an ARP request, and checks the senders of all replies.
fn only_holder_answers(stage: &Stage, address: &str, holder: Host) -> Result<()> {
    let link = holder.cmd("ip")?.words("-br link show eth0").ok()?;
    let busybox = xtask_base::busybox::program();
    let arping = format!(
        "{} arping -b -c 2 -w 3 -I eth0 {address}",
        busybox.display()
    );
    let said = stage.on(CLIENT, &arping)?.shown();
    let replies = Vec::from_iter(
        said.lines()
            .filter_map(|line| line.split(['[', ']']).nth(1)),
    );
    let is_own = |mac: &&str| link.contains(&mac.to_lowercase());
    ensure!(
        !replies.is_empty() && replies.iter().all(is_own),
        "{link}: {said}"
    );
    stage.holds("only the holder answers ARP", Ok(()))
}

fn outlasts_the_quorum(operator: &Operator<'_>, address: &str) -> Result<()> {
    let (stage, hosts) = (operator.stage, operator.stage.cluster.hosts());
    let holder = holder(operator, address, hosts)?;
    hosts.iter().try_for_each(|host| host.kill(Daemon::Orchd))?;
    lab::start(holder, Daemon::Orchd)?;
    only_holder_answers(stage, address, holder)?;
    Clients::connect(address, 9, &Habit::ALL).map(drop)
}
