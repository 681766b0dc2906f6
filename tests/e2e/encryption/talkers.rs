//! Tasks that send a known text from their first moment on: a talker on every host pings a listener
//! on n1. Pings need no answer first, so they would show a leak also while the network is broken.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use orch_lab::lab;
use orch_lab::lab::place::Place;
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::capture::SECRET;
use crate::support::counters::Counters;

/// A script that runs two `ping` processes to the name `$0`, with the hexadecimal pattern `$1`. The
/// first keeps the address that it has found, so it goes on while names cannot be looked up. The
/// second restarts every 2 s, so it finds a listener that has a new address.
const TALK: &str = r#"
    talk="/usr/local/bin/ping -4 -n -q -i 0.05 -p $1"
    until $talk "$0"; do sleep 0.1; done >/dev/null 2>&1 &
    while :; do $talk -w 2 "$0"; sleep 0.1; done >/dev/null 2>&1"#;
/// Number of new answers after which a talker counts as answered.
const ANSWERS: u64 = 5;

/// A talker's task and its container.
pub type Talker = (Task, Place);

/// Creates two services in `network`: `{network}-listener`, which is a Redis on n1, and the global
/// service `{network}-talker`.
pub fn create(stage: &Stage, network: &str) -> Result<()> {
    let n1 = stage.host(1)?;
    let create = format!("service create --detach --network {network} --name {network}");
    let listener = format!("{create}-listener --constraint node.hostname==n1 redis:7");
    stage.orchctl(n1, &listener)?;
    stage.running(&format!("{network}-listener"), 1)?;
    let talker = format!("{create}-talker --mode global --stop-signal SIGKILL redis:7 sh -c");
    let pattern = Vec::from_iter(SECRET.bytes().map(|byte| format!("{byte:02x}"))).concat();
    let name = format!("tasks.{network}-listener");
    let talker = lab::orchctl(n1).words(&talker).arg(TALK);
    talker.args([name, pattern]).ok().map(drop)
}

/// Waits until there are `count` talkers, and each of them gets new answers. Returns them in the
/// order of their hosts.
pub fn are_answered(stage: &Stage, network: &str, count: usize) -> Result<Vec<Talker>> {
    let mut first = BTreeMap::new();
    let answered = wait::until("answers", SOON, || {
        let tasks = stage.cluster.running(&format!("{network}-talker"))?;
        ensure!(tasks.len() == count, "{} talkers run", tasks.len());
        let (mut talkers, mut unanswered) = (BTreeMap::new(), Vec::new());
        for task in tasks {
            let host = stage.cluster.host_of(&task)?;
            let place = Place::container(host, &task.container)?;
            let now = icmp_count(&place, "InEchoReps")?;
            if now < *first.entry(task.id.clone()).or_insert(now) + ANSWERS {
                unanswered.push(host.name());
            }
            talkers.insert(host.number(), (task, place));
        }
        ensure!(unanswered.is_empty(), "no answers on {unanswered:?}");
        Ok(Vec::from_iter(talkers.into_values()))
    });
    let claim = format!("tasks on {count} hosts get answers in the network {network}");
    stage.holds(&claim, answered)
}

/// One of the kernel's ICMP counters, such as `InEchos`, in the network namespace of a container.
pub fn icmp_count(place: &Place, name: &str) -> Result<u64> {
    Ok(Counters::read(place)?.get("Icmp", name)?.try_into()?)
}
