//! Imports that cannot start, that meet another one, or that are interrupted.

use anyhow::Result;
use orch_lab::lab::{Options, host};
use orch_lab::story::stage::contains;

use super::project;
use crate::support::faults::Fault;
use crate::support::harness::{in_lab, in_lab_with};

/// `importing` starts an `up`, and returns when the job of its import exists.
const PRELUDE: &str = r#"exec 2>&1
importing() {
    rm -f log; mkfifo log
    orchctl compose up -d >log 2>&1 &
    exec 3<log
    while read -r line <&3; do
        echo "$line"
        case $line in Importing*) return ;; esac
    done
    return 1
}
"#;

#[test]
fn import_that_is_held_up_or_interrupted_leaves_no_partial_data() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "import")?;
        let says = |script: &str, wanted: &[&str]| {
            let output = stage.typed(host, &project, &format!("{PRELUDE}{script}"))?;
            contains(&output, wanted)
        };
        says("mkdir stated; echo rows >stated/table", &[])?;
        stage.orchctl(host, "node update --availability pause n1")?;
        says(
            "importing; ! orchctl compose up -d; kill $!; wait $! || cat <&3",
            &["another command is importing", "it was interrupted"],
        )?;
        says(
            "orchctl compose -p other run -d db true >run.log 2>&1 &
             orchctl compose up -d || echo refused; wait $! || echo 'run too'",
            &["could not run for", "refused", "run too"],
        )?;
        says("importing; kill -KILL $!", &[])?;
        stage.orchctl(host, "node update --availability active n1")?;
        let tasks = "service ps import_orchctl-import --format {{.CurrentState}}";
        stage.orchctl_until(host, tasks, "the job has its volume", |text| {
            contains(text, &["Ready"])
        })?;
        says(
            "if orchctl compose up -d 2>steps; then exit 1; fi; grep '^  ' steps | sh -ex",
            &["down orchctl-import", "volume rm"],
        )?;
        says(
            "orchctl compose up -d && orchctl compose exec -T db cat /stated/table </dev/null",
            &["Importing ./stated", "rows"],
        )
    })
}

#[test]
fn local_files_replace_a_lost_volume_only_after_it_is_forgotten() -> Result<()> {
    let faults = &[Fault::CutLink, Fault::MembershipChange];
    in_lab_with(Options::swarm(2), faults, |stage| {
        let host = stage.host(1)?;
        let project = project(host, "import")?;
        let typed = |script: &str| stage.typed(host, &project, script);
        stage.orchctl(host, "node update --availability pause n1")?;
        typed("mkdir stated; echo rows >stated/table; orchctl compose up -d")?;
        typed("orchctl compose down")?;
        host::set_link(stage.host(2)?, false)?;
        stage.orchctl(host, "node rm --force n2")?;
        stage.orchctl(host, "node update --availability active n1")?;
        let refusal = typed("! orchctl compose up -d 2>refusal && cat refusal")?;
        contains(&refusal, &["has had data", "n2 was removed"])?;
        typed(r#"grep -o 'orchctl volume forget [^"]*' refusal | sh -ex"#)?;
        contains(&typed("orchctl compose up -d")?, &["Importing ./stated"])
    })
}
