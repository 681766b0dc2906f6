//! A project with a long name, on a screen of 390 px.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Daemon, Options};
use xtask_base::workspace;

use super::{Visit, WHY, log_in};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PROJECT: &str = "customer-portal-feature-checkout-v2";
/// The visible elements of a selector whose text is cut off, or broken into more than two lines.
const CRAMPED: &str = ".filter(it => it.checkVisibility()).filter(it => {
    const text = document.createRange(); text.selectNodeContents(it);
    return it.scrollWidth > it.clientWidth + 1 || text.getBoundingClientRect().height > 64;
}).map(it => it.textContent)";

#[test]
fn phone_shows_names_logs_and_the_true_state_of_a_project() -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let (manager, visit) = (stage.host(1)?, log_in(stage)?);
        stage.orchctl(manager, "service rm shop")?;
        let project = Project::copy(manager, "tests/e2e/page/portal")?;
        let compose = format!("orchctl compose -p {PROJECT}");
        let typed = |script: String| stage.typed(manager, &project, &script);
        typed(format!("{compose} up --wait"))?;
        visit.browser.screen(390, 720, "light")?;
        visit.browser.click(&format!("[data-project={PROJECT}]"))?;
        visit.shows("the project", ".services", &["payment-gateway"])?;
        visit.is_readable("project", ".service b")?;
        visit.reads_logs_and_goes_back()?;

        typed(format!("! FAULT='exit 3' {compose} up --wait"))?;
        let header = ".project-page > header";
        visit.shows("the cause", header, &["update failed", WHY])?;
        visit.is_readable("failed", ".service b, .state")?;
        typed(format!("{compose} rollback && {compose} stop"))?;
        visit.shows("that it is stopped", header, &["stopped"])?;

        typed(format!("{compose} start"))?;
        stage.host(2)?.end(Daemon::Orchd, "TERM")?;
        visit.browser.click(".service[data-name$=gateway]")?;
        visit.browser.fill(".logs input", "disk")?;
        visit.shows("what it could not search", ".log", &["cannot be read"])
    })
}

impl Visit<'_> {
    fn reads_logs_and_goes_back(&self) -> Result<()> {
        self.browser.click(".service[data-name$=gateway]")?;
        self.browser.click("dialog .chip[title]")?;
        self.shows("its log", ".log", &["disk full"])?;
        self.browser.fill(".logs input", "ERROR disk")?;
        self.hides("other lines", ".log p:nth-child(2)")?;
        self.shows("text across color codes", ".log", &["ERROR disk full"])?;
        let height = self
            .browser
            .value("document.querySelector('.log').clientHeight")?;
        ensure!(height.as_u64().context("no height")? > 300, "{height} px");
        self.is_readable("logs", "dialog h2, .logs h3, .download")?;
        self.browser.value("history.back()")?;
        self.shows("all tasks again", ".chip[aria-current=true]", &["All"])?;
        self.shows("its tabs", ".tabs", &["Tasks"])?;
        self.browser.click("[data-tab=Tasks]")?;
        self.shows("its tasks", ".tasks", &["n2", "running"])?;
        self.is_readable("tasks", ".tasks td")?;
        self.browser.value("history.back()")?;
        self.hides("the details after Back", "dialog")
    }

    fn is_readable(&self, picture: &str, selector: &str) -> Result<()> {
        let folder = workspace::target().join("lab/page");
        std::fs::create_dir_all(&folder)?;
        self.browser
            .photograph(&folder.join(format!("390-{picture}.png")))?;
        let elements = format!("[...document.querySelectorAll('{selector}')]");
        let cramped = self.browser.value(&format!("{elements}{CRAMPED}"))?;
        ensure!(cramped.as_array().is_some_and(Vec::is_empty), "{cramped}");
        let width = self.browser.value("document.documentElement.scrollWidth")?;
        ensure!(width == 390, "the page needs {width} px");
        Ok(())
    }
}
