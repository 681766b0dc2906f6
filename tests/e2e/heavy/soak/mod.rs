//! A month in half an hour: rounds of deployments, branches, backups, renewals and elections, after
//! each of which the nodes' resources are measured. No daemon restarts, because that hides leaks.

mod levels;

use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use orch_lab::isolation::REPORT;
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Host, Options, proxies};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use self::levels::{Levels, METRICS};
use crate::support::faults::Fault;
use crate::support::group;
use crate::support::harness::in_lab_with;

const MINUTES: u64 = 30;
/// Finished plans and removed projects stay for up to three minutes.
const WARM_UP: Duration = secs(200);
/// A short run continues until it has this many samples after the warm-up.
const LEAST_SAMPLES: usize = 4;
const CERTIFICATE_LIFETIME: Duration = secs(90);

/// `ORCH_SOAK_MINUTES` sets another duration.
#[test]
fn resources_level_off_in_a_month_of_changes() -> Result<()> {
    let minutes = env::var("ORCH_SOAK_MINUTES").map_or(Ok(MINUTES), |text| text.parse())?;
    let duration = secs(60 * minutes);
    let options = Options {
        engines_only: true,
        ..Options::daemons(3)
    };
    let faults = [Fault::MembershipChange, Fault::EncryptionChange];
    in_lab_with(options, &faults, |stage| {
        let scene = Scene::set_up(stage)?;
        let (began, mut levels, mut rounds) = (Instant::now(), Levels::default(), 0);
        while began.elapsed() < duration || levels.samples() < LEAST_SAMPLES {
            rounds += 1;
            scene
                .play(rounds)
                .with_context(|| format!("in round {rounds}"))?;
            if began.elapsed() > WARM_UP.max(duration / 3) {
                levels.sample(stage.cluster.hosts())?;
            }
        }
        let issued = scene.pebble.issued()?;
        println!("{REPORT}{rounds} rounds, {issued} certificates for HTTPS");
        ensure!(issued > 1, "the site's certificate was never renewed");
        stage.holds("all resources level off", levels.check())
    })
}

struct Scene<'a> {
    stage: &'a Stage,
    project: Project,
    pebble: Pebble,
}

impl<'a> Scene<'a> {
    fn set_up(stage: &'a Stage) -> Result<Self> {
        let (first, hosts) = (stage.host(1)?, stage.cluster.hosts());
        lab::on_all(hosts, |host| {
            proxies::TRAEFIK.import_into(host)?;
            lab::start_with(host, &[format!("--metrics-addr={METRICS}")])
        })?;
        lab::form_cluster(hosts, hosts.len())?;
        group::await_managers(stage, first, hosts)?;
        let pebble = Pebble::start(CERTIFICATE_LIFETIME)?;
        pebble.point("site.test", &first.address())?;
        let enable = format!("http enable --image traefik:3 {}", pebble.flags());
        stage.orchctl(first, &enable)?;
        let scene = Self {
            stage,
            project: Project::copy(first, "tests/e2e/heavy/soak/site")?,
            pebble,
        };
        // Thin hosts share this machine's disk.
        let repositories = first.state().join("repositories");
        scene.run(&format!("set_up {}; back_up", repositories.display()))?;
        Ok(scene)
    }

    /// Runs a script with the functions of the project's `cases.sh`.
    fn run(&self, script: &str) -> Result<()> {
        let shell = self.project.shell(&format!(". ./cases.sh; {script}"))?;
        let output = shell.output()?;
        ensure!(output.success(), "{script} failed: {}", output.shown());
        Ok(())
    }

    fn play(&self, round: usize) -> Result<()> {
        let (began, first) = (Instant::now(), self.stage.host(1)?);
        thread::scope(|scope| {
            let branch = scope.spawn(|| self.run(&format!("branch {round}")));
            self.run(&format!("deploy {round}; back_up"))?;
            branch.join().ok().context("the branch has panicked")?
        })?;
        // Each node renews its certificate, and with it its key for encrypted networks.
        lab::orchctl(first)
            .words("swarm ca --rotate --quiet")
            .ok()?;
        self.elect()?;
        wait::until("the site to respond", SOON, || {
            let curl = https::curl(&first.address()).arg("https://site.test/page");
            contains(&curl.ok()?, &[&format!("\n{}\n", round % 3)])
        })?;
        println!("round {round} took {:.0?}", began.elapsed());
        Ok(())
    }

    /// Suspends the leader's daemon until another manager leads.
    fn elect(&self) -> Result<()> {
        let hosts = self.stage.cluster.hosts();
        let old = https::leader(hosts)?;
        let others: Vec<Host> = hosts.iter().copied().filter(|host| *host != old).collect();
        old.signal(Daemon::Orchd, "STOP")?;
        let elected = https::leader(&others);
        old.signal(Daemon::Orchd, "CONT")?;
        let new = elected?;
        wait::until("all managers to follow the new leader", SOON, || {
            for &host in hosts {
                ensure!(group::leader(self.stage, host)? == new, "not all do");
            }
            Ok(())
        })
    }
}
