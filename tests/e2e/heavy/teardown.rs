//! A hundred branches come and go.

use std::{env, thread};

use anyhow::{Context, Result};
use xtask_base::wait::secs;

use crate::compose::teardown::Branches;
use crate::support::harness::in_swarm;

/// The CI jobs that run at a time, each in a checkout of its own.
const JOBS: usize = 3;

/// `ORCH_BRANCHES` sets another number.
#[test]
fn hundred_branches_leave_no_volume_image_container_or_stored_object() -> Result<()> {
    let count: usize = env::var("ORCH_BRANCHES").map_or(Ok(100), |count| count.parse())?;
    in_swarm(2, |stage| {
        let branches = Branches::set_up(stage)?;
        let job = |first: usize| {
            branches.run(&format!("cp -r . ../job-{first}"))?;
            (first..count).step_by(JOBS).try_for_each(|number| {
                let lived = branches.run(&format!("cd ../job-{first}; live {number}"));
                stage.holds(&format!("branch {number} has come and gone"), lived)
            })
        };
        thread::scope(|scope| {
            let jobs = Vec::from_iter((0..JOBS).map(|first| scope.spawn(move || job(first))));
            jobs.into_iter()
                .try_for_each(|job| job.join().ok().context("a job has panicked")?)
        })?;
        // The last plans and their records stay for up to three minutes.
        branches.await_first_state(secs(240), &[])
    })
}
