//! Tests the managers' web page in headless Chromium, with real clicks. Pictures of the page are
//! saved in `page`, below the scenario's directory in `target/lab/isolated`.

mod actions;
mod browser;
mod daily;
mod forward;
mod http;
mod inventory;
mod phone;
mod project;

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{self, SOON, Stage};
use serde_json::json;
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use self::browser::Browser;
use self::http::{Answer, Server};
use crate::support::harness::in_watched_lab;

const PORT: u16 = 9324;
/// The number of browser tabs that may show one manager's page at a time.
const VIEWS: usize = 32;
/// A log line that a careless page would turn into elements.
const MARKUP: &str = "<img src=x onerror=alert(1)><b>bold</b>";
/// The reason with which the service `pay` fails.
const WHY: &str = "non-zero exit (3)";

/// The page that n1 serves, and a browser on that host.
struct Visit<'a> {
    stage: &'a Stage,
    page: Server,
    browser: Browser,
}

/// Enables the web UI on n1, creates services, and logs in with a browser.
fn log_in(stage: &Stage) -> Result<Visit<'_>> {
    let host = stage.host(1)?;
    let page = Server { host, port: PORT };
    host.end(Daemon::Orchd, "TERM")?;
    serve(page)?;
    create_services(stage, host)?;
    // Chromium cancels requests when its host gets a new network device. A task adds one, so
    // Chromium starts only after the task on its host runs.
    let browser = Browser::start(host)?;
    browser.screen(1440, 900, "light")?;
    let visit = Visit {
        stage,
        page,
        browser,
    };
    visit.logs_in()?;
    Ok(visit)
}

#[test]
fn browser_logs_in_and_sees_nodes_traffic_and_logs() -> Result<()> {
    in_watched_lab(orch_lab::lab::Options::swarm(2), |stage, watch| {
        watch.expect_denials();
        let visit = log_in(stage)?;
        visit.sees_hosts_and_traffic()?;
        visit.follows_logs()?;
        let complaints = visit.browser.complaints()?;
        ensure!(complaints.is_empty(), "{complaints:?}");
        visit.logs_in_to_a_forwarded_ui()
    })
}

#[test]
fn page_shows_the_cluster_after_a_login_and_follows_its_changes() -> Result<()> {
    in_watched_lab(orch_lab::lab::Options::swarm(2), |stage, watch| {
        watch.expect_denials();
        let visit = log_in(stage)?;
        let loaded = visit.browser.value("performance.timeOrigin")?;
        visit.sees_hosts_and_traffic()?;
        visit.follows_logs()?;
        visit.photograph("good")?;
        visit.sees_a_failure()?;
        visit.sees_the_other_views()?;
        visit.sees_schedules_and_constraints()?;
        visit.photograph("trouble")?;
        visit.does_daily_work()?;
        visit.reads_them_with_the_cli()?;
        let complaints = visit.browser.complaints()?;
        let quiet = stage::ensure(complaints.is_empty(), format!("{complaints:?}"));
        stage.holds("the browser's console has no error", quiet)?;
        visit.outlasts_a_restart()?;
        let same = visit.browser.value("performance.timeOrigin")? == loaded;
        stage.holds("the page was never reloaded", stage::ensure(same, "it was"))?;
        visit.is_guarded()?;
        visit.acts_within_its_role()?;
        Ok(())
    })
}

/// Starts orchd with the page.
fn serve(page: Server) -> Result<()> {
    lab::start_with(page.host, &[format!("--ui-addr={}", page.address())])
}

/// Creates `web` on n1, `cache` without tasks, and on n2 `shop`, which calls both, and `pay`, which
/// fails when it finds the file `/stop`.
fn create_services(stage: &Stage, n1: Host) -> Result<()> {
    let create = |options: &str, script: &str| {
        let words = format!("service create --detach --network net {options} busybox:1.35 sh -c");
        lab::orchctl(n1).words(&words).arg(script).ok()
    };
    stage.orchctl_until(n1, "node ls", "both hosts are ready", |nodes| {
        stage::ensure(nodes.matches("Ready").count() == 2, nodes)
    })?;
    stage.orchctl(n1, "network create --driver overlay net")?;
    stage.orchctl(n1, "address create --announce route 203.0.113.50")?;
    let server = "exec httpd -f -h /etc";
    let volume = "--mount src=uploads,dst=/data --label orch.volumes=move";
    create(
        &format!("--name web --init --constraint node.hostname==n1 {volume}"),
        server,
    )?;
    create("--name cache --replicas 0", server)?;
    let on_n2 = "--constraint node.hostname==n2";
    let pay = format!("echo '{MARKUP}'; until [ -e /stop ]; do sleep 0.1; done; exit 3");
    let once = format!("--name pay --restart-condition none {on_n2}");
    create(&once, &pay)?;
    stage.running("web", 1)?;
    let cache = stage.cluster.vip("cache", "net")?;
    let calls = format!("wget -qO- http://web/hostname; wget -qO- http://{cache}/");
    let shop = format!("while :; do {calls}; sleep 0.3; done");
    create(&format!("--name shop {on_n2}"), &shop)?;
    stage.running("pay", 1)?;
    stage.running("shop", 1).map(drop)
}

