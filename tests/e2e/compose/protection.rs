//! One setting protects a project's data, and `plan lose` predicts what then happens.

use anyhow::Result;
use orch_ebpf_common::DropReason;
use orch_lab::lab::{Options, host};
use orch_lab::story::stage::contains;

use super::project;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

#[test]
fn protected_project_recovers_as_planned_and_its_flags_outlive_down() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(3)
    };
    let faults = &[Fault::CutLink, Fault::Drops(DropReason::LeaseExpired)];
    in_lab_with(options, faults, |stage| {
        let manager = stage.host(1)?;
        let (operator, project) = (Operator { stage, manager }, project(manager, "protected")?);
        let typed = |script: &str| stage.typed(manager, &project, script);
        let repository = manager.state().join("repository");
        let refusals = typed("! orchctl compose up -d --recover-max-loss 1m 2>&1")?;
        contains(&refusals, &["secret create offsite", "must be longer than"])?;
        operator.add_repository(&repository.to_string_lossy(), "")?;
        let set = "for node in n1 n3; do orchctl node update $node --availability";
        operator.run(&format!("{set} pause; done"))?;
        let up = typed("orchctl compose up -d --recover-max-loss 2h --recover-after 15s 2>&1")?;
        contains(
            &up,
            &["Without a backup: wiki_cache (cache opts out)", "go silent"],
        )?;
        typed("orchctl compose down && orchctl compose up -d")?;
        operator.run(&format!("{set} active; done"))?;

        typed("orchctl compose exec -T db sh -c 'echo page >pages/a; echo photo >uploads/a'")?;
        // A directory joins its service's backups once its node has reported the first write.
        operator.owner("wiki_uploads-9ba88c41")?;
        let owner = operator.owner("wiki_pages")?;
        operator.run("orchctl volume backup wiki_pages")?;
        operator.says(
            "orchctl plan lose n2 | tr -s ' '",
            &[
                "wiki_cache waits no limit all of wiki_cache",
                "wiki_db is restored from its backup at least 16s",
                "of writes now, at most 2h",
                "wiki_web starts elsewhere about 4s nothing",
            ],
        )?;
        host::set_link(owner, false)?;
        operator.will_say("orchctl volume inspect wiki_pages", &["restored on"])?;
        operator.will_say(
            "orchctl exec wiki_db.1 cat pages/a uploads/a",
            &["page", "photo"],
        )?;
        let bystander = if operator.owner("wiki_pages")? == manager {
            "n3"
        } else {
            "n1"
        };
        let plan = format!("orchctl plan lose {bystander}");
        operator.says(&plan, &["goes silent", "lose their quorum"])
    })
}
