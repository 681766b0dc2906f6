//! Stacks fall asleep without their clients noticing, and wake for the first packet.

mod first_connection;
mod lasting;
pub mod room;
mod shared_network;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_lab::lab::projects::{POSTGRES, Project};
use orch_lab::lab::{self, Daemon, Options};
use orch_lab::sleep::{self, await_stopped, connect, get};
use orch_lab::story::stage::Stage;

use crate::support::faults::Fault;
use crate::support::group::leader;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

/// Responds with the number of its requests, which PostgreSQL counts.
pub const VISIT: &str = "/cgi-bin/visit";
const FLOATING: &str = "192.168.205.150";

/// A web server with a connection pool, a migration, and PostgreSQL.
pub fn shop(stage: &Stage) -> Result<Project> {
    lab::on_all(stage.cluster.hosts(), |host| POSTGRES.import_into(host))?;
    Project::copy(stage.host(1)?, "tests/e2e/waking/shop")
}

#[test]
fn project_sleeps_without_outside_clients_and_wakes_for_each_kind() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(3)
    };
    in_lab_with(options, &[Fault::MissingTasks], |stage| {
        let (manager, hosts, project) = (stage.host(1)?, stage.cluster.hosts(), shop(stage)?);
        let operator = Operator { stage, manager };
        operator.run(&format!("orchctl address create {FLOATING}"))?;
        stage.typed(manager, &project, "orchctl compose up -d --sleep-after 10s")?;
        stage.holds(
            "its own pool does not keep it awake",
            await_stopped(hosts, "shop"),
        )?;
        operator.says("orchctl service logs shop_web", &["migrations: 1"])?;
        stage.typed(manager, &project, "orchctl compose up -d --sleep-after 1h")?;
        let put_to_sleep = || {
            operator.will_say("orchctl stack sleep shop && echo accepted", &["accepted"])?;
            await_stopped(hosts, "shop")
        };
        for (number, address) in (1..).zip([hosts[1].address6(), FLOATING.into()]) {
            put_to_sleep()?;
            let silent = connect(&address, 8080)?;
            operator.says("! orchctl stack sleep shop", &["in use by"])?;
            ensure!(get(silent, VISIT)? == number.to_string());
        }

        put_to_sleep()?;
        let vip = stage.cluster.vip("shop_web", "shop_default")?;
        let curl = format!("-fsS --noproxy * http://{vip}{VISIT}");
        ensure!(hosts[2].cmd("curl")?.words(&curl).ok()?.trim() == "3");
        let web = stage.cluster.only("shop_web")?;
        let engine = || anyhow::Ok(lab::docker(stage.cluster.host_of(&web)?, Daemon::Engine));
        engine()?
            .words(&format!("exec -d {} tail -f /dev/null", web.container))
            .ok()?;
        operator.says("! orchctl stack sleep shop", &["in use by a shell"])?;
        engine()?
            .words(&format!("exec {} killall tail", web.container))
            .ok()?;

        put_to_sleep()?;
        let migrations = stage.cluster.tasks("shop_migrate")?;
        operator.says(
            "orchctl service create -q --name neighbor --mode replicated-job --network shop_default \
               --restart-condition none postgres \
               psql -h shop_db -U postgres -Atc \"select 'visits: ' || count(*) from visits\"
             orchctl service logs neighbor",
            &["visits: 3"],
        )?;

        put_to_sleep()?;
        // The packet waits in the ring for the next daemon, and that for the next leader.
        let lost = leader(stage, manager)?;
        lost.kill(Daemon::Orchd)?;
        let client = std::thread::spawn(move || get(connect(&lost.address(), 8080)?, VISIT));
        lab::start(lost, Daemon::Orchd)?;
        ensure!(client.join().ok().transpose()?.as_deref() == Some("4"));
        ensure!(
            stage.cluster.tasks("shop_migrate")? == migrations,
            "it has migrated again"
        );
        Ok(())
    })
}

#[test]
fn no_connection_fails_around_the_moment_of_falling_asleep() -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let hosts = stage.cluster.hosts();
        sleep::create(hosts[0], "nap", 8080)?;
        stage.orchctl(hosts[0], "stack sleep nap")?;
        await_stopped(hosts, "nap")?;
        get(connect(&hosts[1].address(), 8080)?, "/hostname")?;
        let responses = sleep::race(hosts, ("nap", 8080), 8)?;
        responses
            .into_iter()
            .try_for_each(|response| response.map(drop))
    })
}

#[test]
fn broken_branch_sleeps_and_wakes_as_up_would_start_it() -> Result<()> {
    in_lab_with(Options::swarm(1), &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        let project = Project::copy(manager, "tests/e2e/waking/branch")?;
        let operator = Operator { stage, manager };
        let visit = |port, path| get(connect(&manager.address(), port)?, path);
        let deploy = "orchctl compose up -d --sleep-after 1h
                      orchctl compose exec -T fragile touch /crash";
        stage.typed(manager, &project, deploy)?;
        stage.running("branch_web", 1)?;
        stage.typed(
            manager,
            &project,
            "! VERSION=bad orchctl compose up --wait --no-deps web",
        )?;
        stage.running("branch_app", 1)?;
        operator.will_say("orchctl stack sleep branch", &["branch is asleep"])?;
        operator.will_say("orchctl why branch", &["not ready when it fell asleep"])?;

        let began = Instant::now();
        ensure!(visit(8080, "/version")? == "good");
        ensure!(
            began.elapsed() < Duration::from_secs(30),
            "web has waited for the health check of app"
        );
        stage.holds("the exited service is back", visit(8082, "/hostname"))?;
        operator.will_say("orchctl stack ls", &["awake"])?;
        stage.holds(
            "the client of a slow service waits",
            visit(8081, "/hostname").map(drop),
        )
    })
}
