//! Networks and volumes that another project also declares, or whose settings change.

use anyhow::Result;
use orch_lab::lab::Options;

use super::{compare, play};
use crate::support::harness::in_lab;

#[test]
fn projects_share_a_network_and_a_volume_as_under_docker_compose() -> Result<()> {
    compare(&["sharing"])
}

#[test]
fn changed_network_or_volume_is_applied_or_refused() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let story = play(stage.host(1)?, "redeclared", "orchctl compose")?;
        stage.holds(
            &format!("each change is applied or refused:\n{story}"),
            Ok(()),
        )
    })
}
