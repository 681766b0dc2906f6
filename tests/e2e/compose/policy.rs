//! The projects work as before with the network policy that orchd suggests for them.

use anyhow::{Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::lab::Options;
use orch_lab::lab::projects::{NGINX, POSTGRES};
use orch_lab::story::stage::contains;

use super::play_with;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// Takes the place of `orchctl compose`. The first run of a story is in audit mode, and saves the
/// suggestion before the project ends. The second one has the suggestion, and before the project
/// ends, checks that the outside and an unused port of each service are closed.
const COMPOSE: &str = r#"restricted() {
    project=$(basename "$PWD") && saved=/run/$project
    if [ ! -e $saved.yml ]; then
        services=$(sed -n '/^services:/,/^[a-z]/s/^  \([a-z.]*\):$/\1/p' compose.yaml)
        for service in $(echo "$services" | grep -vx 'host\|offline'); do
            printf '  %s: {deploy: {labels: {orch.policy.mode: audit}}}\n' $service
        done | sed '1i services:' >$saved.yml
    fi
    if [ $1 = down ] && grep -q audit $saved.yml; then
        orchctl policy suggest $project >$saved.suggested
    elif [ $1 = down ]; then
        services=$(orchctl stack services --format '{{.Name}}' $project)
        for service in $(echo "$services" | grep -v '_host$\|_offline$'); do
            orchctl policy check $service 198.51.100.1:443 && return 1
            for other in $services; do
                [ $service = $other ] || ! orchctl policy check $other $service:22 || return 1
            done
        done
    fi
    # The second run must not use the images of the first.
    [ $1 != up ] || set -- up -d --build
    orchctl compose -f compose.yaml -f $saved.yml "$@"
}"#;

#[test]
fn projects_answer_the_same_with_their_suggested_policy() -> Result<()> {
    let faults = &[
        Fault::MissingTasks,
        Fault::PolicyDenials,
        Fault::Drops(DropReason::InternalNetwork),
    ];
    in_lab_with(Options::swarm(3), faults, |stage| {
        let manager = stage.host(1)?;
        NGINX.import_into(manager)?;
        POSTGRES.import_into(manager)?;
        for (name, wanted) in [
            ("shop", r#"orch.policy.from: "app 5432/tcp""#),
            ("networks", r#"orch.policy.from: "front 80/tcp""#),
            ("uploads", r#"orch.policy.from: "none""#),
            ("migration", "orch.policy.mode: enforce"),
        ] {
            let audited = play_with(manager, name, "restricted", COMPOSE)?;
            let adopt = format!("tee /run/{name}.yml </run/{name}.suggested");
            let suggested = manager.cmd("sh")?.args(["-c", &adopt]).ok()?;
            stage.holds(&suggested, contains(&suggested, &[wanted]))?;
            let enforced = play_with(manager, name, "restricted", COMPOSE)?;
            ensure!(
                enforced == audited,
                "{name}:\n{audited}\nbut with policy\n{enforced}"
            );
        }
        Ok(())
    })
}
