//! The daily commands for a project with eight services, and its waking.

use anyhow::Result;
use orch_lab::lab::Host;
use orch_lab::sleep::await_stopped;

use super::{DOCKER, Scene, seconds};
use crate::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use crate::report::table::Limit;

pub const PROJECT: &str = "xtask/bench/eight";
const COMMANDS: [&str; 5] = ["up -d", "stop", "start", "restart", "down"];
const AIM: Aim = Aim::RatioBeyond(DOCKER, 0.5, Limit::AtMost(1.3));
pub const WAKING: &str = "waking";
pub const UP: &str = "`up`";
pub const RESPONSE: Metric =
    metric("first response of eight services", "s").aim(Aim::Ratio(UP, Limit::AtMost(1.0)));
const REQUEST: &str = "curl -fsS -m 120 $NODE_IP:8090/hostname";

pub fn measure(scene: &Scene, round: u32, samples: &mut Samples) -> Result<()> {
    let sides = [
        (DOCKER, &scene.single, scene.docker.as_str()),
        (ORCHD, &scene.cluster, "orchctl"),
    ];
    for (side, project, program) in in_turn(round, sides) {
        for command in COMMANDS {
            let time = seconds(project, &format!("{program} compose {command}"))?;
            samples.add(metric(&format!("`{command}`"), "s").aim(AIM), side, time);
        }
    }
    Ok(())
}

/// Both sides end with a response of the service that starts last.
pub fn wake(scene: &Scene, hosts: &[Host], samples: &mut Samples) -> Result<()> {
    let run = |script: &str| seconds(&scene.cluster, script);
    let up =
        format!("orchctl compose up -d --sleep-after 1h; until {REQUEST}; do sleep 0.01; done");
    samples.add(RESPONSE, UP, run(&up)?);
    run("orchctl stack sleep eight")?;
    await_stopped(hosts, "eight")?;
    samples.add(RESPONSE, WAKING, run(REQUEST)?);
    run("orchctl compose down").map(drop)
}
