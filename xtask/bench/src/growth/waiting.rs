//! Measures changes in a cluster with more and more tasks that no node can run.

use anyhow::{Result, ensure};
use serde_json::json;
use xtask_base::wait;

use super::Point;
use super::client::{CHANGES, Client, ROUNDS, Times, service, tasks_of};
use crate::swarm::{LONG, Swarm};

/// Numbers of waiting tasks at which changes are measured.
const SIZES: [u32; 5] = [10, 100, 1_000, 5_000, super::LARGEST];

pub fn measure(swarm: &Swarm, largest: u32) -> Result<Vec<Point>> {
    let client = Client::prepare(swarm)?;
    let mut points: Vec<Point> = Vec::new();
    for size in SIZES.into_iter().filter(|size| *size <= largest) {
        add_tasks(&client, size - points.last().map_or(0, |last| last.size))?;
        let mut point = Point::at(size);
        let mut times = Times::default();
        client.changes(0..ROUNDS, &mut times)?;
        times.add_medians(&CHANGES, &mut point)?;
        points.push(point);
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
