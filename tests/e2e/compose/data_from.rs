//! `up --data-from`: each kind of volume, the grant, the confinement, and a restore drill.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::lab::projects::{POSTGRES, Project};
use orch_lab::story::stage::{Stage, contains};

use crate::guide::{self, BRANCH_DATA, reader::Reader};
use crate::support::faults::Fault;
use crate::support::harness::{in_lab_with, in_swarm};
use crate::volumes::Operator;

const ROWS: &str = "exec -T app cat /named/row /anonymous/row /uploads/row /code/version | xargs";

struct Scene<'a> {
    operator: Operator<'a>,
    project: Project,
}

impl<'a> Scene<'a> {
    /// Deploys `staging`, with a row in each of its volumes.
    fn new(stage: &'a Stage) -> Result<Self> {
        let manager = stage.host(1)?;
        let scene = Self {
            operator: Operator { stage, manager },
            project: Project::copy(manager, "tests/e2e/compose/staging")?,
        };
        scene.operator.add_repository(&scene.repository(), "")?;
        scene.says(
            "orchctl compose up -d; orchctl compose up -d --renew-anon-volumes app
             for d in named anonymous uploads; do
                 orchctl compose exec -T app sh -c \"echo $d >/$d/row\"
             done
             orchctl compose exec -T app cp /named/row /code/cached
             orchctl compose exec -T cache touch /cache/row; echo branch >code/version",
            &[],
        )?;
        Ok(scene)
    }

    fn repository(&self) -> String {
        self.operator
            .manager
            .state()
            .join("repository")
            .display()
            .to_string()
    }

    fn says(&self, script: &str, wanted: &[&str]) -> Result<()> {
        contains(
            &self
                .operator
                .stage
                .typed(self.operator.manager, &self.project, script)?,
            wanted,
        )
    }
}

#[test]
fn deployer_branches_with_data_and_its_own_code_and_cannot_call_out() -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::PolicyDenials], |stage| {
        let (scene, address) = (Scene::new(stage)?, stage.host(1)?.address());
        let busybox = xtask_base::busybox::program().display().to_string();
        scene.says(
            &format!("{busybox} httpd -p 9025 -h code </dev/null >/dev/null 2>&1"),
            &[],
        )?;
        scene.says(
            "orchctl api enable
             orchctl token create ci --role deployer --stack 'pr-*' --context-file ci.context
             orchctl context import ci ci.context",
            &[],
        )?;
        let branch = "env -u DOCKER_HOST -u ORCH_HOST NODE=n2 orchctl -c ci compose -p pr-1";
        let up = format!("{branch} up -d --data-from staging --ports none --sleep-after 1h");
        scene.says(&format!("! {up}"), &["--data-from"])?;
        scene.says("orchctl token update ci --data-from-add staging", &[])?;
        scene.says(
            &up,
            &[
                "pr-1_named from staging_named",
                "does not serve staging.example.com",
                "--egress open",
            ],
        )?;
        scene.says(
            &format!("{branch} {ROWS}"),
            &["named anonymous uploads branch"],
        )?;
        scene.says(&format!("{branch} exec -T cache test ! -e /cache/row"), &[])?;
        scene.says(
            "orchctl volume inspect pr-1_named",
            &["\"NextBackup\": null", "moved to n2"],
        )?;
        scene.says("orchctl audit", &["volume.clone"])?;

        let call = |port| {
            format!("{branch} run --rm -T cache wget -qO- {address}:{port}/version </dev/null")
        };
        for port in [9025, 30080] {
            scene.says(&format!("! {}", call(port)), &["refused"])?;
        }
        scene.says(
            &format!("{branch} exec -T app sh -c 'echo changed >/named/row'; {up}"),
            &["pr-1_app is up to date"],
        )?;
        scene.says(&format!("! {up} 2>&1 | grep loses"), &[])?;
        scene.says(
            &format!("{branch} up -d --egress open; {}", call(30080)),
            &["\nstaging"],
        )?;
        scene.says(&call(9025), &["branch"])?;
        scene.says(
            &format!("{branch} {ROWS}"),
            &["changed anonymous uploads branch"],
        )?;
        scene.says(
            &format!("{branch} down -v; {up}; {branch} {ROWS}"),
            &["named anonymous uploads branch"],
        )?;
        scene.says(
            &format!("orchctl compose {ROWS}"),
            &["named anonymous uploads staging"],
        )
    })
}

#[test]
fn drill_passes_only_on_data_that_it_has_just_restored() -> Result<()> {
    in_lab_with(Options::swarm(1), &[], |stage| {
        let scene = Scene::new(stage)?;
        let drill = "orchctl compose -p drill up --data-from staging@backup --ports none --exit-code-from check check";
        scene.says(
            "orchctl volume backup staging_named; orchctl compose exec -T app rm /named/row",
            &[],
        )?;
        scene.says(drill, &["drill_named from snapshot", "are not restored"])?;
        scene.says(&format!("! {drill}"), &["would not be restored"])?;
        let damage = format!(
            "find {}/data -type f -exec truncate -s 0 {{}} +",
            scene.repository()
        );
        scene.says(&format!("orchctl compose -p drill down -v; {damage}"), &[])?;
        for _ in 0..2 {
            scene.says(&format!("! {drill}"), &["copying staging_named has failed"])?;
        }
        scene.says(
            "orchctl compose -p drill down -v; ! orchctl volume ls -q | grep drill",
            &[],
        )
    })
}

#[test]
fn guide_page_tries_a_migration_on_a_copy_and_undoes_it_in_staging() -> Result<()> {
    in_swarm(1, |stage| {
        POSTGRES.import_into(stage.host(1)?)?;
        guide::play(stage, &Reader::new(stage.cluster.hosts())?, BRANCH_DATA)
    })
}
