//! Problems that only clients notice, with the real Traefik: 5xx responses, refused connections and
//! a name that leads elsewhere.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::{self, CLIENT, host, proxies};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::Background;
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use crate::support::harness::in_swarm;

/// Responds with `$STATUS` at `$LISTEN`.
const SERVER: &str = r#"mkdir -p /www/cgi-bin; cd /www
printf '#!/bin/sh\nprintf "HTTP/1.0 %s Test\\r\\n\\r\\n"' "$STATUS" >cgi-bin/index.cgi
chmod +x cgi-bin/index.cgi; exec httpd -f -p "$LISTEN""#;

#[test]
fn errors_refusals_and_a_moved_name_are_reported_while_all_tasks_run() -> Result<()> {
    in_swarm(2, |stage| {
        let (manager, pebble) = (stage.host(1)?, Pebble::start(secs(30 * 86_400))?);
        pebble.point("shop.test", &manager.address())?;
        let _receiver = start_receiver(stage)?;
        deploy(stage, &pebble)?;
        visit_until(stage, "the site works", |page| {
            contains(page, &["HTTP/2 200"])
        })?;
        let metrics = https::curl(&manager.address()).words("-k https://other.test/metrics");
        contains(&metrics.ok()?, &["HTTP/2 404"])?;

        stage.orchctl(manager, "service update -d --env-add STATUS=500 shop")?;
        visit_until(stage, "the site fails", |page| {
            contains(page, &["HTTP/2 500"])
        })?;
        let began = Instant::now();
        let told = |text| contains(&fs::read_to_string(https::file("ops"))?, &[text]);
        visit_until(stage, "the errors are told", |_| {
            told("shop.test responds with errors")
        })?;
        let delay = began.elapsed();
        println!("  the message took {delay:.0?}");
        ensure!(delay < Duration::from_mins(2), "it took {delay:?}");
        visit_until(stage, "the refusals are told", |_| {
            told("local refuses connections")
        })?;
        for (words, wanted) in [
            ("http ls", ["5XX", "packed", "got a 5xx status"]),
            ("why local", ["critical", "port 80", "localhost"]),
        ] {
            stage.says(words, &stage.orchctl(manager, words)?, &wanted)?;
        }

        stage.orchctl(manager, "service rollback -d shop")?;
        stage.orchctl(manager, "service update -d --env-add LISTEN=80 local")?;
        let listed = |text| contains(&lab::orchctl(manager).arg("why").ok()?, &[text]);
        visit_until(stage, "both problems end", |_| listed("no problems"))?;
        pebble.point("shop.test", &lab::client_address())?;
        visit_until(stage, "the new record is noticed", |_| {
            listed("leads elsewhere")
        })
    })
}

/// A webhook that writes to the file `ops`.
fn start_receiver(stage: &Stage) -> Result<Background> {
    let pair = https::sign("cert", "DNS:hooks.test")?;
    fs::write(https::file("key.pem"), pair)?;
    let add = format!("notify add ops http://{}:9000/ops", lab::client_address());
    stage.orchctl(stage.host(1)?, &add)?;
    host::cmd_on(CLIENT, "python3")?
        .arg(workspace::root().join("tests/e2e/notifications/hooks.py"))
        .arg(https::file(""))
        .background()
}

fn deploy(stage: &Stage, pebble: &Pebble) -> Result<()> {
    let manager = stage.host(1)?;
    lab::on_all(stage.cluster.hosts(), |host| {
        proxies::TRAEFIK.import_into(host)
    })?;
    stage.orchctl(
        manager,
        &format!("http enable --image traefik:3 {}", pebble.flags()),
    )?;
    stage.orchctl(manager, "http middleware set packed compress")?;
    for flags in [
        "--name shop -e LISTEN=80 -l orch.http.80.hosts=shop.test \
         -l orch.http.80.middlewares=packed",
        "--name local -e LISTEN=127.0.0.1:80 -p 8080:80",
    ] {
        lab::orchctl(manager)
            .words("service create --stop-grace-period 1s --update-order start-first -e STATUS=200")
            .words(flags)
            .args(["busybox:1.35", "sh", "-c", SERVER])
            .ok()?;
    }
    Ok(())
}

/// Sends requests to both services until `check`, which gets the site's response, passes.
fn visit_until(stage: &Stage, claim: &str, check: impl Fn(&str) -> Result<()>) -> Result<()> {
    let address = stage.host(2)?.address();
    let held = wait::until("it", Duration::from_mins(3), || {
        let visit = https::curl(&address).words("https://shop.test http://local.test:8080");
        let page = visit.output()?.stdout;
        check(&page)
    });
    stage.holds(claim, held)
}
