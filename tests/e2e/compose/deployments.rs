//! The guide's page on bad deployments. The suite `proxies` has the table of bad versions.

use anyhow::Result;

use crate::guide::{self, DEPLOYMENTS, reader::Reader};
use crate::support::harness::in_swarm;

#[test]
fn version_on_localhost_fails_its_deployment_and_is_rolled_back() -> Result<()> {
    in_swarm(1, |stage| {
        guide::play(stage, &Reader::new(stage.cluster.hosts())?, DEPLOYMENTS)
    })
}
