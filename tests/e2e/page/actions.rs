//! Actions in the web UI, with the logins of an admin, a deployer and a viewer.

use anyhow::{Context, Result, ensure};
use orch_lab::lab;
use orch_lab::story::stage::{SOON, contains};
use xtask_base::wait;

use super::Visit;

impl Visit<'_> {
    /// Begins with a read-only login.
    pub(super) fn acts_within_its_role(&self) -> Result<()> {
        let (stage, n1) = (self.stage, self.page.host);
        let scale = (
            "POST /services/cache/scale",
            r#"{"revision": 0, "replicas": 9}"#,
        );
        ensure!(
            self.status_of(scale, "same-origin")? == 403,
            "a plain login can act"
        );

        self.browser
            .open(stage.orchctl(n1, "ui --actions")?.trim())?;
        self.opens("service/cache")?;
        ensure!(
            self.status_of(scale, "cross-site")? == 403,
            "another site can act"
        );
        self.asks("scale", "Scale cache to")?;
        self.browser.fill(".asking input", "1")?;
        self.photograph("asking")?;
        self.browser.click("[data-confirm]")?;
        stage.running("cache", 1)?;
        self.asks("rollback", "The image stays busybox:1.35")?;
        self.browser.click("[data-cancel]")?;
        self.confirms("rollback")?;
        stage.running("cache", 0)?;
        self.restores_and_backs_up()?;
        self.opens("node/n2")?;
        for action in ["drain", "activate"] {
            self.confirms(action)?;
        }
        let wanted = [
            "service.scale",
            "service.rollback",
            "node.drain",
            "node.activate",
        ];
        let claim = "the actions are audited";
        stage.orchctl_until(n1, "audit --caller ui --result ok", claim, |log| {
            contains(log, &wanted)
        })?;
        stage.orchctl(n1, "api enable")?;
        self.looks_as_a_viewer()?;
        self.acts_as_a_deployer()
    }

    /// Creates a token, and opens the link that `orchctl ui` prints for it.
    fn logs_in_as(&self, name: &str, rights: &str, flags: &str) -> Result<()> {
        let n1 = self.page.host;
        let file = format!("{}/{name}.context", n1.state().display());
        self.stage.orchctl(
            n1,
            &format!("token create {name} {rights} --context-file {file}"),
        )?;
        let script = format!(
            "unset DOCKER_HOST ORCH_HOST; export DOCKER_CONFIG={file}.d
             orchctl context import {name} {file} >&2
             nsenter --net={} orchctl --context {name} ui {flags}",
            lab::place::Place::Host(n1).network()?.display()
        );
        self.browser.open(lab::shell(n1, &script).ok()?.trim())
    }

    fn looks_as_a_viewer(&self) -> Result<()> {
        self.logs_in_as("guest", "--role viewer", "")?;
        self.opens("service/web/web.1")?;
        self.shows("tasks in place of logs", ".tasks", &["web.1"])?;
        self.hides("the logs", "[data-tab=Logs]")?;
        self.opens("volume/uploads")?;
        self.shows("a volume", "dialog", &["offsite", "cannot list snapshots"])?;
        self.hides("actions", "[data-action]")?;
        let audit = self
            .stage
            .orchctl(self.page.host, "audit --result refused")?;
        ensure!(!audit.contains("guest"), "{audit}");
        Ok(())
    }

    fn acts_as_a_deployer(&self) -> Result<()> {
        let (stage, n1) = (self.stage, self.page.host);
        self.logs_in_as(
            "dev",
            "--role deployer --stack blog --network ingress",
            "--actions",
        )?;
        self.shows("the deployer's stack", "#services", &["98"])?;
        let text = self.browser.value("document.body.textContent")?.to_string();
        ensure!(
            !["billing", "cache", "uploads"]
                .iter()
                .any(|it| text.contains(it)),
            "{text}"
        );
        for request in [
            "POST /services/cache/restart",
            "POST /nodes/n2/drain",
            "GET /logs/pay",
            "POST /volumes/uploads/backup",
            "POST /volumes/uploads/restore",
        ] {
            ensure!(
                self.status_of((request, "{}"), "same-origin")? == 403,
                "{request}"
            );
        }
        let status = self.status_of(("GET /details/volume/uploads", ""), "same-origin")?;
        ensure!(status == 404, "another stack's volume: {status}");
        self.opens("service/blog_s9")?;
        self.confirms("restart")?;
        let restarted = |log: &str| contains(log, &["ui:token:dev", "blog_s9", "ForceUpdate"]);
        stage.orchctl_until(n1, "audit --action restart", "it has restarted", restarted)?;
        stage.orchctl(n1, "token rm dev")?;
        self.shows(
            "that the login has ended with its token",
            "body",
            &["orchctl ui"],
        )
    }

    pub(super) fn opens(&self, choice: &str) -> Result<()> {
        self.shows("the cluster", "#services", &["Services"])?;
        self.browser
            .value(&format!("location.hash = '#/{choice}'"))
            .map(drop)
    }

    pub(super) fn asks(&self, action: &str, question: &str) -> Result<()> {
        let button = format!("[data-action={action}]:enabled");
        wait::until("the button", SOON, || self.browser.click(&button))?;
        self.shows("a question", ".asking", &[question])
    }

    pub(super) fn confirms(&self, action: &str) -> Result<()> {
        self.asks(action, "?")?;
        self.browser.click("[data-confirm]")?;
        self.hides("the question", ".asking")
    }

    /// The status of a request with the browser's login.
    pub(super) fn status_of(&self, (request, body): (&str, &str), site: &str) -> Result<u16> {
        let token = self.browser.value("localStorage.getItem('orchd-token')")?;
        let login = format!(
            "Authorization: Bearer {}",
            token.as_str().context("no login")?
        );
        Ok(self
            .page
            .send(request, &[&login, &format!("Sec-Fetch-Site: {site}")], body)?
            .status)
    }
}
