//! Measures changes in a cluster with more and more tasks that no node can run.

use anyhow::{Result, ensure};
use serde_json::json;
use xtask_base::wait;

use super::client::{CHANGES, Client, TURNS, service, take_turns, tasks_of};
use super::{LARGEST, Points, SMALL};
use crate::report::samples::{Aim, ORCHD, Samples};
use crate::report::table::Limit;
use crate::swarm::{LONG, Swarm};

/// Numbers of waiting tasks at which changes are measured.
const SIZES: [u32; 4] = [10, 1_000, 5_000, LARGEST];

pub fn measure(swarms: &[Swarm], small: &Swarm, largest: u32) -> Result<Points> {
    add_tasks(&Client::of(small)?, SIZES[0])?;
    let mut points = Points::new();
    for size in SIZES.into_iter().filter(|size| *size <= largest) {
        println!("bench: {size} pending tasks");
        let added = size - points.last().map_or(0, |(size, _)| *size);
        take_turns(1, swarms, |client| add_tasks(client, added))?;
        let mut samples = Samples::of(ORCHD);
        take_turns(TURNS, [small].into_iter().chain(swarms), |client| {
            client.changes(&mut samples)
        })?;
        if size == 5_000 {
            for metric in CHANGES {
                samples.aim(metric, Aim::Ratio(SMALL, Limit::AtMost(1.5)));
            }
        }
        points.push((size, samples));
    }
    Ok(points)
}

/// Creates a service with this number of tasks, and waits until each has the status "no suitable
/// node".
fn add_tasks(client: &Client, tasks: u32) -> Result<()> {
    let name = format!("waiting{tasks}");
    let mut spec = service(&name);
    spec["Mode"]["Replicated"]["Replicas"] = json!(tasks);
    client.create("services", &spec)?;
    wait::until("all tasks to wait", LONG, || {
        let list = client.api.text("GET", &tasks_of(&name), "")?;
        let waiting = list.matches("no suitable node").count();
        ensure!(waiting == tasks as usize, "{waiting} of {tasks}");
        Ok(())
    })
}
