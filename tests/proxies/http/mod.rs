//! HTTPS by host name: `orchctl http`, with the real Traefik and with Pebble as the CA.

mod balancers;
mod certificates;
mod changes;
mod client;
mod deployments;
mod laptop;
mod loading;
mod middlewares;
mod production;
mod reboot;
mod retries;
mod routes;
mod safety;
mod tutorials;

use std::time::Duration;

use anyhow::{Context, Result};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, Host, Lab, Options, https, proxies};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{SOON, Stage, contains, ensure};
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};

const PROXY: &str = "orch-http";
const OK: &str = "HTTP/2 200";
const NOT_FOUND: &str = "HTTP/2 404";
/// The lifetime of certificates that are not renewed during a scenario.
const MONTH: Duration = secs(30 * 86_400);

/// Runs a scenario on hosts that have the application's image.
fn in_lab(options: Options, play: impl FnOnce(&Stage) -> Result<()>) -> Result<()> {
    let lab = Lab::up(options)?;
    lab.on_all(|host| proxies::APP.import_into(host))?;
    let played = play(&Stage::new(lab.hosts()));
    played.and(lab.down())
}

/// Prints every failure of independent parts that share a cluster, and returns the first.
fn all(parts: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let errors = Vec::from_iter(parts.into_iter().filter_map(Result::err));
    for error in &errors {
        println!("  ✗ {error:#}");
    }
    errors.into_iter().next().map_or(Ok(()), Err)
}

fn orchctl(stage: &Stage, words: &str) -> Result<String> {
    stage.orchctl(stage.host(1)?, words)
}

/// Waits until the output of an `orchctl` command has these texts.
fn shows(stage: &Stage, words: &str, wanted: &[&str]) -> Result<()> {
    let claim = format!("`{words}` shows {wanted:?}");
    let check = |text: &str| contains(text, wanted);
    let shown = stage.orchctl_until(stage.host(1)?, words, &claim, check);
    shown.map(drop)
}

fn enable(stage: &Stage, flags: &str) -> Result<()> {
    lab::on_all(stage.cluster.hosts(), |host| {
        proxies::TRAEFIK.import_into(host)
    })?;
    orchctl(stage, &format!("http enable --image traefik:3 {flags}")).map(drop)
}

/// Gets a certificate from the cluster's CA, which the client then trusts.
fn certify(stage: &Stage, name: &str) -> Result<()> {
    orchctl(
        stage,
        &format!("certificate create {name} --issuer cluster"),
    )?;
    https::trust(&lab::orchctl(stage.host(1)?).words("http ca").ok()?)
}

/// Creates a service whose responses have its name as `app`.
fn create(stage: &Stage, name: &str, flags: &str) -> Result<()> {
    let create = "service create -d --update-monitor 1s -e TASK={{.Task.ID}}";
    let words = format!("{create} --name {name} -e APP={name} {flags} app:1");
    orchctl(stage, &words).map(drop)
}

/// Sets the names that lead to port 3000 of a service.
fn route(stage: &Stage, service: &str, hosts: &str) -> Result<()> {
    let words = format!("service update -d --label-add orch.http.3000.hosts={hosts} {service}");
    orchctl(stage, &words).map(drop)
}

/// Waits until curl, with the words of `request`, gets these texts from `address`.
fn responds_at(stage: &Stage, address: &str, request: &str, wanted: &[&str]) -> Result<String> {
    let response = wait::until("it", SOON, || {
        let response = https::curl(address).words(request).output()?.shown();
        ensure(contains(&response, wanted).is_ok(), &response)?;
        Ok(response)
    });
    let claim = format!(
        "{CLIENT} gets {} for {request} at {address}",
        wanted.join(", ")
    );
    stage.holds(&claim, response)
}

/// The same at n1.
fn responds(stage: &Stage, request: &str, wanted: &[&str]) -> Result<String> {
    responds_at(stage, &stage.host(1)?.address(), request, wanted)
}

/// Waits until this application responds at a location, with a trusted certificate.
fn serves(stage: &Stage, location: &str, app: &str) -> Result<()> {
    let app = format!(r#""app":"{app}""#);
    responds(stage, &format!("https://{location}"), &[OK, &app]).map(drop)
}

/// Waits until the `old` tasks of a service have stopped, and as many others run.
fn replaced(stage: &Stage, service: &str, old: &[Task]) -> Result<()> {
    let replaced = wait::until("it", 2 * SOON, || {
        let mut tasks = stage.cluster.tasks(service)?;
        tasks.retain(|task| task.state == "running");
        let is_new = |task: &Task| old.iter().all(|old| old.id != task.id);
        let is_done = tasks.len() == old.len() && tasks.iter().all(is_new);
        ensure(is_done, format!("{tasks:?}"))
    });
    stage.holds(&format!("the tasks of {service} are replaced"), replaced)
}

/// The container of the proxy on a host, according to its engine.
fn proxy_on(host: Host) -> Result<String> {
    let list = lab::docker(host, Daemon::Engine).words("ps -q --filter label=orch.http.proxy");
    let first = list.ok()?.lines().next().map(str::to_owned);
    first.context("no proxy is running")
}

/// Waits until the proxy on this very host serves a name. A published port may lead to any proxy.
fn proxy_serves(stage: &Stage, host: Host, name: &str) -> Result<()> {
    let served = wait::until("it", SOON, || {
        let curl = Cmd::new("curl")
            .words("-fsS --noproxy * -m 5 --connect-to ::127.0.0.1: --cacert")
            .arg(https::trusted())
            .arg(format!("https://{name}"));
        Place::container(host, &proxy_on(host)?)?.within(|| curl.ok())
    });
    let claim = format!("the proxy on {} serves {name}", host.name());
    stage.holds(&claim, served).map(drop)
}
