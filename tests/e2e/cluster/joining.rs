//! Hosts that cannot join or leave a swarm, for example because their token is invalid.

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::Stage;
use xtask_base::cmd::Cmd;

use crate::support::faults::Fault;
use crate::support::group::await_managers;
use crate::support::harness::{in_lab_with, on_hosts, refused};

fn worker_token(stage: &Stage, manager: Host) -> Result<String> {
    Ok(stage
        .orchctl(manager, "swarm join-token -q worker")?
        .trim()
        .to_owned())
}

fn join(token: &str, manager: Host) -> String {
    format!("swarm join --token {token} {}:2377", manager.address())
}

fn in_no_swarm(host: Host) -> Result<()> {
    let info = host.api(Daemon::Orchd).want("/info")?;
    let state = &info["Swarm"]["LocalNodeState"];
    ensure!(state == "inactive", "{} is {state}", host.name());
    Ok(())
}

#[test]
fn invalid_tokens_a_second_join_and_the_last_managers_leave_are_refused() -> Result<()> {
    on_hosts(3, |stage| {
        let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        for host in [n1, n3] {
            let words = format!("swarm init --advertise-addr {}", host.address());
            stage.orchctl(host, &words)?;
        }
        let token = worker_token(stage, n1)?;

        let truncated = &token[..token.len() - 10];
        refused(stage, n2, &join(truncated, n1), &["token"])?;

        let (rest, _secret) = token.rsplit_once('-').context("a token has parts")?;
        let wrong = format!("{rest}-{}", "0".repeat(25));
        refused(stage, n2, &join(&wrong, n1), &["token"])?;

        let foreign = worker_token(stage, n3)?;
        refused(stage, n2, &join(&foreign, n1), &["CA"])?;

        in_no_swarm(n2)?;
        let message = stage.refused(n2, "service ls")?;
        ensure!(message.contains("not a swarm manager"), message);

        stage.orchctl(n2, &join(&token, n1))?;
        stage.orchctl_until(n1, "node ls", "both nodes are ready", |list| {
            ensure!(list.matches("Ready").count() == 2, "{list}");
            Ok(())
        })?;
        refused(stage, n2, &join(&token, n1), &["already part of a swarm"])?;
        let init = format!("swarm init --advertise-addr {}", n1.address());
        refused(stage, n1, &init, &["already part of a swarm"])?;

        // n3 is the last manager of its swarm.
        refused(stage, n3, "swarm leave", &["--force"])?;
        stage.orchctl(n3, "node ls")?;
        stage.orchctl(n3, "swarm leave --force")?;
        in_no_swarm(n3)
    })
}

/// Replaces a host's state folder by a copy of another host's, as a cloned disk image would.
fn copy_state(from: Host, to: Host) -> Result<()> {
    let [original, copy] = [from, to].map(|host| host.state().join("orchd"));
    to.kill(Daemon::Orchd)?;
    fs::remove_dir_all(&copy)?;
    Cmd::new("cp").arg("-a").arg(original).arg(copy).ok()?;
    lab::start(to, Daemon::Orchd)
}

/// The beginning of the message that a host with a copied state folder shows.
const COPY: &str = "two hosts have the identity";

#[test]
fn host_with_a_copied_state_folder_reports_that_and_the_original_keeps_working() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::LostAddress], |stage| {
        lab::expect_error(COPY)?;
        lab::expect_error("is not an address of this host")?;
        let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        // Shortens the heartbeat period. When a host starts with a copy of another host's state,
        // the managers then soon notice that the other host still runs.
        stage.orchctl(n1, "swarm update --dispatcher-heartbeat 1s")?;
        let token = worker_token(stage, n1)?;
        // Gives n3 the state of n2 as a worker, then of n2 as a manager, and then of the leader n1.
        for (original, role) in [(n2, "worker"), (n2, "manager"), (n1, "manager")] {
            if original == n2 && role == "manager" {
                stage.orchctl(n1, "node promote n2")?;
                await_managers(stage, n1, &[n1, n2])?;
            }
            copy_state(original, n3)?;
            // The copied state has the address of the original. An attempt to set n3's own address
            // must be refused, with the message that two hosts have the same identity.
            let words = format!("swarm set-address --advertise-addr {}", n3.address());
            let refused = stage.refused(n3, &words)?;
            ensure!(refused.contains(COPY), refused);
            let doctor = stage.refused(n3, "doctor")?;
            ensure!(doctor.contains(COPY), doctor);
            let id = original.api(Daemon::Orchd).want("/info")?["Swarm"]["NodeID"].clone();
            let id = id.as_str().context("the original is a node")?;
            let node = n1.api(Daemon::Orchd).want(&format!("/nodes/{id}"))?;
            let address = &node["Status"]["Addr"];
            ensure!(*address == original.address(), "{node}");
            stage.orchctl(n3, "swarm leave --force")?;
            let node = n1.api(Daemon::Orchd).want(&format!("/nodes/{id}"))?;
            ensure!(node["Status"]["State"] == "ready", "{node}");
        }
        stage.orchctl(n3, &join(&token, n1)).map(drop)
    })
}
