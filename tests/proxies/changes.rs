//! Requests through Traefik and HAProxy, while the services behind them change and a host is lost.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_lab::lab::{self, CLIENT, Host, host, proxies};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{self, SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::in_swarm;
use crate::load::{Load, RATE, Request, Site};

const TRAEFIK: u16 = 8000;
const HAPROXY: u16 = 8001;
/// A web server that closes each connection. It ignores SIGTERM, so it ends by SIGKILL.
const CLOSING: &str = "--stop-grace-period 1s busybox:1.35 httpd -f -h /etc";
/// A web server that keeps connections open, and finishes its requests before it stops.
const KEEPING: &str = "--config source=backend,target=/usr/local/etc/haproxy/haproxy.cfg \
     --stop-signal SIGUSR1 --stop-grace-period 3s haproxy:lts";
/// The services: the name, the port of the proxy in front, further options, and the server.
const SERVICES: [(&str, u16, &str, &str); 4] = [
    ("closing", TRAEFIK, "", CLOSING),
    ("keeping", TRAEFIK, "", KEEPING),
    (
        "virtual",
        TRAEFIK,
        "--label traefik.swarm.lbswarm=true",
        KEEPING,
    ),
    ("shop", HAPROXY, "--endpoint-mode dnsrr", KEEPING),
];
/// The number of requests to all services in 25 s. That is long enough for Traefik to read the list
/// of tasks again, and for the retired addresses of services behind Traefik to expire.
const AFTERWARDS: usize = 25 * RATE as usize * SERVICES.len();
/// Requests that begin later than this after the loss of a host must not fail.
const NOTICED: Duration = secs(2);

#[test]
fn proxies_lose_only_requests_that_are_open_in_the_two_seconds_after_a_host_is_lost() -> Result<()>
{
    in_swarm(3, |stage| {
        let sites = deploy(stage)?;
        let began = Instant::now();
        let ((), requests) = Load::during(&sites, |load| {
            change(stage, began)?;
            load.reach(10_000.max(load.count() + AFTERWARDS))
        })?;
        report(&requests, began);
        let claim = format!("none of {} requests has failed", requests.len());
        stage.holds(&claim, none_failed(requests.iter(), began))?;

        let n3 = stage.host(3)?;
        let (cut, requests) = Load::during(&sites, |load| lose(stage, load, n3))?;
        report(&requests, cut);
        let is_spared = |request: &&Request| request.ended < cut || request.began > cut + NOTICED;
        let claim = "only requests have failed that were open or began in the 2 s after the loss";
        stage.holds(claim, none_failed(requests.iter().filter(is_spared), cut))
    })
}

/// Starts the proxies on n1 and the services on the other hosts, and waits until all answer.
fn deploy(stage: &Stage) -> Result<Vec<Site>> {
    let n1 = stage.host(1)?;
    proxies::TRAEFIK.import_into(n1)?;
    lab::on_all(stage.cluster.hosts(), |host| {
        proxies::HAPROXY.import_into(host)
    })?;
    stage.orchctl(n1, "network create --driver overlay proxy")?;
    stage.orchctl(n1, "config create backend proxies/backend.cfg")?;
    stage.orchctl(n1, "config create haproxy proxies/haproxy.cfg")?;
    for (name, port, options, server) in SERVICES {
        let labels = (port == TRAEFIK).then(|| {
            format!(
                "--label traefik.enable=true \
                 --label traefik.http.routers.{name}.rule=Host(`{name}`) \
                 --label traefik.http.services.{name}.loadbalancer.server.port=80"
            )
        });
        lab::orchctl(n1)
            .words("service create --detach --network proxy --constraint node.role==worker")
            .args(["--name", name, "--replicas", "2", "--update-monitor", "1s"])
            .args(["--health-cmd", "wget -qO- http://127.0.0.1/passwd"])
            .words("--health-interval 3s --restart-delay 1s")
            .words(&format!(
                "{} {options} {server}",
                labels.unwrap_or_default()
            ))
            .ok()?;
    }
    settle(stage, 2, |_| true)?;
    let create = "service create --detach --network proxy --constraint node.role==manager";
    let traefik = format!(
        "{create} --name traefik --publish {TRAEFIK}:80 \
         --mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock traefik:3 \
         --providers.swarm.exposedByDefault=false --entryPoints.web.address=:80"
    );
    let haproxy = format!(
        "{create} --name haproxy --publish {HAPROXY}:80 \
         --config source=haproxy,target=/usr/local/etc/haproxy/haproxy.cfg haproxy:lts"
    );
    stage.orchctl(n1, &traefik)?;
    stage.orchctl(n1, &haproxy)?;
    stage.running("traefik", 1)?;
    stage.running("haproxy", 1)?;
    let site = |(name, port, ..): (&'static str, u16, &str, &str)| {
        let proxy = SocketAddr::new(n1.address().parse()?, port);
        let ask = format!("-sSi -m 5 --noproxy * -H Host:{name} http://{proxy}/passwd");
        let curl = || Ok(host::cmd_in(CLIENT, "curl").words(&ask));
        stage.until(CLIENT, &format!("{name} answers"), curl, |output| {
            contains(&output.shown(), &["HTTP/1.1 200"])
        })?;
        Ok((name, proxy))
    };
    SERVICES.into_iter().map(site).collect()
}

