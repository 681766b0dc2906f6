//! All steps of `cargo xtask demo`, played as a test.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::story::{self, STEPS};

use crate::harness::in_watched_lab;

#[test]
fn all_steps_of_the_demo_work() -> Result<()> {
    in_watched_lab(Options::daemons(3), |stage, mut watch| {
        watch.expect_killed_tasks();
        let hosts = stage.cluster.hosts();
        // The last step removes the counters that the watch reads, so the watch ends before it.
        let last = STEPS.len() - 1;
        story::play(hosts, 0..last)?;
        watch.end()?;
        story::play(hosts, last..STEPS.len())
    })
}
