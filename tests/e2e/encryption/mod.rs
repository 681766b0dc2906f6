//! Encrypted networks as users see them, with a capture on the switch between the hosts.
//!
//! Thin hosts cannot reboot, so the module `real_hosts` tests a reboot.

mod by_default;
pub mod capture;
pub mod device;
mod switching;
pub mod talkers;
pub mod upheavals;

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, host};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::{Cmd, Output};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use capture::{Capture, SECRET};
use talkers::Talker;

/// The encrypted network of the talkers.
pub const NETWORK: &str = "private";
const STACK: &str = r#"
services:
  db:
    image: redis:7
    networks: [back]
    ports: ["8088:6379"]
    deploy:
      placement:
        constraints: [node.hostname==n2]
networks:
  back:
    attachable: true
    driver_opts:
      encrypted: "true"
"#;

/// This scenario runs without the watch, because hosts rightly drop packets while a WireGuard key
/// or device is missing.
#[test]
fn encrypted_network_leaks_no_plain_text_during_crashes_key_changes_a_join_and_node_rm()
-> Result<()> {
    let faults = &[Fault::EncryptionChange, Fault::MembershipChange];
    in_lab_with(Options::daemons(3), faults, |stage| {
        let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        lab::form_cluster(&[n1, n2], 1)?;
        let capture = Capture::begin()?;
        create_networks(stage, n1)?;
        talkers::create(stage, NETWORK)?;
        let talkers = talkers::are_answered(stage, NETWORK, 2)?;
        reach_a_vip(stage, &talkers[1])?;
        reach_a_stack(stage, n1)?;
        capture.expect_encrypted(stage, "for tasks, VIPs, containers and published ports")?;

        upheavals::join(stage, n3)?;
        capture.expect_encrypted(stage, "while a host joins")?;
        upheavals::kill_orchd(stage, n2)?;
        capture.expect_encrypted(stage, "while orchd is killed and started")?;
        upheavals::kill_wireguard(stage, n3)?;
        capture.expect_encrypted(stage, "while orchd-wireguard is killed and started")?;
        upheavals::lose_second_addresses(stage)?;
        capture.expect_encrypted(stage, "while a peer is reset")?;
        upheavals::set_clock_back(stage, n2)?;
        upheavals::change_keys(stage)?;
        capture.expect_encrypted(stage, "while the keys change")?;
        upheavals::remove_last_node(stage)?;
        capture.expect_encrypted(stage, "while a node is removed")?;

        talkers::create(stage, "open")?;
        talkers::are_answered(stage, "open", 2)?;
        expect_readable(stage, &capture, "open")
    })
}

/// Creates [`NETWORK`], and the plain network `open`.
fn create_networks(stage: &Stage, host: Host) -> Result<()> {
    let listed = stage.orchctl(host, "network ls")?;
    ensure!(!listed.contains("ENCRYPTED"), "the column is there already");
    let create = "network create -d overlay --attachable --opt";
    docker(host, &format!("{create} encrypted {NETWORK}")).ok()?;
    let inspect = docker(host, "network inspect --format");
    let inspect = inspect.args(["{{json .Options}}", NETWORK]);
    let claim = "inspect shows the option as Docker does";
    prints(stage, inspect, claim, &[r#""encrypted":"""#])?;

    let plain = lab::orchctl(host).words(&format!("{create} encrypted=false open"));
    let warning = "network open is not encrypted, because of encrypted=false";
    prints(stage, plain, "encrypted=false gives a warning", &[warning])?;
    let listed = stage.orchctl(host, "network ls")?;
    stage.says("the list has a new column", &listed, &["ENCRYPTED"])?;
    expect_listed(stage, NETWORK, true)?;
    expect_listed(stage, "open", false)
}

/// Sends [`SECRET`] from a task on n2 to the virtual address of the listener on n1.
fn reach_a_vip(stage: &Stage, (task, _): &Talker) -> Result<()> {
    let vip = stage.cluster.vip(&format!("{NETWORK}-listener"), NETWORK)?;
    let claim = "a task reaches a VIP whose task is on another host";
    let echoed = stage.inside_until(task, &echo(&vip, 6379), claim, is_echoed);
    echoed.map(drop)
}

/// Deploys a stack with a task on n2. Sends that task [`SECRET`] through `host`: from a container
/// of `docker run`, and from a client at the published port.
fn reach_a_stack(stage: &Stage, host: Host) -> Result<()> {
    let file = host.state().join("shop.yml");
    fs::write(&file, STACK)?;
    let deploy = lab::orchctl(host).words("stack deploy --detach=false -c");
    deploy.arg(&file).arg("shop").ok()?;
    expect_listed(stage, "shop_back", true)?;

    let ask = echo(&host.address(), 8088);
    let ask = || Ok(host::cmd_on(CLIENT, "sh")?.args(["-c", &ask]));
    let claim = "a client reaches a task through the published port of another host";
    stage.until(CLIENT, claim, ask, is_echoed)?;
    let run = format!("run --rm --network shop_back redis:7 {}", echo("db", 6379));
    let claim = "a container reaches a task on another host";
    prints(stage, docker(host, &run), claim, &[SECRET])
}

/// A command that sends [`SECRET`] to a Redis, which sends it back.
fn echo(server: &str, port: u16) -> String {
    format!("timeout 10 redis-cli -h {server} -p {port} echo {SECRET}")
}

fn is_echoed(output: &Output) -> Result<()> {
    ensure!(output.stdout.trim() == SECRET, "{}", output.shown());
    Ok(())
}

/// The `docker` CLI with these arguments, connected to a host's orchd.
fn docker(host: Host, words: &str) -> Cmd {
    lab::docker(host, Daemon::Orchd).words(words)
}

/// Runs a command once. It must succeed, and its output or its warnings must have all of `wanted`.
fn prints(stage: &Stage, command: Cmd, claim: &str, wanted: &[&str]) -> Result<()> {
    let checked = command.output().and_then(|output| {
        ensure!(output.success(), "{}", output.shown());
        contains(&output.shown(), wanted).with_context(|| output.shown())
    });
    stage.holds(claim, checked)
}

/// Checks that `orchctl network ls` shows a network as encrypted exactly if `is_encrypted`.
fn expect_listed(stage: &Stage, network: &str, is_encrypted: bool) -> Result<()> {
    let listed = stage.orchctl(stage.host(1)?, "network ls")?;
    let is_its_row = |row: &&str| row.split_whitespace().nth(1) == Some(network);
    let row = listed.lines().find(is_its_row);
    let row = row.with_context(|| format!("{network} is not listed"))?;
    ensure!(row.trim_end().ends_with(" true") == is_encrypted, "{row}");
    Ok(())
}

/// Checks that the capture has found [`SECRET`] in a plain network, which proves that it would find
/// a leak.
fn expect_readable(stage: &Stage, capture: &Capture, network: &str) -> Result<()> {
    let checked = capture.take().and_then(|frames| {
        ensure!(frames.readable > 0, "{frames:?}");
        Ok(())
    });
    let claim = format!("the plain network {network} is readable on the switch");
    stage.holds(&claim, checked)
}
