//! Imports that cannot start, that meet another one, or that are interrupted.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::story::stage::contains;

use super::project;
use crate::harness::in_lab_with_faults;

/// `importing` starts an `up`, and returns when the job of its import exists.
const PRELUDE: &str = r#"exec 2>&1
importing() {
    orchctl compose up -d >log 2>&1 &
    until grep -q Importing log; do kill -0 $! || { cat log; return 1; }; sleep 0.1; done
}
"#;

#[test]
fn import_that_is_held_up_or_interrupted_leaves_no_partial_data() -> Result<()> {
    in_lab_with_faults(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "import")?;
        let says = |script: &str, wanted: &[&str]| {
            let output = stage.typed(host, &project, &format!("{PRELUDE}{script}"))?;
            contains(&output, wanted)
        };
        says("mkdir stated; echo rows >stated/table", &[])?;
        stage.orchctl(host, "node update --availability pause n1")?;
        says(
            "importing; ! orchctl compose up -d; kill $!; wait $! || cat log",
            &["another command is importing", "it was interrupted"],
        )?;
        says(
            "orchctl compose -p other run -d db true >run.log 2>&1 &
             orchctl compose up -d || echo refused; wait $! || echo 'run too'",
            &["could not run for", "refused", "run too"],
        )?;
        says("importing; kill -KILL $!", &[])?;
        stage.orchctl(host, "node update --availability active n1")?;
        says(
            r#"until docker -H $ENGINE_HOST ps -a | grep orchctl-import; do sleep 0.1; done
            if orchctl compose up -d 2>steps; then exit 1; fi
            cat steps
            grep '^  ' steps | while read -r step; do
                until DOCKER_HOST=$ENGINE_HOST sh -c "$step"; do sleep 0.2; done
            done"#,
            &["service rm", "docker volume rm", "config rm"],
        )?;
        says(
            "orchctl compose up -d && orchctl compose exec -T db cat /stated/table </dev/null",
            &["Importing ./stated", "rows"],
        )
    })
}
