//! Replaces the swarm's certificate authority and its join tokens. Nodes must stay in the swarm,
//! also after the certificates of all nodes have expired. New hosts need the new tokens.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::cmd::{Cmd, Output};
use xtask_base::wait;

use crate::cluster::clients;
use crate::cluster::survival::{clock, set_clock};
use crate::support::faults::Fault;
use crate::support::group::{await_managers, leader, nodes};
use crate::support::harness::{in_lab, in_watched_lab, on_hosts};

fn managers_and_a_worker() -> Options {
    Options {
        managers: 3,
        ..Options::swarm(4)
    }
}

/// Waits until the host `asked` shows a rotation in progress, in which exactly `count` nodes have a
/// certificate from the new authority.
pub fn await_renewed(asked: Host, count: usize) -> Result<()> {
    wait::until("the certificates", SOON, || {
        let swarm = asked.api(Daemon::Orchd).want("/swarm")?;
        ensure!(swarm["RootRotationInProgress"] == true, "{swarm}");
        let wanted = &swarm["TLSInfo"]["CertIssuerPublicKey"];
        let nodes = nodes(asked)?;
        let issuer = |node: &&serde_json::Value| {
            node["Description"]["TLSInfo"]["CertIssuerPublicKey"] == *wanted
        };
        let renewed = nodes.iter().filter(issuer).count();
        ensure!(renewed == count, "{renewed} of {count}");
        Ok(())
    })
}

/// Checks in the hosts' logs that no node distrusted another one's certificate, and that no call
/// between nodes was refused.
fn no_node_was_refused(hosts: &[Host]) -> Result<()> {
    for host in hosts {
        let log = fs::read_to_string(host.log(Daemon::Orchd))?;
        let bad = ["call refused", "handshake refused", "cannot be trusted"];
        let found = log
            .lines()
            .find(|line| bad.iter().any(|bad| line.contains(bad)));
        ensure!(found.is_none(), "{}: {found:?}", host.name());
    }
    Ok(())
}

/// Runs `swarm ca --rotate` while clients write, and returns its output. n4 must already be off.
/// During the rotation, kills and restarts the leader `killed`, and then starts n4, so that the
/// rotation can end.
fn rotate_through_trouble(stage: &Stage, killed: Host, others: &[Host]) -> Result<Output> {
    let (worker, asked) = (stage.host(4)?, others[0]);
    let mut rotated = None;
    clients::during(stage, others, |clients| {
        thread::scope(|scope| {
            let rotate = lab::orchctl(asked).words("swarm ca --rotate");
            let rotating = scope.spawn(|| rotate.limit(Duration::from_secs(300)).output());
            let troubled = await_renewed(asked, 3)
                .and_then(|()| killed.kill(Daemon::Orchd))
                .and_then(|()| clients.more(others, 3))
                .and_then(|()| lab::start(killed, Daemon::Orchd))
                .and_then(|()| await_renewed(asked, 3))
                .and_then(|()| lab::start(worker, Daemon::Orchd));
            rotated = Some(
                rotating
                    .join()
                    .map_err(|_| anyhow!("the thread of the rotation panicked"))??,
            );
            troubled
        })
    })?;
    rotated.context("the rotation ended")
}

#[test]
fn ca_rotation_survives_a_killed_leader_and_completes_when_an_absent_node_returns() -> Result<()> {
    in_lab(managers_and_a_worker(), |stage| {
        let managers = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        await_managers(stage, managers[0], &managers)?;
        let web = "service create --detach --name web --replicas 3 --constraint node.role==manager \
                   busybox:1.35 sleep 1000000";
        stage.orchctl(managers[0], web)?;
        let before = stage.running("web", 3)?;
        // With short heartbeats, a lost node is noticed soon.
        stage.orchctl(managers[0], "swarm update --dispatcher-heartbeat 1s")?;
        stage.host(4)?.kill(Daemon::Orchd)?;
        stage.orchctl_until(managers[0], "node ls", "n4 is down", |output| {
            ensure!(output.contains("Down"), "{output}");
            Ok(())
        })?;
        // Restores the default period: on a busy machine, live hosts would miss short heartbeats.
        stage.orchctl(managers[0], "swarm update --dispatcher-heartbeat 5s")?;
        let killed = leader(stage, managers[0])?;
        let others: Vec<Host> = managers.into_iter().filter(|h| *h != killed).collect();
        let rotated = rotate_through_trouble(stage, killed, &others)?;
        let wanted = [
            "waiting for n4",
            "rotated TLS certificates: 4/4 nodes",
            "rotated CA certificates: 4/4 nodes",
            "BEGIN CERTIFICATE",
        ];
        stage.says(
            "the rotation prints its progress",
            &rotated.shown(),
            &wanted,
        )?;
        ensure!(rotated.success(), "{}", rotated.shown());
        for host in managers {
            await_managers(stage, host, &managers)?;
        }
        stage.holds(
            "no node was refused",
            no_node_was_refused(stage.cluster.hosts()),
        )?;
        let after = stage.running("web", 3)?;
        let kept = after.iter().all(|t| before.iter().any(|b| b.id == t.id));
        ensure!(kept, "tasks were moved: {after:?}");
        Ok(())
    })
}

