//! Tests of the lab itself, on which the other scenarios rely.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Kind, Options, host, power};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::harness::{in_lab, in_lab_with};

fn engines(nodes: u8) -> Options {
    Options {
        engines_only: true,
        ..Options::daemons(nodes)
    }
}

#[test]
fn lab_hosts_are_separate_machines_that_can_fail() -> Result<()> {
    in_lab(engines(2), |stage| {
        lab_hosts_have_their_own_processes_and_their_own_run_and_etc_folders(stage)?;
        pull_in_the_lab_fails_because_dns_look_ups_are_refused(stage)?;
        lab_engine_and_its_container_can_be_started_again_after_a_kill(stage)?;
        lab_host_is_unreachable_while_its_link_is_down(stage)
    })
}

fn lab_engine_and_its_container_can_be_started_again_after_a_kill(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let run = ["run", "-d", "--name", "redis", "-p", "6379:6379", "redis:7"];
    ensure!(stage.engine(n1, &run)?.success());
    let ping = || {
        wait::until("redis to answer", Duration::from_secs(20), || {
            let words = format!("redis-cli -h {} ping", n1.address());
            let answer = stage.on(CLIENT, &words)?;
            ensure!(answer.stdout.trim() == "PONG", answer.shown());
            Ok(())
        })
    };
    ping()?;
    n1.kill(Daemon::Engine)?;
    ensure!(
        !stage.engine(n1, &["ps"])?.success(),
        "a dead engine answers"
    );
    lab::start(n1, Daemon::Engine)?;
    ensure!(stage.engine(n1, &["start", "redis"])?.success());
    ping()
}

fn lab_host_is_unreachable_while_its_link_is_down(stage: &Stage) -> Result<()> {
    let n2 = stage.host(2)?;
    let ping = format!("ping -c 1 -W 1 {}", n2.address());
    ensure!(stage.on("n1", &ping)?.success(), "n1 should reach n2");
    host::set_link(n2, false)?;
    ensure!(!stage.on("n1", &ping)?.success(), "n1 should not reach n2");
    host::set_link(n2, true)?;
    wait::until("n1 to reach n2", Duration::from_secs(10), || {
        ensure!(stage.on("n1", &ping)?.success(), "no answer");
        Ok(())
    })
}

#[test]
fn lab_fails_if_orchd_has_died_or_its_log_is_missing() -> Result<()> {
    for kind in [Kind::Thin, Kind::Full] {
        let options = Options {
            kind,
            ..Options::daemons(2)
        };
        let ended = in_lab(options, |stage| {
            let n1 = stage.host(1)?;
            for signal in ["KILL", "TERM", "ABRT"] {
                n1.end(Daemon::Orchd, signal)?;
                lab::start(n1, Daemon::Orchd)?;
            }
            wait::until("the abort to be logged", SOON, || {
                contains(&fs::read_to_string(n1.log(Daemon::Orchd))?, &["ABRT"])
            })?;
            Ok(fs::remove_file(stage.host(2)?.log(Daemon::Orchd))?)
        });
        let failure = format!("{:#}", ended.err().context("the lab has passed")?);
        contains(&failure, &["status=6/ABRT", "n2: its log is missing"])?;
        ensure!(failure.matches("orchd on n").count() == 2, "{failure}");
    }
    Ok(())
}

#[test]
fn lab_host_reboots_while_one_of_its_commands_is_stopped() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..engines(1)
    };
    in_lab_with(options, &[Fault::LostAddress], |stage| {
        let n1 = stage.host(1)?;
        // A shutdown stops every process for a moment. This command makes that moment last.
        let script = "echo started; kill -STOP $$";
        let mut command = n1.cmd("sh")?.args(["-c", script]).background()?;
        ensure!(command.line()?.as_deref() == Some("started"));
        power::reboot(n1)
    })
}

#[test]
fn lab_network_carries_packets_of_its_mtu_over_ipv4_and_ipv6() -> Result<()> {
    let options = Options {
        mtu: 9000,
        ..engines(2)
    };
    in_lab(options, |stage| {
        let n2 = stage.host(2)?;
        let headers = [(n2.address(), 20 + 8), (n2.address6(), 40 + 8)];
        for (address, headers) in headers {
            for place in ["n1", CLIENT] {
                let full = 9000 - headers;
                let ping = |size| format!("ping -c 1 -W 1 -M do -s {size} {address}");
                ensure!(stage.on(place, &ping(full))?.success(), "full size");
                ensure!(!stage.on(place, &ping(full + 1))?.success(), "too big");
            }
        }
        Ok(())
    })
}

fn lab_hosts_have_their_own_processes_and_their_own_run_and_etc_folders(
    stage: &Stage,
) -> Result<()> {
    let (n1, n2) = (stage.host(1)?, stage.host(2)?);
    ensure!(n1.cmd("hostname")?.ok()?.trim() == "n1");
    for host in [n1, n2] {
        let list = host.cmd("ps")?.words("-e -o comm=").ok()?;
        let engines = list.lines().filter(|name| *name == "dockerd").count();
        ensure!(engines == 1, "{} sees {engines} engines", host.name());
    }
    n1.cmd("touch")?.words("/run/mark /etc/mark").ok()?;
    for file in ["/run/mark", "/etc/mark"] {
        ensure!(n1.path(file)?.exists(), "n1 has no {file}");
        ensure!(!n2.path(file)?.exists(), "n2 has n1's {file}");
        ensure!(
            !std::path::Path::new(file).exists(),
            "the machine has n1's {file}"
        );
    }
    Ok(())
}

fn pull_in_the_lab_fails_because_dns_look_ups_are_refused(stage: &Stage) -> Result<()> {
    let pull = stage.engine(stage.host(1)?, &["pull", "nosuch:1"])?;
    let is_refused = !pull.success() && pull.stderr.contains("refused");
    ensure!(is_refused, pull.shown());
    Ok(())
}
