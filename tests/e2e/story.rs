//! All steps of `cargo xtask demo`, played as a test.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::story::{self, BEFORE_NODE_FAILURE, STEPS};

use crate::harness::in_watched_lab;

#[test]
fn all_steps_of_the_demo_work() -> Result<()> {
    in_watched_lab(Options::daemons(3), |stage, mut watch| {
        watch.expect_killed_tasks();
        let hosts = stage.cluster.hosts();
        // The watch has connections to the node that gets lost.
        story::play(hosts, 0..BEFORE_NODE_FAILURE)?;
        watch.end()?;
        story::play(hosts, BEFORE_NODE_FAILURE..STEPS.len())
    })
}
