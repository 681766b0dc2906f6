//! Monitoring with Prometheus: the metrics, the read-only token, the log in JSON, and the alert
//! rules and the dashboard of the package.

mod access;
mod packaged;
mod prometheus;
mod read_token;
mod values;

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage, contains};
use serde_json::Value;
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use crate::support::harness::in_swarm;
use access::{API_PORT, Access, METRICS_PORT};
use prometheus::Prometheus;

/// All checks of monitoring share this scenario to save time: the checks that need no Prometheus
/// run while Prometheus is still finding the hosts.
#[test]
fn prometheus_monitors_a_cluster_with_the_packaged_files_a_metrics_and_a_read_token() -> Result<()>
{
    in_swarm(2, |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let access = Access::create(manager, worker)?;
        let api = [
            format!("--host=tcp://0.0.0.0:{API_PORT}"),
            access.read_token_option(),
        ];
        let manager_log = restart(manager, &access, &api)?;
        let worker_log = restart(worker, &access, &[])?;
        let prometheus = Prometheus::start(&access, manager)?;

        unprotected_metrics_are_refused(stage, &access, worker)?;
        values::follow_the_cluster(stage, &access)?;
        for host in [manager, worker] {
            access::metrics_need_their_token(stage, &access, host)?;
            values::have_both_formats(stage, &access, host)?;
        }
        read_token::shows_nothing_private(stage, &access)?;
        read_token::allows_nothing_else(stage, &access)?;
        prometheus.works_with_the_packaged_files(stage)?;
        for (host, start) in [(manager, manager_log), (worker, worker_log)] {
            let claim = format!("the log of {} is JSON without errors", host.name());
            stage.holds(&claim, log_is_json(host, start))?;
        }
        engine_gets_its_port(stage, worker)
    })
}

/// Gives the engine the port on which orchd serves its metrics, and restarts the engine.
fn engine_gets_its_port(stage: &Stage, host: Host) -> Result<()> {
    const REASON: &str = "daemon.json assigns this address to Docker Engine";
    lab::expect_error(REASON)?;
    host.kill(Daemon::Engine)?;
    fs::create_dir_all(host.path("/etc/docker")?)?;
    let settings =
        format!(r#"{{"metrics-addr": "127.0.0.1:{METRICS_PORT}", "experimental": true}}"#);
    fs::write(host.path("/etc/docker/daemon.json")?, settings)?;
    wait::until("orchd to release the port", SOON, || {
        let log = fs::read_to_string(host.log(Daemon::Orchd))?;
        contains(&log, &[REASON])
    })?;
    stage.holds("the engine starts", lab::start(host, Daemon::Engine))
}

/// Restarts orchd with metrics, a log in JSON and further options. Returns the place in the log
/// file at which the new daemon's lines begin.
fn restart(host: Host, access: &Access, further: &[String]) -> Result<usize> {
    host.end(Daemon::Orchd, "TERM")?;
    let start = fs::read(host.log(Daemon::Orchd))?.len();
    let mut options = vec![
        format!("--metrics-addr=0.0.0.0:{METRICS_PORT}"),
        "--log-format=json".to_owned(),
        access.metrics_token_option(),
    ];
    options.extend(access.tls_options());
    options.extend_from_slice(further);
    lab::start_with(host, &options)?;
    Ok(start)
}

/// Checks that orchd's log is JSON from the byte `start` on.
fn log_is_json(host: Host, start: usize) -> Result<()> {
    let log = fs::read_to_string(host.log(Daemon::Orchd))?;
    let log = log.get(start..).context("the log has become shorter")?;
    ensure!(log.contains("orchd starts"), "the start is not logged");
    for line in log.lines() {
        let entry: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
        let level = entry["level"].as_str();
        let is_harmless = level.is_some_and(|level| !level.eq_ignore_ascii_case("error"));
        ensure!(is_harmless, "{line}");
    }
    Ok(())
}

/// Checks that orchd refuses to start with metrics on all addresses if its options lack TLS, the
/// token, or both. Each attempt is a second orchd on `host`, with folders of its own.
fn unprotected_metrics_are_refused(stage: &Stage, access: &Access, host: Host) -> Result<()> {
    let (tls, token) = (access.tls_options(), [access.metrics_token_option()]);
    let cases: [(&[String], &[&str]); 3] = [
        (&[], &["--tlscert", "--tlskey", "--metrics-token-file"]),
        (&token, &["--tlscert", "--tlskey"]),
        (&tls, &["--metrics-token-file"]),
    ];
    let folders = ["state-dir", "run-dir", "plugin-dir", "bpf-dir"];
    let folders = folders.map(|name| format!("--{name}={}", access.file(name)));
    let engine = format!("--engine=unix://{}", host.socket(Daemon::Engine).display());
    for (given, missing) in cases {
        let orchd = host.cmd(workspace::binary("orchd"))?.limit(secs(10));
        let orchd = orchd.args(&folders).arg(&engine).args(given);
        let metrics = format!("--metrics-addr=0.0.0.0:{METRICS_PORT}");
        let output = orchd.arg(metrics).output()?;
        ensure!(!output.success(), "{}", output.shown());
        let claim = format!("orchd does not start without {}", missing.join(", "));
        stage.says(&claim, &output.shown(), missing)?;
    }
    Ok(())
}
