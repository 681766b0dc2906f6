//! Measures HTTPS by host name on three managers, with Traefik and Pebble.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::https::{self, Pebble, Step};
use orch_lab::lab::{self, CLIENT, Host, Lab, Options, host, proxies};
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use crate::report::results::Results;
use crate::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use crate::report::table::Limit;
use crate::run::Run;

const NAMES: usize = 200;
/// The published port of the Traefik that orchd does not configure.
const PLAIN: u16 = 8443;
const KILLS: [Step; 3] = [Step::Challenge, Step::Finalize, Step::Download];
/// Turns of `wrk` for each proxy in a round.
const TURNS: u32 = 2;

const TRAEFIK: &str = "plain Traefik";
const RATE: Metric = metric("requests", "per s").aim(Aim::Ratio(TRAEFIK, Limit::AtLeast(0.9)));
const WILDCARD: Metric =
    metric("first response for a new name, wildcard certificate", "s").at_most(2.0);
const ORDERED: Metric = metric("first response for a new name, new certificate", "s").at_most(15.0);
const ISSUED: Metric = metric("certificates for 3 names, with 3 killed leaders", "total")
    .aim(Aim::Value(Limit::Exactly(KILLS.len() as f64)));

pub fn run(run: &mut Run) -> Result<Results> {
    proxies::prepare()?;
    let lab = Lab::up(Options {
        managers: 3,
        ..Options::swarm(3)
    })?;
    lab.on_all(|host| proxies::TRAEFIK.import_into(host))?;
    lab.on_all(|host| proxies::HAPROXY.import_into(host))?;
    let scene = Scene {
        first: *lab.hosts().first().context("a lab has hosts")?,
        pebble: Pebble::start(secs(30 * 86_400))?,
    };
    scene.deploy()?;
    let mut samples = Samples::of(ORCHD);
    for turn in 1..=TURNS * run.rounds {
        for (side, port) in in_turn(turn, [(TRAEFIK, PLAIN), (ORCHD, 443)]) {
            samples.add(RATE, side, scene.rate(port)?);
        }
    }
    for round in run.each_round() {
        samples.add(
            WILDCARD,
            ORCHD,
            scene.delay(&format!("new-{round}.lab.test"))?,
        );
        samples.add(ORDERED, ORCHD, scene.delay(&format!("new-{round}.test"))?);
    }
    samples.add(
        ISSUED,
        ORCHD,
        scene.certificates_despite_kills(lab.hosts())? as f64,
    );
    drop(scene);
    run.end(lab)?;
    let headline = format!(
        "a new name responds after {:.1} s, or {:.1} s with a new certificate; the proxy serves \
         {:.2} times the requests of plain Traefik",
        samples.median(WILDCARD, ORCHD),
        samples.median(ORDERED, ORCHD),
        samples.ratio(RATE, TRAEFIK)
    );
    Ok(Results::new("HTTPS by host name", headline).table("", samples.table()))
}

struct Scene {
    first: Host,
    pebble: Pebble,
}

impl Scene {
    fn orchctl(&self, words: &str) -> Result<String> {
        let orchctl = lab::orchctl(self.first).dir(workspace::root());
        orchctl.words(words).limit(secs(300)).ok()
    }

    /// Both proxies are global, and lead to the same tasks with the same certificate.
    fn deploy(&self) -> Result<()> {
        let (pair, tls) = (https::file("pair"), https::file("tls.yml"));
        fs::write(&pair, https::sign("site", "DNS:*.lab.test")?)?;
        let files = "{certFile: /run/secrets/pair, keyFile: /run/secrets/pair}";
        fs::write(&tls, format!("tls: {{certificates: [{files}]}}"))?;
        https::trust(&fs::read_to_string(https::file("root.pem"))?)?;
        for words in [
            &format!("http enable --image traefik:3 {}", self.pebble.flags()),
            &format!("secret create pair {}", pair.display()),
            &format!("config create tls.yml {}", tls.display()),
            "certificate create *.lab.test --secret pair",
            "config create backend tests/proxies/backend.cfg",
            "network create -d overlay shared",
            "service create -q --name web --mode global --network shared \
             -l orch.http.80.hosts=web.lab.test -l traefik.enable=true \
             -l traefik.swarm.lbswarm=true -l traefik.http.routers.web.tls=true \
             -l traefik.http.routers.web.rule=Host(`web.lab.test`) \
             -l traefik.http.services.web.loadbalancer.server.port=80 \
             --config source=backend,target=/usr/local/etc/haproxy/haproxy.cfg haproxy:lts",
            &format!(
                "service create -q --name plain --mode global --network shared -p {PLAIN}:443 \
                 --mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock \
                 --secret pair --config tls.yml traefik:3 --providers.file.filename=/tls.yml \
                 --providers.swarm.exposedByDefault=false --providers.swarm.refreshSeconds=3600 \
                 --entryPoints.websecure.address=:443"
            ),
        ] {
            self.orchctl(words)?;
        }
        for number in 1..=NAMES {
            self.orchctl(&format!(
                "service create -d --no-resolve-image --replicas 0 --name site-{number} \
                 -l orch.http.80.hosts=site-{number}.lab.test haproxy:lts"
            ))?;
        }
        self.await_response(&format!("web.lab.test:{PLAIN}"))?;
        self.delay("last.lab.test").map(drop)
    }

    fn label(&self, name: &str) -> Result<()> {
        let label = format!("orch.http.80.hosts=web.lab.test,{name}");
        self.orchctl(&format!("service update -d --label-add {label} web"))
            .map(drop)
    }

    fn await_response(&self, name: &str) -> Result<()> {
        wait::until(&format!("a response from {name}"), secs(120), || {
            let curl = https::curl(&self.first.address());
            curl.args(["-f", &format!("https://{name}")]).ok().map(drop)
        })
    }

    /// The seconds from the command that adds a name to its first trusted response.
    fn delay(&self, name: &str) -> Result<f64> {
        self.pebble.point(name, &self.first.address())?;
        let began = Instant::now();
        self.label(name)?;
        self.await_response(name)?;
        Ok(began.elapsed().as_secs_f64())
    }

    /// Requests per second through the proxy on this port.
    fn rate(&self, port: u16) -> Result<f64> {
        let report = host::cmd_in(CLIENT, "wrk")
            .words("--threads 1 --connections 32 --duration 3s --timeout 10s")
            .args(["--header", "Host: web.lab.test"])
            .arg(format!("https://{}:{port}/", self.first.address()))
            .ok()?;
        let has_failed = report.contains("Non-2xx") || report.contains("Socket errors");
        ensure!(!has_failed, "requests to port {port} have failed: {report}");
        let rate = report
            .lines()
            .find_map(|line| line.strip_prefix("Requests/sec:"));
        Ok(rate.context("wrk has printed no rate")?.trim().parse()?)
    }

    /// The certificates that the CA issues for one new name per kill.
    fn certificates_despite_kills(&self, managers: &[Host]) -> Result<usize> {
        let before = self.pebble.issued()?;
        for (number, step) in KILLS.into_iter().enumerate() {
            let name = format!("kill-{number}.test");
            self.pebble.point(&name, &self.first.address())?;
            self.pebble
                .kill_leader_at(step, managers, || self.label(&name))?;
            self.await_response(&name)?;
        }
        Ok(self.pebble.issued()? - before)
    }
}
