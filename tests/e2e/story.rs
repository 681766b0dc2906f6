//! All steps of `cargo xtask demo`, played as a test.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::story::{self, BEFORE_NODE_FAILURE, STEPS};

use crate::support::faults::Fault;
use crate::support::harness::in_watched_lab;

#[test]
fn all_steps_of_the_demo_work() -> Result<()> {
    in_watched_lab(Options::daemons(3), |stage, watch| {
        watch.expect_killed_tasks();
        let hosts = stage.cluster.hosts();
        story::play(hosts, 0..BEFORE_NODE_FAILURE)?;
        watch.allow(Fault::CutLink)?;
        // The last step removes the counters that the watch reads.
        let last = STEPS.len() - 1;
        story::play(hosts, BEFORE_NODE_FAILURE..last)?;
        watch.check_drops()?;
        story::play(hosts, last..STEPS.len())
    })
}
