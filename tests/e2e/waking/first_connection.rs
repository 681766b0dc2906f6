//! PostgreSQL and Redis serve their first client after sleep, without health checks.

use std::io::{BufRead as _, BufReader, Write as _};
use std::thread;

use anyhow::{Context as _, Result, ensure};
use orch_lab::lab::projects::{POSTGRES, Project};
use orch_lab::lab::{self, Options};
use orch_lab::sleep::{await_stopped, connect, get};
use orch_lab::story::stage::contains;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

const ROUNDS: usize = 20;

/// The response of Redis to one command on a new connection.
fn redis(address: &str, port: u16, command: &str) -> Result<String> {
    let (mut stream, mut response) = (connect(address, port)?, String::new());
    stream.write_all(format!("{command}\r\n").as_bytes())?;
    BufReader::new(stream).read_line(&mut response)?;
    Ok(response.trim().to_owned())
}

#[test]
fn databases_without_health_checks_serve_their_first_clients() -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let (manager, hosts) = (stage.host(1)?, stage.cluster.hosts());
        lab::on_all(hosts, |host| POSTGRES.import_into(host))?;
        let project = Project::copy(manager, "tests/e2e/waking/stores")?;
        let (operator, address) = (Operator { stage, manager }, hosts[1].address());
        let up = "orchctl compose up --wait --sleep-after 1h";
        let advice = [
            "No health check: stores_app.",
            "loses the tmpfs /www of stores_app.",
        ];
        contains(&stage.typed(manager, &project, up)?, &advice)?;
        ensure!(!stage.typed(manager, &project, up)?.contains("health check"));

        let psql = |host: &str, port: u16, sql: &str| {
            format!("/usr/lib/postgresql/*/bin/psql -h {host} -p {port} -U postgres -qAtc '{sql}'")
        };
        let fill = "create table t as select generate_series(1, 100000) n";
        let is_up = "orchctl compose -p stores exec -T db pg_isready -h 127.0.0.1";
        operator.will_say(is_up, &["accepting connections"])?;
        stage.typed(manager, &project, &psql(&address, 15432, fill))?;
        for command in ["debug populate 100000", "save"] {
            ensure!(redis(&address, 16379, command)? == "+OK");
        }
        let (vip, count) = (
            stage.cluster.vip("stores_db", "stores_default")?,
            "select count(*) from t",
        );
        let paths = [
            psql(&address, 15432, count),
            psql(&vip, 5432, count),
            format!(
                "log=$(mktemp); orchctl forward stores_db 25432:5432 >$log 2>&1 &
                 trap \"kill $!; rm $log\" EXIT
                 until grep -q Forwarding $log; do kill -0 $!; sleep 0.1; done; {}",
                psql("127.0.0.1", 25432, count)
            ),
        ];
        for (round, query) in (1..=ROUNDS).zip(paths.iter().cycle()) {
            operator.will_say("orchctl stack sleep stores && echo accepted", &["accepted"])?;
            await_stopped(hosts, "stores")?;
            let keys = thread::scope(|scope| {
                let keys = scope.spawn(|| redis(&address, 16379, "dbsize"));
                contains(&stage.typed(manager, &project, query)?, &["100000"])?;
                keys.join().ok().context("the client has panicked")?
            })?;
            ensure!(keys == ":100000", "round {round}: {keys}");
            let of_app = get(connect(&address, 8080)?, "/keys")?;
            ensure!(of_app == "100000", "round {round}: the app got {of_app}");
        }
        operator.says("orchctl service logs stores_db", &["is starting up"])
    })
}
