//! The user's story, for `cargo xtask demo` and the end-to-end tests.
//!
//! Each step runs commands that a user would type, and checks their output and effects. It
//! continues with the cluster that the steps before it have left. [`stage`] runs and prints the
//! commands, and [`cluster`] reads the cluster's state. Only the steps decide which results are
//! right.

pub mod cluster;
mod compose;
mod crash;
mod daily;
pub mod names;
mod overlay;
mod publish;
mod scale;
pub mod stage;
mod swarm;

use std::ops::Range;

use anyhow::{Context, Result};
use xtask_base::{interrupt, phase};

use crate::lab::Host;
use stage::Stage;

/// One step of the story.
pub struct Step {
    /// The result of this step for the user, in one line.
    pub title: &'static str,
    play: fn(&Stage) -> Result<()>,
}

/// The story, in order.
pub const STEPS: [Step; 13] = [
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
        title: "A node is lost while visitors keep coming",
        play: daily::lose_node,
    },
    Step {
        title: "A node is drained, and the database takes its volume along",
        play: daily::drain,
    },
    Step {
        title: "The project sleeps, and a visitor wakes it",
        play: daily::sleep_and_wake,
    },
    Step {
        title: "Everything is removed, and nothing is left behind",
        play: swarm::dissolve,
    },
];

/// The number of steps before the one that kills orchd.
pub const BEFORE_CRASH: usize = 8;
/// The number of steps before the one that disconnects a node.
pub const BEFORE_NODE_FAILURE: usize = 9;

/// Plays the steps with these indices in [`STEPS`], so `0..2` plays steps 1 and 2. Returns the
/// error of the first step that fails. Step 1 needs hosts that are in no swarm.
pub fn play(hosts: &[Host], steps: Range<usize>) -> Result<()> {
    play_on(|| Stage::new(hosts), steps)
}

/// Like [`play`], but prints the commands and checks only of a step that fails.
pub fn play_quietly(hosts: &[Host], steps: Range<usize>) -> Result<()> {
    play_on(|| Stage::quiet(hosts), steps)
}

fn play_on(new_stage: impl Fn() -> Stage, steps: Range<usize>) -> Result<()> {
    let chosen = (1..).zip(&STEPS).skip(steps.start).take(steps.len());
    for (number, step) in chosen {
        interrupt::check()?;
        println!("{number:2}. {}", step.title);
        let stage = new_stage();
        let played = phase::with_heartbeat(&format!("step {number}"), || (step.play)(&stage));
        interrupt::check()?;
        if played.is_err() {
            stage.print_withheld();
        }
        played.with_context(|| format!("step {number} failed"))?;
    }
    Ok(())
}
