//! The swarm's managers and services, as a host knows them.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{Daemon, Host, Options};
use orch_lab::story::stage::{SOON, Stage};
use serde_json::Value;
use xtask_base::wait;

/// The options for a lab with a swarm of three hosts, all of them managers.
pub fn three_managers() -> Options {
    Options {
        managers: 3,
        ..Options::swarm(3)
    }
}

pub fn nodes(host: Host) -> Result<Vec<Value>> {
    let nodes = host.api(Daemon::Orchd).want("/nodes")?;
    Ok(nodes.as_array().cloned().unwrap_or_default())
}

/// The managers as a host lists them. Each has its host name and a state: `leader`, `reachable`,
/// `unreachable`, or `unknown` for managers that have no vote yet.
pub fn managers(host: Host) -> Result<BTreeSet<(String, String)>> {
    let nodes = nodes(host)?;
    let managers = nodes.iter().filter_map(|node| {
        let status = node.get("ManagerStatus")?;
        let word = match status["Leader"].as_bool() {
            Some(true) => "leader",
            Some(false) | None => status["Reachability"].as_str()?,
        };
        let name = node["Description"]["Hostname"].as_str()?;
        Some((name.to_owned(), word.to_owned()))
    });
    Ok(managers.collect())
}

/// The host that leads the swarm, according to the host `asked`. Fails at once if `asked` lists no
/// leader.
pub fn leader(stage: &Stage, asked: Host) -> Result<Host> {
    let managers = managers(asked)?;
    let (name, _) = managers
        .iter()
        .find(|(_, word)| word == "leader")
        .with_context(|| format!("{} knows no leader", asked.name()))?;
    let hosts = stage.cluster.hosts();
    let found = hosts.iter().find(|host| host.name() == *name);
    found.copied().context("a host of the lab")
}

/// Waits until the host `asked` lists exactly these hosts as managers, all of them with a vote, and
/// one of them as the leader.
pub fn await_managers(stage: &Stage, asked: Host, wanted: &[Host]) -> Result<()> {
    let wanted: BTreeSet<String> = wanted.iter().map(|host| host.name()).collect();
    let claim = format!(
        "{} lists the managers {wanted:?}, one of them the leader",
        asked.name()
    );
    let held = wait::until("them", SOON, || {
        let known = managers(asked)?;
        let names: BTreeSet<String> = known.iter().map(|(name, _)| name.clone()).collect();
        let leaders = known.iter().filter(|(_, word)| word == "leader").count();
        let voting = known.iter().all(|(_, word)| word != "unknown");
        ensure!(names == wanted && leaders == 1 && voting, "{known:?}");
        Ok(())
    });
    stage.holds(&claim, held)
}

/// The names of all services, according to a host.
pub fn services(host: Host) -> Result<BTreeSet<String>> {
    let services = host.api(Daemon::Orchd).want("/services")?;
    let services = services.as_array().into_iter().flatten();
    let names = services.filter_map(|service| Some(service["Spec"]["Name"].as_str()?.to_owned()));
    Ok(names.collect())
}
