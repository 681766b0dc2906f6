//! Daily work in the web UI: stacks, usage, details, events and logs, with 40 and 400 services.

use std::fs;
use std::ops::Range;

use anyhow::{Result, ensure};
use orch_lab::lab::memory::holder;
use orch_lab::lab::{self, Daemon};
use orch_lab::story::stage::{SOON, contains};
use serde_json::json;
use xtask_base::wait;

use super::{Visit, WHY};

const STACKS: [&str; 4] = ["billing", "blog", "mail", "search"];
/// More than the web UI keeps, so that a search must ask the manager.
const LOG_LINES: usize = 20_000;

impl Visit<'_> {
    pub(super) fn does_daily_work(&self) -> Result<()> {
        let db = "service create -d --init --name billing_db --constraint node.hostname==n2 \
                  --label com.docker.stack.namespace=billing --limit-memory 256m -e KEY=hunter2 \
                  --restart-delay 100ms --network net busybox:1.35 sh -c";
        let script = format!("seq {LOG_LINES} | sed 's/.*/line &./'; {}", holder(48));
        lab::orchctl(self.page.host).words(db).arg(script).ok()?;
        self.add_services(8..40)?;
        self.opens_a_stack()?;
        self.photograph("40-services")?;
        self.searches_and_downloads_logs()?;
        self.reads_details()?;
        self.filters_events()?;
        self.add_services(40..400)?;
        self.shows("400 services", "#services", &["400"])?;
        self.photograph("400-services")?;
        self.browser.fill(".services input", "n2")?;
        self.shows("the services on a node", "#services", &["2 of 400"])?;
        self.browser.fill(".services input", "")
    }

    /// Adds services without tasks to the stacks.
    fn add_services(&self, numbers: Range<usize>) -> Result<()> {
        for number in numbers {
            let stack = STACKS[number % STACKS.len()];
            let spec = json!({
                "Name": format!("{stack}_s{number}"),
                "Labels": {"com.docker.stack.namespace": stack},
                "TaskTemplate": {"ContainerSpec": {"Image": "busybox:1.35"}},
                "Mode": {"Replicated": {"Replicas": 0}},
                "EndpointSpec": {"Mode": "dnsrr"},
            });
            let (status, body) = self
                .page
                .host
                .api(Daemon::Orchd)
                .post("/services/create", &spec.to_string())?;
            ensure!(status == 201, "{body}");
        }
        Ok(())
    }

    fn opens_a_stack(&self) -> Result<()> {
        let (stack, db) = ("[data-stack=billing]", ".service[data-name=billing_db]");
        self.shows("a stack as one row", stack, &["9 services", "1/1", "MiB"])?;
        self.hides("the services of a closed stack", db)?;
        self.browser.click(stack)?;
        self.shows("a service's memory", db, &["running", "CPU", "MiB"])?;
        self.shows(
            "a node's memory",
            ".host[data-name=n2] .meter.memory",
            &["%", "GiB"],
        )?;
        let address = self.browser.value("location.search")?;
        ensure!(address == "?open=billing", "{address}");
        Ok(())
    }

    fn searches_and_downloads_logs(&self) -> Result<()> {
        self.browser.click(".service[data-name=billing_db]")?;
        self.shows("the last line", ".log", &["line 20000."])?;
        let directory = self.page.host.state().join("browser");
        self.browser.download_to(&directory)?;
        self.browser.click(".download")?;
        let saved = wait::until("the download", SOON, || {
            Ok(fs::read_to_string(directory.join("billing_db.log"))?)
        })?;
        let lines = saved
            .lines()
            .map(|line| line.rsplit(" | ").next().unwrap_or_default());
        let is_whole = lines.eq((1..=LOG_LINES).map(|number| format!("line {number}.")));
        ensure!(is_whole, "the download has {} lines", saved.lines().count());
        self.browser.fill(".logs input", "LINE 7.")?;
        let found = wait::until("the search", SOON, || {
            let lines = self.browser.text(".log p")?;
            ensure!(
                lines.lines().count() == 1,
                "{} lines",
                lines.lines().count()
            );
            contains(&lines, &["line 7."])
        });
        self.stage.holds("a search finds one early line", found)?;
        self.photograph("logs")
    }

    fn reads_details(&self) -> Result<()> {
        let db = self.stage.cluster.only("billing_db")?;
        self.stage.script(&db, "killall sleep")?;
        self.shows("a restart", ".facts", &["Restarts1"])?;
        self.browser.click("[data-tab=Tasks]")?;
        self.shows("an earlier task", ".tasks", &["running", "failed", "MiB"])?;
        self.photograph("tasks")?;
        self.browser.click("[data-tab=Settings]")?;
        let settings = ["256MiB", "node.hostname==n2", "net", "KEY"];
        self.shows("settings", ".settings", &settings)?;
        ensure!(
            !self.browser.text("dialog")?.contains("hunter2"),
            "a value is shown"
        );
        self.photograph("settings")?;
        self.browser.click("[data-tab=Logs]")?;
        self.browser.click("dialog .close")?;
        self.hides("the details", "dialog")?;
        self.browser.click(".host[data-name=n2] h3 a")?;
        let node = [
            &self.stage.host(2)?.address(),
            "Capacity",
            "Disk",
            "billing_db.1",
        ];
        self.shows("a node's details", "dialog", &node)?;
        let curve = wait::until("a curve", SOON, || {
            let drawn = self
                .browser
                .value("!!document.querySelector('.chart.memory polyline')")?;
            ensure!(drawn == true, "there is none");
            Ok(())
        });
        self.stage.holds("its memory has a curve", curve)?;
        self.photograph("node")?;
        self.browser.click("dialog .close")?;
        self.hides("the details", "dialog")
    }

    fn filters_events(&self) -> Result<()> {
        self.browser.fill(".events input", "billing_db runs")?;
        self.shows("alike events in one line", ".events ol", &["2 times since"])?;
        self.browser.fill(".events input", "")?;
        self.browser.click(".events [aria-pressed]")?;
        self.hides("good events", ".event.good")?;
        self.shows("problems", ".events ol", &[WHY])
    }
}
