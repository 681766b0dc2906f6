//! The views of volumes, routes and addresses, with a backup and a restore.

use anyhow::{Result, ensure};
use orch_lab::story::stage::contains;
use serde_json::json;

use super::Visit;
use crate::volumes::Operator;

impl Visit<'_> {
    fn operator(&self) -> Operator<'_> {
        Operator {
            stage: self.stage,
            manager: self.page.host,
        }
    }

    pub(super) fn sees_the_other_views(&self) -> Result<()> {
        let (operator, web) = (self.operator(), self.stage.cluster.only("web")?);
        self.stage.script(&web, "echo saved >/data/note")?;
        let size = operator.run("orchctl volume ls --format {{.Size}}")?;
        operator.run("orchctl service update -d --label-add orch.http.80.hosts=web.test web")?;
        for (view, row, facts) in [
            ("Volumes", ".volume", ["uploads", size.trim(), "not set up"]),
            (
                "Routes",
                ".route.bad",
                ["https://web.test", "web:80", "http enable"],
            ),
            (
                "Addresses",
                ".address.good",
                ["203.0.113.50", "route", "n1, n2"],
            ),
        ] {
            self.browser.click(&format!("[data-view={view}]"))?;
            self.shows(view, row, &facts)?;
        }
        self.browser.value("history.go(-3)")?;
        self.shows("the overview again", ".headers", &["State", "Memory"])?;
        let repository = self.page.host.state().join("repository");
        operator.add_repository(&repository.display().to_string(), "")?;
        // restic takes seconds, so the first backup runs beside the next steps.
        operator.run(
            "orchctl service update -d --label-rm orch.http.80.hosts web \
             --label-add orch.volumes.backup.to=offsite --label-add orch.volumes.consistency=none
             orchctl volume backup -d uploads",
        )?;
        Ok(())
    }

    /// The CLI's output for scripts and shells, about the same objects.
    pub(super) fn reads_them_with_the_cli(&self) -> Result<()> {
        let complete = "ORCHCTL_COMPLETE=fish orchctl -- orchctl";
        for (script, wanted) in [
            (
                "! orchctl volume backup upload",
                r#"did you mean "uploads""#,
            ),
            // A name such as "db" can also be the beginning of an ID.
            (
                "! orchctl service inspect s336",
                r#"did you mean "billing_s336""#,
            ),
            ("orchctl volume ls --format json", r#""BackupAt":"2"#),
            ("orchctl plan lose n2 --format json", r#"{"Steps":[{"#),
            ("orchctl doctor --format json || true", r#""Result":"ok""#),
            ("orchctl api status --format json", r#""Enabled":false"#),
            (
                "orchctl policy check --format json shop web:80",
                r#""Allowed":true"#,
            ),
            (&format!("{complete} volume backup u"), "uploads"),
            (&format!("{complete} address rm 2"), "203.0.113.50"),
        ] {
            self.operator().says(script, &[wanted])?;
        }
        Ok(())
    }

    /// Needs an admin's login with actions.
    pub(super) fn restores_and_backs_up(&self) -> Result<()> {
        let (stage, web) = (self.stage, self.stage.cluster.only("web")?);
        stage.script(&web, "echo later >/data/note")?;
        self.opens("volume/uploads")?;
        self.asks("restore", "Replace the data of uploads")?;
        let effects = ["tasks of web restart", "stays on n1"];
        self.shows("what a restore replaces", ".asking", &effects)?;
        self.photograph("restore")?;
        let restore = "POST /volumes/uploads/restore?snapshot=0123abcd&repository=offsite";
        let outdated = json!({"volumes": {"uploads": "old"}, "moves": false, "services": ["web"]});
        for (site, wanted) in [("same-origin", 409), ("cross-site", 403)] {
            let status = self.status_of((restore, &outdated.to_string()), site)?;
            ensure!(status == wanted, "{site}: {status}");
        }
        self.browser.click("[data-confirm]")?;
        self.shows("the restore's end", ".history .good", &["restore"])?;
        self.operator()
            .will_say("orchctl exec web cat /data/note", &["saved"])?;
        self.asks("backup", "Saves uploads to offsite")?;
        self.browser.click("[data-confirm]")?;
        let audit = "audit --caller ui --result ok --object uploads";
        stage.orchctl_until(self.page.host, audit, "both are audited", |log| {
            contains(log, &["volume.backup", "volume.restore"])
        })?;
        Ok(())
    }
}
