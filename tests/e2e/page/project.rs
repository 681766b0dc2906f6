//! The page of a project, from a laptop. The manager has no `--ui-addr`.

use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Options, proxies};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::wait::{self, secs};

use super::{Browser, PORT, Server, Visit};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

const UP: &str = "orchctl compose up --wait --sleep-after 1h";

#[test]
fn forwarded_ui_shows_a_bad_deployment_and_rolls_it_back() -> Result<()> {
    let options = Options {
        bystanders: 1,
        ..Options::swarm(2)
    };
    in_lab_with(options, &[Fault::MissingTasks], |stage| {
        let (manager, laptop) = (stage.host(1)?, stage.host(2)?);
        let pebble = Pebble::start(secs(30 * 86_400))?;
        let project = deploy(stage, &pebble)?;
        let mut visit = Visit {
            stage,
            page: Server {
                host: laptop,
                port: PORT,
            },
            browser: Browser::start(laptop)?,
        };
        visit.browser.screen(1440, 900, "light")?;
        let _operator = visit.forward("--role operator", "--actions")?;
        visit.opens_the_project()?;
        visit.sleeps_and_wakes()?;
        stage.typed(manager, &project, &format!("STATUS=500 {UP}"))?;
        visit.sees_errors_and_rolls_back()?;
        let complaints = visit.browser.complaints()?;
        ensure!(complaints.is_empty(), "{complaints:?}");

        stage.typed(manager, &project, &format!("! DATABASE=swordfish {UP}"))?;
        visit.shows("a command in an error", ".project-page", &["swordfish"])?;
        visit.photograph("project-failed")?;
        let _viewer = visit.forward("--role viewer --stack shop", "")?;
        visit.sees_no_secrets_or_actions()?;
        stage.orchctl(manager, &format!("token rm t{}", visit.page.port))?;
        visit.shows(
            "that the login has ended",
            ".door",
            &["its token was removed"],
        )
    })
}

fn deploy(stage: &Stage, pebble: &Pebble) -> Result<Project> {
    let manager = stage.host(1)?;
    pebble.point("shop.test", &manager.address())?;
    proxies::TRAEFIK.import_into(manager)?;
    let repository = manager.state().join("repository");
    Operator { stage, manager }.add_repository(&repository.to_string_lossy(), "")?;
    stage.orchctl(
        manager,
        &format!("http enable --image traefik:3 {}", pebble.flags()),
    )?;
    stage.orchctl(manager, "http middleware set packed compress")?;
    stage.orchctl(manager, "api enable")?;
    let project = Project::copy(manager, "tests/e2e/page/shop")?;
    stage.typed(manager, &project, UP)?;
    stage.orchctl(manager, "volume backup shop_data")?;
    Ok(project)
}

impl Visit<'_> {
    fn opens_the_project(&self) -> Result<()> {
        self.shows("the stack's URL", ".stack-links", &["shop.test"])?;
        self.shows("events from before its first use", ".events", &["shop_web"])?;
        self.browser.click("[data-view=Routes]")?;
        self.shows("a middleware", ".route.good", &["shop.test", "packed"])?;
        self.browser.click("[data-view=Projects]")?;
        self.shows("the project", ".project.good", &["shop", "running"])?;
        self.browser.click("[data-project=shop]")?;
        self.shows("its services", ".services", &["db", "web"])?;
        self.shows("its last backup", "[data-label='Last backup']", &["ago"])?;
        self.shows("its history", ".deployment.good", &["#1", "uid:0"])?;
        self.hides("a rollback to what runs", "[data-action=rollback]")
    }

    fn sleeps_and_wakes(&self) -> Result<()> {
        let status = self.status_of(("POST /stacks/shop/sleep", "{}"), "same-site")?;
        ensure!(status == 403, "an action of another site got {status}");
        for (action, state, tasks) in [("sleep", "asleep", 0), ("wake", "running", 1)] {
            self.confirms(action)?;
            self.shows(state, ".project-page > header .state", &[state])?;
            self.stage.running("shop_web", tasks)?;
        }
        Ok(())
    }

    fn sees_errors_and_rolls_back(&self) -> Result<()> {
        let manager = self.stage.host(1)?;
        let request = || {
            https::curl(&manager.address())
                .arg("https://shop.test/?order")
                .output()
        };
        wait::until("the project to turn red", Duration::from_mins(2), || {
            request()?;
            contains(&self.browser.text(".project-page > .bad")?, &["failing"])
        })?;
        self.shows("the share of errors", ".route.bad .refusal", &["%"])?;
        self.browser.click("[data-view=Overview]")?;
        self.shows(
            "the route as the headline",
            ".summary.bad h1",
            &["shop.test"],
        )?;
        self.photograph("failing-route")?;
        self.browser.click(".stack-row.bad [data-project=shop]")?;
        self.asks("rollback", "shop_web")?;
        self.photograph("project")?;
        let outdated = ("POST /stacks/shop/rollback?to=1", r#"{"revision": 0}"#);
        let status = self.status_of(outdated, "same-origin")?;
        ensure!(status == 409, "an outdated rollback got {status}");
        self.browser.click("[data-confirm]")?;
        self.shows("the rollback", ".deployment.good", &["Rollback to #1"])?;
        contains(&request()?.stdout, &["HTTP/2 200"])?;
        let audit = "audit --caller ui --result ok";
        self.stage
            .orchctl_until(manager, audit, "all is audited", |log| {
                contains(log, &["stack.sleep", "stack.wake", "stack.rollback"])
            })?;
        Ok(())
    }

    fn sees_no_secrets_or_actions(&self) -> Result<()> {
        let check = |selector| {
            self.shows("a hidden error", selector, &["(hidden)"])?;
            let text = self.browser.value("document.body.textContent")?.to_string();
            ensure!(
                !text.contains("swordfish") && !text.contains("orch-http"),
                "{text}"
            );
            self.hides("actions", "[data-action]")
        };
        check(".event.bad")?;
        self.browser.click("[data-project=shop]")?;
        check(".deployment.bad")?;
        self.photograph("project-viewer")?;
        self.opens("service/shop_db")?;
        check("dialog .tasks")
    }
}
