//! `orchctl ui --forward`, and what its port refuses.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, place::Place};
use xtask_base::cmd::Background;

use super::Visit;

impl Visit<'_> {
    /// Runs the command beside the browser, and opens its link. With the `rights` of a new token,
    /// it uses that token's context, and otherwise the socket of n1.
    pub(super) fn forward(&mut self, rights: &str, flags: &str) -> Result<(Background, String)> {
        self.page.port += 1;
        let (manager, port) = (self.stage.host(1)?, self.page.port);
        let mut script = String::new();
        if !rights.is_empty() {
            let file = format!("{}/{port}.context", manager.state().display());
            script = format!(
                "set -e; orchctl token create t{port} {rights} --context-file {file} >&2
                 unset DOCKER_HOST ORCH_HOST; export DOCKER_CONFIG={file}.d
                 orchctl context import prod {file} >&2; export DOCKER_CONTEXT=prod"
            );
        }
        let script = format!(
            "{script}\nexec nsenter --net={} orchctl ui --forward --port {port} {flags}",
            Place::Host(self.page.host).network()?.display()
        );
        let mut process = lab::shell(manager, &script).background()?;
        let link = process.line()?.context("orchctl has printed no link")?;
        ensure!(link.starts_with("http://127.0.0.1:"), "{link}");
        let foreign = self.post_key(&link, "127.0.0.1:1")?;
        self.answers("a login from another port", &foreign, 403)?;
        self.browser.open(&link)?;
        self.shows("the cluster", ".host[data-name=n1]", &["leader"])?;
        Ok((process, link))
    }

    pub(super) fn logs_in_to_a_forwarded_ui(mut self) -> Result<()> {
        let (_process, link) = self.forward("", "")?;
        self.opens("service/pay")?;
        self.shows("forwarded logs", ".log", &["green news"])?;
        self.hides("actions", "[data-action]")?;
        let again = self.post_key(&link, &self.page.address())?;
        self.answers("a second login with the same link", &again, 403)?;
        let view = self.page.send("GET /view", &[], "")?;
        self.answers("a view without a login", &view, 401)?;
        let misled = self.page.send_as("other.example", "GET /", &[], "")?;
        self.answers("a request for another name", &misled, 421)?;
        let document = self.page.send("GET /", &[], "")?;
        ensure!(
            document
                .header("Content-Security-Policy")?
                .contains("default-src 'none'")
        );
        let status = self.status_of(("POST /services/web/restart", "{}"), "same-origin")?;
        ensure!(status == 403, "an action without --actions got {status}");
        Ok(())
    }
}
