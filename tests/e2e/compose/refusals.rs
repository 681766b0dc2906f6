//! What `up` refuses, and what `down` leaves behind for that.

use anyhow::{Result, ensure};
use orch_lab::lab::Options;
use orch_lab::story::stage::contains;

use super::project;
use crate::support::harness::in_lab;

#[test]
fn up_lists_all_problems_and_notices_a_rename_after_down() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "refused")?;
        let typed = |script: &str| stage.typed(host, &project, script);
        let problems = typed("mkfifo pipe; ! orchctl compose -f problems.yaml up -d 2>&1")?;
        contains(
            &problems,
            &[
                "services.a.pid",
                "services.a.volumes",
                "services.b.restart",
                "published twice",
                "networks.front",
                "volumes.kept",
                "secrets.key",
                "secrets.token",
            ],
        )?;
        let left = typed("orchctl network ls; orchctl secret ls; orchctl config ls")?;
        ensure!(!left.contains("refused_"), "{left}");
        // The second attempt finds a service that has failed before.
        for _ in 0..2 {
            contains(&typed("! orchctl compose up -d broken 2>&1")?, &["bogus"])?;
        }

        typed("orchctl compose up -d outer")?;
        typed("orchctl compose exec -T outer sh -c 'mkdir store/db; echo row >store/db/a'")?;
        typed("orchctl compose down")?;
        contains(&typed("orchctl volume ls | grep refused_store")?, &["move"])?;

        typed("orchctl compose up -d && orchctl compose down")?;
        let refusal = typed("! DATA=./new orchctl compose up -d 2>&1")?;
        contains(&refusal, &["{./new: ./store/db}"])?;
        typed("echo 'x-orch: {moved: {./new: ./store/db}}' >>compose.yaml")?;
        typed("DATA=./new orchctl compose up -d db")?;
        contains(&typed("orchctl compose exec -T db cat /db/a")?, &["row"])
    })
}
