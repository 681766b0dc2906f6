//! The user's story in ten steps, for `cargo xtask demo` and the end-to-end tests.
//!
//! Each step runs commands that a user would type, and checks their output and effects. It
//! continues with the cluster that the steps before it have left. [`stage`] runs and prints the
//! commands, and [`cluster`] reads the cluster's state. Only the steps decide which results are
//! right.

pub mod cluster;
mod compose;
mod crash;
pub mod names;
mod overlay;
mod publish;
mod scale;
pub mod stage;
mod swarm;

use std::ops::Range;

use anyhow::{Context, Result};
use xtask_base::interrupt;

use crate::lab::Host;
use stage::Stage;

/// One step of the story.
pub struct Step {
    /// The result of this step for the user, in one line.
    pub title: &'static str,
    play: fn(&Stage) -> Result<()>,
}

/// The story, in order.
pub const STEPS: [Step; 10] = [
    Step {
        title: "Three hosts become one swarm",
        play: swarm::form,
    },
    Step {
        title: "A Compose project runs on all nodes, unchanged and without a registry",
        play: compose::deploy,
    },
    Step {
        title: "A service runs, and can be listed and inspected",
        play: publish::create,
    },
    Step {
        title: "A published port answers on every host",
        play: publish::publish,
    },
    Step {
        title: "Services find and reach each other by name, and ping works",
        play: overlay::meet,
    },
    Step {
        title: "Scaling, a killed task, and a service without tasks",
        play: scale::scale,
    },
    Step {
        title: "One-off containers join the network, and run once",
        play: overlay::one_off,
    },
    Step {
        title: "dnsrr: a name with the addresses of all tasks",
        play: overlay::dnsrr,
    },
    Step {
        title: "Traffic goes on while orchd is killed",
        play: crash::kill_orchd,
    },
    Step {
        title: "Everything is removed, and nothing is left behind",
        play: swarm::dissolve,
    },
];

/// Plays the steps with these indices in [`STEPS`], so `0..2` plays steps 1 and 2. Returns the
/// error of the first step that fails. Step 1 needs hosts that are in no swarm.
pub fn play(hosts: &[Host], steps: Range<usize>) -> Result<()> {
    let stage = Stage::new(hosts);
    let chosen = (1..).zip(&STEPS).skip(steps.start).take(steps.len());
    for (number, step) in chosen {
        println!("\nStep {number}: {}", step.title);
        let played = interrupt::check().and_then(|()| (step.play)(&stage));
        println!(
            "{} step {number}: {}",
            if played.is_ok() { "✓" } else { "✗" },
            step.title
        );
        played.with_context(|| format!("step {number} failed"))?;
    }
    Ok(())
}
