//! What a team types for an environment per branch: flags, views, forwarding and pruning.

use anyhow::Result;

use super::play_with;
use crate::guide::{self, reader::Reader};
use crate::support::harness::in_swarm;

/// Runs one function of the project's story.
fn play(part: &str) -> Result<()> {
    in_swarm(2, |stage| {
        let played = play_with(
            stage.host(1)?,
            "branch",
            "orchctl compose",
            &format!("PART={part}"),
        );
        stage.holds(part, played.map(drop))
    })
}

#[test]
fn guide_page_about_branches_works() -> Result<()> {
    in_swarm(2, |stage| {
        guide::play(stage, &Reader::new(stage.cluster.hosts())?, guide::BRANCHES)
    })
}

#[test]
fn forwarded_port_outlasts_tasks_but_not_its_token() -> Result<()> {
    play("forwarding")
}

#[test]
fn commands_know_a_sleeping_branch_and_prune_spares_what_is_in_use() -> Result<()> {
    play("sleeping")
}
