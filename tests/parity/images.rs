//! Tags that move and registries that fail. Swarm pulls for every new task whose image has no
//! digest, and uses the local image if that fails (moby, `daemon/cluster/executor/container`).

use anyhow::Result;
use orch_lab::lab;

use crate::case::{Case, PINNED};
use crate::scenario::Scenario;

/// Sends the tag without a digest, as the SDKs do, and `service update` of CLI 29.5.
const BARE_TAG: &str = "--no-resolve-image";

#[test]
fn tag_moves() -> Result<()> {
    Scenario::new(&[
        Case::new("resolved-by-client", &[PINNED])
            .then(|service| service.update("--image {image}"))
            .should_run_version(2),
        Case::new("bare-tag", &[PINNED])
            .then(|service| service.update("--no-resolve-image --image {image}"))
            .should_run_version(2),
        Case::new("bare-tag-forced", &[BARE_TAG, "--replicas 3"])
            .then(|service| service.update("--no-resolve-image --force"))
            .should_run_version(2),
        Case::new("nothing-changes", &[BARE_TAG])
            .then(|service| service.update("--no-resolve-image --image {image}")),
        // A crash is not a deployment.
        Case::new("crash", &[BARE_TAG]).then(|service| service.crash()),
    ])
    .fault(|cluster| cluster.push("latest", &["ENV VERSION=2"]))
    .compare()
}

#[test]
fn registry_is_unreachable() -> Result<()> {
    const LIMITED: &str = "--restart-max-attempts 2";
    Scenario::new(&[
        Case::new("crash", &[LIMITED]).then(|service| service.crash()),
        Case::new("same-tag", &[LIMITED, PINNED]).then(|service| service.update("--image {image}")),
        Case::new("bare-tag-forced", &[LIMITED, PINNED, BARE_TAG])
            .then(|service| service.update("--force")),
        Case::new("new-tag", &[LIMITED]).then(|service| service.update("--image {image}-next")),
    ])
    .fault(|cluster| {
        cluster.working_hosts().try_for_each(|host| {
            let route = host.cmd("ip")?.words("route add unreachable");
            route.arg(lab::switch_address()).ok().map(drop)
        })
    })
    .compare()
}
