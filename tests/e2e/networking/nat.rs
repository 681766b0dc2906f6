//! Two nodes behind one-to-one NAT with the same private address, and one with a public address.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Nat, Options, host};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::encryption::{device, upheavals};
use crate::guide::reader::Reader;
use crate::guide::{self, PROVIDERS};
use crate::support::faults::Fault;
use crate::support::group::await_managers;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

const CREATE: &str = "orchctl service create -q --init --update-monitor 1ms --restart-delay 100ms";
/// A task on each node, which serves its own files.
const SERVERS: &str = "--mode global --hostname '{{.Node.Hostname}}' busybox:1.35 httpd -fv -h /";
/// The services with these tasks, and their published ports.
const SERVICES: [(&str, u16); 2] = [("plain", 8080), ("secret", 8081)];

#[test]
fn nodes_behind_nat_reach_each_other_and_themselves() -> Result<()> {
    let options = Options::daemons(3)
        .public()
        .behind_nat(1, Nat::NoHairpin)
        .behind_nat(2, Nat::Hairpin);
    in_lab_with(
        options,
        &[Fault::LostAddress, Fault::EncryptionChange],
        |stage| {
            let (hosts, manager) = (stage.cluster.hosts(), stage.host(1)?);
            guide::play(stage, &Reader::new(hosts)?, PROVIDERS)?;
            let operator = &Operator { stage, manager };
            operator.run(&format!(
                "orchctl network create -d overlay --opt encrypted=false plain
             orchctl network create -d overlay secret
             {CREATE} --name plain --network plain -p 8080:80 -l orch.endpoint.dsr=true {SERVERS}
             {CREATE} --name secret --network secret -p 8081:80 {SERVERS}"
            ))?;
            all_paths_work(stage)?;
            operator.says("orchctl service logs --tail 1 plain", &["@n1", "@n2"])?;
            operator.says(
                "orchctl net trace 203.0.113.200 n2:8080",
                &["becomes 172.31.0.3", "direct server return is off"],
            )?;
            move_volume(operator)?;
            rotate_keys(operator)?;

            operator.run("orchctl node promote n2 n3")?;
            await_managers(stage, manager, hosts)?;
            restart_from_disk(manager)?;
            await_managers(stage, manager, hosts)?;
            all_paths_work(stage)
        },
    )
}

/// A script that downloads a large file from each of three tasks in turn, and prints their nodes.
fn downloads(program: &str, server: &str) -> String {
    format!(
        "set -e
         for i in 1 2 3; do {program} http://{server}/bin/sh >/dev/null; done
         for i in 1 2 3; do {program} http://{server}/etc/hostname; done"
    )
}

/// Every task answers at each node's virtual IPs and public address, for every kind of client.
fn all_paths_work(stage: &Stage) -> Result<()> {
    const NODES: [&str; 3] = ["n1", "n2", "n3"];
    for &node in stage.cluster.hosts() {
        await_tunnels(stage, node)?;
    }
    for (service, port) in SERVICES {
        for task in stage.running(service, 3)? {
            let node = stage.cluster.host_of(&task)?;
            let published = format!("{}:{port}", node.address());
            // The first waits until this node knows all tasks.
            for server in [service, &published] {
                let script = downloads("timeout 5 wget -qO-", server);
                let ask = || contains(&stage.script(&task, &script)?.stdout, &NODES);
                let claim = format!("a task on {} reaches all at {server}", node.name());
                stage.holds(&claim, wait::until("all tasks", SOON, ask))?;
            }
            for place in [CLIENT, &node.name()] {
                let script = downloads("curl -fsS -m 10 --noproxy '*'", &published);
                let answers = host::cmd_on(place, "sh")?.args(["-c", &script]).ok()?;
                stage.says(
                    &format!("{place} reaches all at {published}"),
                    &answers,
                    &NODES,
                )?;
            }
        }
    }
    Ok(())
}

/// Waits until `doctor` passes the plain and the encrypted tunnels to both other nodes.
fn await_tunnels(stage: &Stage, node: Host) -> Result<()> {
    stage.orchctl_until(node, "doctor", "its four tunnels work", |report| {
        ensure!(report.matches("bytes come back").count() == 4, "{report}");
        Ok(())
    })?;
    Ok(())
}

/// The only manager relays the data, and is its source once and its target once.
fn move_volume(operator: &Operator<'_>) -> Result<()> {
    operator.run(&format!(
        "{CREATE} --name db -l orch.volumes=move --constraint node.hostname!=n3 \
         --mount src=data,dst=/data busybox:1.35 sleep 1d
         orchctl exec db.1 sh -c 'echo kept >/data/row'"
    ))?;
    for _ in 0..2 {
        let before = operator.owner("data")?;
        operator.run("orchctl volume move data")?;
        ensure!(
            operator.owner("data")? != before,
            "the volume has not moved"
        );
    }
    operator.will_say("orchctl exec db.1 cat /data/row", &["kept"])?;
    operator.run("orchctl service rm db").map(drop)
}

fn rotate_keys(operator: &Operator<'_>) -> Result<()> {
    let hosts = operator.stage.cluster.hosts().iter();
    let before = hosts.map(|node| Ok((*node, device::key(*node)?)));
    let before = before.collect::<Result<Vec<_>>>()?;
    operator.run("orchctl swarm ca --rotate --quiet")?;
    let rotated = upheavals::await_other_keys(&before);
    operator.stage.holds("every node has another key", rotated)
}

/// Imitates a reboot, which thin hosts lack: containers, programs, maps and devices are gone.
fn restart_from_disk(node: Host) -> Result<()> {
    node.end(Daemon::Orchd, "TERM")?;
    node.end(Daemon::Engine, "TERM")?;
    let wipe = format!(
        "rm -r {}/v*; ip link del orch0; ip link del orch-vx",
        node.bpf_dir()
    );
    node.cmd("sh")?.args(["-ec", &wipe]).ok()?;
    // Thin hosts have no stand-in, so an engine that starts first waits for the plugin, 15 s for
    // each network and endpoint.
    lab::start(node, Daemon::Orchd)?;
    lab::start(node, Daemon::Engine)
}