/// Runs `docker swarm ca --rotate` with a certificate authority that was made with openssl, as a
/// user may do. Returns the certificate of this authority.
fn rotate_to_own(manager: Host, dir: &Path) -> Result<String> {
    let (key, certificate) = (dir.join("ca.key"), dir.join("ca.crt"));
    let words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 400 \
                 -subj /O=Example/CN=own -keyout";
    let made = Cmd::new("openssl").words(words).arg(&key);
    made.arg("-out").arg(&certificate).ok()?;
    let rotate = lab::docker(manager, Daemon::Orchd).words("swarm ca --rotate --ca-cert");
    let rotate = rotate.arg(&certificate).arg("--ca-key").arg(&key);
    let shown = rotate.limit(SOON).ok()?;
    let own = fs::read_to_string(certificate)?;
    ensure!(shown.contains(own.trim()), "{shown}");
    Ok(own)
}

#[test]
fn docker_cli_rotates_the_ca_and_old_tokens_become_invalid() -> Result<()> {
    in_watched_lab(managers_and_a_worker(), |stage, watch| {
        let managers = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let worker = stage.host(4)?;
        await_managers(stage, managers[0], &managers)?;
        let docker = |host, words: &str| lab::docker(host, Daemon::Orchd).words(words).limit(SOON);
        let token = |host| docker(host, "swarm join-token -q worker").ok();
        let first = token(managers[0])?;
        docker(managers[1], "swarm ca --rotate").ok()?;
        let dir = tempfile::tempdir()?;
        let own = rotate_to_own(managers[2], dir.path())?;
        let shown = docker(managers[0], "swarm ca").ok()?;
        ensure!(shown.trim() == own.trim(), "{shown}");
        let trusted = docker(managers[0], "node ls --format {{.TLSStatus}}").ok()?;
        ensure!(trusted.split_whitespace().eq(["Ready"; 4]), "{trusted}");
        no_node_was_refused(stage.cluster.hosts())?;
        watch.allow(Fault::MembershipChange)?;

        let second = token(managers[0])?;
        stage.orchctl(worker, "swarm leave")?;
        stage.orchctl(managers[1], "swarm join-token --rotate worker")?;
        let join = |token: &str, manager: Host| {
            format!(
                "swarm join --token {} {}:2377",
                token.trim(),
                manager.address()
            )
        };
        for manager in managers {
            let refused = stage.refused(worker, &join(&first, manager))?;
            stage.says(
                "a token with the old authority's fingerprint is refused",
                &refused,
                &["fingerprint"],
            )?;
            let refused = stage.refused(worker, &join(&second, manager))?;
            stage.says(
                "a rotated token is refused",
                &refused,
                &["valid join token"],
            )?;
        }
        stage
            .orchctl(worker, &join(&token(managers[2])?, managers[0]))
            .map(drop)
    })
}

#[test]
fn swarm_continues_after_the_certificates_of_all_nodes_have_expired() -> Result<()> {
    on_hosts(2, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        let address = n1.address();
        let init = format!("swarm init --cert-expiry 1h --advertise-addr {address}");
        stage.orchctl(n1, &init)?;
        let token = stage.orchctl(n1, "swarm join-token -q worker")?;
        stage.orchctl(
            n2,
            &format!("swarm join --token {} {address}", token.trim()),
        )?;
        for host in [n1, n2] {
            host.kill(Daemon::Orchd)?;
            set_clock(host, "+10800")?;
        }
        lab::start_by_clock(n2, &clock(n2))?;
        lab::start_by_clock(n1, &clock(n1))?;
        stage.orchctl_until(n1, "node ls", "both nodes are back", |output| {
            ensure!(output.matches("Ready").count() == 2, "{output}");
            Ok(())
        })?;
        let backup = n1.state().join("backup");
        stage.orchctl(n1, &format!("swarm backup --quiet {}", backup.display()))?;
        stage
            .orchctl(n1, "swarm init --force-new-cluster")
            .map(drop)
    })
}
