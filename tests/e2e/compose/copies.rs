//! Restored copies of a project's volumes: going back from one, and who owns one.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::story::stage::contains;

use super::project;
use crate::support::harness::in_lab;
use crate::volumes::Operator;

#[test]
fn restore_can_be_undone_and_a_copy_belongs_to_the_project_with_its_name() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let manager = stage.host(1)?;
        let (operator, project) = (Operator { stage, manager }, project(manager, "copies")?);
        let typed = |script: &str| stage.typed(manager, &project, script);
        operator.add_repository(&manager.state().join("repository").to_string_lossy(), "")?;
        typed("orchctl compose up -d --sleep-after 1h")?;
        operator.owner("main_data")?;
        typed(
            "orchctl volume backup main_data
             orchctl compose exec -T db sh -c 'echo later >/data/rows'
             orchctl volume restore -y main_data
             orchctl compose exec -T db test ! -e /data/rows",
        )?;
        let adopt = "orchctl volume adopt main_data --node n1";
        operator.says(
            &format!("{adopt}; {adopt}"),
            &["main_data continues with", "keeps its current copy"],
        )?;
        operator.will_say("orchctl exec main_db.1 cat /data/rows", &["later"])?;

        typed(
            "anonymous=$(orchctl volume ls -q | grep anon)
             orchctl volume restore $anonymous --as keepsafe
             orchctl volume restore $anonymous --as br${anonymous#main}
             orchctl volume restore main_data --as br_data
             orchctl volume restore main_data --as main_before
             orchctl volume restore main_data --as used_data
             orchctl volume restore main_data --as unused_data
             orchctl compose -p used up -d --backup off
             (cd / && orchctl compose -p used down --all --yes)
             orchctl compose -p unused down --all --yes
             orchctl stack sleep main
             orchctl compose down -v
             orchctl compose down --all --yes
             orchctl compose -p br down -v",
        )?;
        operator.says(
            r#"echo "[$(docker volume ls -q | xargs)]""#,
            &["[keepsafe main_before]"],
        )?;
        let refusal = typed("! orchctl stack deploy --detach -c compose.yaml plain 2>&1")?;
        contains(&refusal, &["x-orch.backup is not supported in a stack"])
    })
}
