//! Joins the lab's hosts to one swarm, with the commands that a user would type.

use anyhow::{Result, bail};
use xtask_base::wait::{self, secs};

use super::host::{Daemon, Host};
use super::orchctl;

/// Initialises the swarm on the first host and makes the other hosts join it. The first `managers`
/// hosts become managers. Waits until all nodes are ready.
pub fn form(hosts: &[Host], managers: usize) -> Result<()> {
    let Some(&first) = hosts.first() else {
        return Ok(());
    };
    let mut init = orchctl(first).args(["swarm", "init", "--advertise-addr", &first.address()]);
    if first.local_address() != first.address() {
        init = init.args(["--listen-addr", &first.local_address()]);
    }
    init.ok()?;
    add(hosts, 1, managers)
}

/// Lets the hosts after the first `members` join, and waits until all nodes are ready.
pub(super) fn add(hosts: &[Host], members: usize, managers: usize) -> Result<()> {
    let (first, others) = (hosts[0], &hosts[members..]);
    let token = |role| {
        orchctl(first)
            .args(["swarm", "join-token", "-q", role])
            .ok()
    };
    let (manager, worker) = (token("manager")?, token("worker")?);
    super::on_all(others, |host| {
        let is_manager = hosts[..managers].contains(&host);
        let token = if is_manager { &manager } else { &worker };
        join(host, token.trim(), first)
    })?;
    wait::until("every node to be ready", secs(30), || {
        let ready = ready_nodes(first)?;
        if ready == hosts.len() {
            Ok(())
        } else {
            bail!("{ready} of {} are", hosts.len())
        }
    })
}

fn join(host: Host, token: &str, manager: Host) -> Result<()> {
    let address = format!("{}:2377", manager.address());
    orchctl(host)
        .args([
            "swarm",
            "join",
            "--advertise-addr",
            &host.address(),
            "--token",
            token,
        ])
        .arg(address)
        .ok()
        .map(drop)
}

fn ready_nodes(manager: Host) -> Result<usize> {
    let nodes = manager.api(Daemon::Orchd).want("/nodes")?;
    let states = nodes
        .as_array()
        .into_iter()
        .flatten()
        .map(|node| &node["Status"]["State"]);
    Ok(states.filter(|state| *state == "ready").count())
}