/// Scales the services behind the proxies up and down, drains one worker after the other, and
/// updates the services first with `start-first` and then with `stop-first`.
fn change(stage: &Stage, began: Instant) -> Result<()> {
    let n1 = stage.host(1)?;
    let orchctl = |words: &str| {
        println!("  at {:.1} s:", after(began, Instant::now()));
        stage.orchctl(n1, words)
    };
    for count in [3, 2] {
        let scales = SERVICES.map(|(name, ..)| format!("{name}={count}"));
        orchctl(&format!("service scale --detach {}", scales.join(" ")))?;
        settle(stage, count, |_| true)?;
    }
    // Drains n2 with `stop-first`, but n3 with `start-first`: by then n3 runs all tasks, so
    // `stop-first` would leave none to answer.
    for (number, order) in [(2, "stop-first"), (3, "start-first")] {
        let drained = stage.host(number)?;
        let drain = format!("--availability drain --label-add orch.drain.order={order}");
        orchctl(&format!("node update {drain} n{number}"))?;
        settle(stage, 2, |task| runs_beside(stage, task, drained))?;
        orchctl(&format!("node update --availability active n{number}"))?;
    }
    for order in ["start-first", "stop-first"] {
        let mut old = Vec::new();
        for (name, ..) in SERVICES {
            old.extend(stage.cluster.running(name)?.into_iter().map(|task| task.id));
            let update = "service update --detach --force --update-order";
            orchctl(&format!("{update} {order} {name}"))?;
        }
        settle(stage, 2, |task| !old.contains(&task.id))?;
    }
    Ok(())
}

/// Cuts off a host that has one task of each service. Waits until the replacements run, and then
/// for `AFTERWARDS` more requests. Returns the time of the cut.
fn lose(stage: &Stage, load: &Load, lost: Host) -> Result<Instant> {
    for (name, ..) in SERVICES {
        let mut tasks = stage.cluster.running(name)?;
        tasks.retain(|task| runs_beside(stage, task, lost));
        ensure!(tasks.len() == 1, "{name} is not spread: {tasks:?}");
    }
    load.reach(500)?;
    let cut = Instant::now();
    host::set_link(lost, false)?;
    println!("  the cut took {:.2} s", after(cut, Instant::now()));
    settle(stage, 2, |task| runs_beside(stage, task, lost))?;
    load.reach(load.count() + AFTERWARDS)?;
    Ok(cut)
}

/// Whether a task runs on another host than this one.
fn runs_beside(stage: &Stage, task: &Task, host: Host) -> bool {
    stage.cluster.host_of(task).is_ok_and(|own| own != host)
}

/// Waits until each service has `count` running tasks, all of which `is_right` accepts.
fn settle(stage: &Stage, count: usize, is_right: impl Fn(&Task) -> bool) -> Result<()> {
    SERVICES.into_iter().try_for_each(|(name, ..)| {
        wait::until(&format!("the tasks of {name}"), SOON, || {
            let tasks = stage.cluster.running(name)?;
            let settled = tasks.len() == count && tasks.iter().all(&is_right);
            stage::ensure(settled, format!("{:?}", stage.cluster.tasks(name)?))
        })
    })
}

/// Fails if a request has failed, and names the first ones with their times after `origin`.
fn none_failed<'a>(requests: impl Iterator<Item = &'a Request>, origin: Instant) -> Result<()> {
    let describe = |request: &Request| {
        let error = request.error.as_ref()?;
        let [began, ended] = [request.began, request.ended].map(|time| after(origin, time));
        let service = request.service;
        Some(format!("{service}, {began:.2} s to {ended:.2} s: {error}"))
    };
    let failed: Vec<String> = requests.filter_map(describe).take(40).collect();
    stage::ensure(failed.is_empty(), failed.join("\n"))
}

/// Prints the figures of each service, with times after `origin`.
fn report(requests: &[Request], origin: Instant) {
    for (name, ..) in SERVICES {
        let own = requests.iter().filter(|request| request.service == name);
        let (failed, answered): (Vec<_>, Vec<_>) = own.partition(|r| r.error.is_some());
        let slowest = answered.iter().map(|r| r.ended - r.began).max();
        let last = failed.iter().map(|request| request.began).max();
        let last = last.map(|last| format!(" (the last began at {:.2} s)", after(origin, last)));
        println!(
            "  {name}: {} answered, the slowest in {:.2?}; {} failed{}",
            answered.len(),
            slowest.unwrap_or_default(),
            failed.len(),
            last.unwrap_or_default()
        );
    }
}

/// The seconds from `origin` to `time`; negative if `time` is earlier.
fn after(origin: Instant, time: Instant) -> f32 {
    (time - origin).as_secs_f32() - (origin - time).as_secs_f32()
}