impl Visit<'_> {
    fn logs_in(&self) -> Result<()> {
        let view = self.page.send("GET /view", &[], "")?;
        self.answers("a view without a login", &view, 401)?;
        let address = format!("http://{}/", self.page.address());
        self.browser.open(&address)?;
        self.shows("how to log in", ".door", &["orchctl ui"])?;
        // Discards the expected status 401 from the browser's console.
        self.browser.complaints()?;

        let link = self.link("ui --days 30")?;
        self.browser.open(&link)?;
        self.shows(
            "that all is well",
            ".summary.good h1",
            &["services are running"],
        )?;
        let shown = self.browser.value("location.href")?;
        let clean = stage::ensure(shown == address.as_str(), shown.to_string());
        self.stage.holds("the key has left the address", clean)?;
        let again = self.post_key(&link, &self.page.address())?;
        self.answers("a second login with the same link", &again, 403)
    }

    fn sees_hosts_and_traffic(&self) -> Result<()> {
        self.shows("n1", ".host[data-name=n1]", &["leader", "ready", "web.1"])?;
        self.shows("n2", ".host[data-name=n2]", &["worker", "pay.1", "shop.1"])?;
        let web = ".service[data-name=web]";
        self.shows("web with traffic", web, &["running", "1/1", "B/s"])?;
        let open = ".arrow[data-from=shop][data-to=web]";
        self.shows("that shop calls web", open, &["shop to web"])?;
        let refused = ".arrow.refused[data-from=shop][data-to=cache] text";
        self.shows("that cache refuses shop", refused, &["refused"])?;
        let update = |words| {
            self.stage
                .orchctl(self.page.host, &format!("service update -d {words} cache"))
        };
        update("--label-add orch.policy.from=none")?;
        self.shows("that policy denies it", refused, &["denied"])?;
        self.photograph("denied")?;
        update("--label-rm orch.policy.from").map(drop)
    }

    fn follows_logs(&self) -> Result<()> {
        self.browser.click(".service[data-name=pay]")?;
        self.shows("a log line with HTML as text", ".log", &["pay.1", MARKUP])?;
        let pay = self.stage.cluster.only("pay")?;
        let write = r"printf '\033[32mgreen\033[0m news\n' >/proc/1/fd/1";
        self.stage.script(&pay, write)?;
        self.shows("a new line without its codes", ".log", &[" green news"])?;
        self.browser.click("dialog .close")?;
        self.hides("the details", "dialog")?;

        self.browser.click(".host[data-name=n2] [title='pay.1']")?;
        let wanted = ["Logs of pay.1", "green news"];
        self.shows("the logs of a task", ".logs", &wanted)?;
        self.browser.click("dialog .close")?;
        self.hides("the details", "dialog")
    }

    fn sees_a_failure(&self) -> Result<()> {
        let cluster = &self.stage.cluster;
        self.stage.script(&cluster.only("pay")?, "touch /stop")?;
        wait::until("the API to show the failure", SOON, || {
            let tasks = cluster.tasks("pay")?;
            ensure!(tasks.iter().any(|task| task.state == "failed"), "{tasks:?}");
            Ok(())
        })?;
        let failed = Instant::now();
        self.shows("why pay fails", ".summary.bad h1", &["pay", WHY])?;
        let took = failed.elapsed();
        let soon = stage::ensure(took <= wait::patient(secs(2)), format!("{took:?}"));
        self.stage.holds("it does so within 2 s", soon)?;
        let first = ".services li:first-child";
        self.shows("pay as the first service", first, &["pay", "0/1", WHY])?;
        self.shows("the event", ".event.bad", &["pay.1", "n2", WHY])?;
        let logs = self.stage.orchctl(self.page.host, "logs pay")?;
        self.stage
            .says("orchctl shows the failed task's logs", &logs, &[MARKUP])
    }

    fn sees_schedules_and_constraints(&self) -> Result<()> {
        let orchctl = |words: &str| self.stage.orchctl(self.page.host, words);
        let create = "service create --detach --restart-condition none --constraint node.hostname";
        for (name, command, state, result) in [
            ("tidy", "true", "scheduled", ", succeeded"),
            ("sync", "false", "failed", ", failed"),
        ] {
            let job = "--mode replicated-job --schedule @yearly busybox:1.35";
            orchctl(&format!("{create}==n2 --name {name} {job} {command}"))?;
            let row = format!(".service[data-name={name}]");
            self.shows(
                "a new job",
                &row,
                &["scheduled", "next run", "has not run yet"],
            )?;
            orchctl(&format!("service run --detach {name}"))?;
            self.shows("its last run", &row, &[state, result])?;
        }
        orchctl(&format!("{create}==mars --name rover busybox:1.35"))?;
        self.shows(
            "an unmet constraint",
            ".service[data-name=rover]",
            &["node.hostname==mars"],
        )?;
        self.shows(
            "each failing service",
            ".summary",
            &["pay", "rover", "sync"],
        )
    }

    /// Saves pictures of the page on a wall screen and on a phone, and checks that no screen
    /// scrolls sideways.
    fn photograph(&self, name: &str) -> Result<()> {
        let folder = workspace::target().join("lab/page");
        fs::create_dir_all(&folder)?;
        for (screen, width, scheme) in [
            ("phone", 360, "light"),
            ("wall", 1440, "dark"),
            ("wall", 1440, "light"),
        ] {
            self.browser.screen(width, 900, scheme)?;
            let file = folder.join(format!("{name}-{screen}-{scheme}.png"));
            self.browser.photograph(&file)?;
            let needed = self.browser.value("document.documentElement.scrollWidth")?;
            let fits = stage::ensure(needed == width, format!("it needs {needed}"));
            let claim = format!("the {scheme} page fits into {width} px");
            self.stage.holds(&claim, fits)?;
        }
        Ok(())
    }

    fn outlasts_a_restart(&self) -> Result<()> {
        self.page.host.end(Daemon::Orchd, "TERM")?;
        self.shows("that it is old", ".stale", &["This view is stale"])?;
        serve(self.page)?;
        self.hides("that it is old", ".stale")?;
        self.shows("the cluster with the same login", ".summary", &["pay"])?;
        self.shows("the events from before", ".events", &["pay.1", WHY])
    }

    fn is_guarded(&self) -> Result<()> {
        let stranger = format!("other.example:{PORT}");
        let misled = self.page.send_as(&stranger, "GET /", &[], "")?;
        self.answers("a request for another name", &misled, 421)?;
        let foreign = self.post_key(&self.link("ui")?, &stranger)?;
        self.answers("a login from another site", &foreign, 403)?;
        let login = self.post_key(&self.link("ui")?, &self.page.address())?;
        self.answers("a login from the page itself", &login, 200)?;

        let token = login.json()?["token"].as_str().map(str::to_owned);
        let token = format!("Authorization: Bearer {}", token.context("no token")?);
        let view = || self.page.send("GET /view", &[token.as_str()], "");
        // The browser's tab already counts as one of the `VIEWS` allowed views.
        let open = (1..VIEWS).map(|_| view()).collect::<Result<Vec<_>>>()?;
        let statuses: Vec<u16> = open.iter().map(|view| view.status).collect();
        let all = stage::ensure(statuses == [200; VIEWS - 1], format!("{statuses:?}"));
        self.stage.holds("32 views are open", all)?;
        self.answers("the 33rd view", &view()?, 503)
    }

    /// The link that an `orchctl` command prints.
    fn link(&self, words: &str) -> Result<String> {
        let printed = self.stage.orchctl(self.page.host, words)?;
        let mut words = printed.split_whitespace();
        let link = words.find(|word| word.starts_with("http://"));
        Ok(link.context("orchctl has printed no link")?.to_owned())
    }

    /// Logs in with the key of a link, and with the header `Origin` that a script of `site` would
    /// send.
    fn post_key(&self, link: &str, site: &str) -> Result<Answer> {
        let (_, key) = link.split_once('#').context("the link has no key")?;
        let origin = format!("Origin: http://{site}");
        let body = json!({"key": key}).to_string();
        self.page.send("POST /login", &[origin.as_str()], &body)
    }

    fn answers(&self, request: &str, answer: &Answer, status: u16) -> Result<()> {
        let verdict = stage::ensure(answer.status == status, answer.status.to_string());
        let claim = format!("{request} gets the status {status}");
        self.stage.holds(&claim, verdict)
    }

    fn shows(&self, thing: &str, selector: &str, wanted: &[&str]) -> Result<()> {
        let shown = self.browser.shows(selector, wanted);
        self.stage.holds(&format!("the page shows {thing}"), shown)
    }

    fn hides(&self, thing: &str, selector: &str) -> Result<()> {
        let gone = wait::until("it", SOON, || {
            let text = self.browser.text(selector)?;
            stage::ensure(text.is_empty(), text)
        });
        let claim = format!("the page no longer shows {thing}");
        self.stage.holds(&claim, gone)
    }
}
