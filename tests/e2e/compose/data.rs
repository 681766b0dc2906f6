//! A project through updates, mistakes, and the loss of the node that has built it.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Host, Options, host};
use orch_lab::story::cluster::same;
use orch_lab::story::stage::{Stage, contains};

use super::project;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

struct Scene<'a> {
    stage: &'a Stage,
    host: Host,
    project: Project,
}

#[test]
fn project_keeps_its_writes_and_outlives_the_node_that_built_it() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(3)
    };
    in_lab_with(options, &[Fault::CutLink], |stage| {
        let host = stage.host(3)?;
        let scene = Scene {
            stage,
            host,
            project: project(host, "site")?,
        };
        scene.move_from_compose()?;
        scene.second_up_changes_nothing()?;
        scene.roll_and_roll_back()?;
        scene.keep_writes()?;
        scene.refuse_mistakes()?;
        scene.lose_the_builder()
    })
}

impl Scene<'_> {
    fn typed(&self, script: &str) -> Result<String> {
        self.stage.typed(self.host, &self.project, script)
    }

    fn says(&self, script: &str, wanted: &[&str]) -> Result<()> {
        contains(&self.typed(script)?, wanted)
    }

    fn serves(&self, place: &str, url: &str, text: &str) -> Result<()> {
        let request = || Ok(host::cmd_on(place, "curl")?.args(["-s", "-m", "3", url]));
        let claim = format!("{url} serves {text:?}");
        self.stage
            .until(place, &claim, request, |output| {
                contains(&output.stdout, &[text])
            })
            .map(drop)
    }

    fn tasks(&self) -> Result<BTreeSet<String>> {
        Ok(self
            .typed("orchctl compose ps -q")?
            .lines()
            .map(str::to_owned)
            .collect())
    }

    fn move_from_compose(&self) -> Result<()> {
        const COMPOSE: &str = "docker -H $ENGINE_HOST compose";
        self.typed(&format!("{COMPOSE} up -d writer"))?;
        self.typed(&format!(
            "{COMPOSE} exec -T writer sh -c 'echo named >/shared/a; echo anonymous >/cache/a'"
        ))?;
        self.says(
            "! orchctl compose up -d",
            &["running under Docker Compose", "site-writer-1"],
        )?;
        self.typed(&format!(
            "{COMPOSE} stop && orchctl compose up -d && {COMPOSE} rm -f"
        ))?;
        let labeled = "docker -H $ENGINE_HOST ps -f label=com.docker.compose.project=site \
                       -f label=com.docker.compose.service=writer";
        // Docker Compose does not take the tasks for its own containers.
        self.says(
            &format!("{COMPOSE} down --remove-orphans; {labeled}"),
            &["site_writer.1."],
        )?;
        self.says("orchctl compose exec reader cat /shared/a", &["named"])?;
        self.says("orchctl compose exec writer cat /cache/a", &["anonymous"])?;
        for node in ["n1", "n2", "n3"] {
            self.serves(node, "127.0.0.1:8111/build", "first build")?;
        }
        let outside = self.stage.on(
            "client",
            &format!("curl -s -m 3 {}:8111", self.host.address()),
        )?;
        ensure!(
            !outside.success(),
            "a port on loopback answers a client outside"
        );
        Ok(())
    }

    fn second_up_changes_nothing(&self) -> Result<()> {
        let before = self.tasks()?;
        let output = self.typed("touch conf/setting && orchctl compose up -d --build")?;
        ensure!(
            output.matches("is up to date").count() == 3
                && before.len() == 4
                && self.tasks()? == before
        );
        Ok(())
    }

    fn roll_and_roll_back(&self) -> Result<()> {
        self.typed(
            "echo two >conf/setting; echo 'second build' >web/build; orchctl compose up -d --build",
        )?;
        self.serves("n1", "127.0.0.1:8110/conf/setting", "two")?;
        self.serves("n1", "127.0.0.1:8110/build", "second build")?;
        self.typed("orchctl compose up -d && orchctl service rollback --quiet site_web")?;
        for replica in [1, 2] {
            self.says(
                &format!(
                    "orchctl compose exec --index {replica} web cat /www/conf/setting /www/build"
                ),
                &["one", "first build"],
            )?;
        }
        Ok(())
    }

    fn keep_writes(&self) -> Result<()> {
        const READ: &str = "orchctl compose exec writer cat /pages/index /pages/upload";
        self.typed("orchctl compose exec writer sh -c 'echo uploaded >/pages/upload'")?;
        self.says(
            "echo 'local edit' >pages/index; orchctl compose up -d writer",
            &["./pages lives in the volume", "on node n3"],
        )?;
        self.says(READ, &["local edit", "uploaded"])?;
        self.typed("orchctl compose exec writer sh -c 'echo changed >/pages/index'")?;
        let before = self.tasks()?;
        self.says(
            "echo 'local two' >pages/index; ! orchctl compose up -d --force-recreate writer",
            &["x-orch: {data: [./pages/index]}", "--sync ./pages"],
        )?;
        self.says("! orchctl compose rollback", &["a task has changed index"])?;
        ensure!(self.tasks()? == before, "a refusal has replaced tasks");
        self.says(READ, &["changed", "uploaded"])?;
        self.says(
            "orchctl compose up -d --sync ./pages writer </dev/null",
            &["overwrites these files", "pages/index"],
        )?;
        self.says(READ, &["local two", "uploaded"])
    }

    fn refuse_mistakes(&self) -> Result<()> {
        self.stage.orchctl(
            self.host,
            "service create -d --name other --replicas 0 -p 8112:80 busybox:1.35",
        )?;
        let before = self.stage.cluster.memory()?;
        for (keys, cause) in [
            (
                "network_mode: 'container:other'",
                "services.extra.network_mode: container:other is not supported",
            ),
            ("ports: ['8112:80']", "8112"),
            ("privileged: true", "--allow-privileges"),
            ("gpus: all", "gpu"),
            ("platform: linux/riscv64", "node.platform.arch==riscv64"),
            ("deploy: {labels: [orch.endpoint.afinity=x]}", "afinity"),
            ("volumes: ['./big:/big']", "exceeds the limit"),
        ] {
            let extra = format!(
                "services: {{web: {{scale: 3}}, extra: {{image: 'busybox:1.35', {keys}}}}}"
            );
            let script = format!(
                "truncate -s 2G big; echo \"{extra}\" >bad.yaml; ! orchctl compose -f compose.yaml -f bad.yaml up -d"
            );
            self.says(&script, &[cause])?;
        }
        self.says(
            "orchctl compose --dry-run up --build",
            &["Would build web", "Would deploy service site_web"],
        )?;
        same(&before, &self.stage.cluster.memory()?)
    }

    /// The services have no restart policy, and n1 and n2 have pruned their engines.
    fn lose_the_builder(&self) -> Result<()> {
        let n1 = self.stage.host(1)?;
        self.typed("orchctl compose up -d && orchctl service scale site_web=0")?;
        host::set_link(self.host, false)?;
        for number in [1, 2] {
            self.stage.engine(
                self.stage.host(number)?,
                &["system", "prune", "--all", "--force"],
            )?;
        }
        self.stage.orchctl_until(
            n1,
            "service scale -d site_web=2",
            "a manager leads",
            |text| contains(text, &["scaled"]),
        )?;
        self.stage.running("site_web", 2)?;
        self.serves("n2", "127.0.0.1:8110/build", "second build")?;
        self.serves("n2", "127.0.0.1:8110/conf/setting", "two")?;
        let rows = "compose -p site ps --format {{.Status}} writer";
        self.stage
            .orchctl_until(n1, rows, "the lost task is not up", |text| {
                ensure!(!text.contains("Up "), "{text}");
                Ok(())
            })?;
        let claim = "the image has two copies again";
        self.stage
            .orchctl_until(n1, "image ls --format {{.Copies}}.", claim, |text| {
                contains(text, &["n1, n2."])
            })
            .map(drop)
    }
}
