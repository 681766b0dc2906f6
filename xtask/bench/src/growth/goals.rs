//! Compares orchd's figures with their aims.

use super::client::{CHANGES, CREATE, NETWORK, PUBLISH, UPDATE};
use super::services::{LEADER, LIST, MEMORY, RESTART, WORKER};
use super::{LARGEST, Measured, Metric, Point, bulk};

/// A figure that has an aim.
#[derive(Debug, Clone, PartialEq)]
pub struct Goal {
    pub name: String,
    pub figure: f64,
    /// The highest figure that meets the aim.
    pub most: f64,
}

/// The goals whose figures were measured.
#[derive(Default)]
struct Goals(Vec<Goal>);

impl Goals {
    fn add(&mut self, name: String, figure: Option<f64>, most: f64) {
        self.0
            .extend(figure.map(|figure| Goal { name, figure, most }));
    }
}

/// The figure of a metric that was measured with `size` services or waiting tasks.
fn at(points: &[Point], size: u32, metric: Metric) -> Option<f64> {
    points.iter().find(|point| point.size == size)?.get(metric)
}

fn ratio(figure: Option<f64>, baseline: Option<f64>) -> Option<f64> {
    Some(figure? / baseline?)
}

/// All goals, except those that need a figure which was not measured.
pub fn of(docker: &Measured, orchd: &Measured) -> Vec<Goal> {
    let mut goals = Goals::default();
    let own = |size, metric| at(&orchd.services, size, metric);
    let swarms = |size, metric| at(&docker.services, size, metric);
    for (metric, few) in [(CREATE, 50), (UPDATE, 50), (PUBLISH, 10), (NETWORK, 10)] {
        let growth = own(LARGEST, metric).and(at(&orchd.growth, few, metric.as_ratio()));
        let name = format!("{}, 10,000 services vs. {few}", metric.name);
        goals.add(name, growth, 1.5);
    }
    for metric @ Metric { name, .. } in [CREATE, UPDATE] {
        let compared = ratio(own(LARGEST, metric), swarms(LARGEST, metric));
        goals.add(
            format!("{name} among 10,000, vs. Docker Swarm"),
            compared,
            1.0,
        );
    }
    for metric @ Metric { name, .. } in CHANGES {
        let [many, few] = [5_000, 10].map(|size| at(&orchd.waiting, size, metric));
        goals.add(
            format!("{name}, 5,000 pending tasks vs. 10"),
            ratio(many, few),
            1.5,
        );
    }
    for (metric, most) in [(WORKER, 0.2), (LEADER, 2.0), (RESTART, 2.0)] {
        let Metric { name, unit } = metric;
        let name = format!("{name}, {unit} with 10,000 services");
        goals.add(name, own(LARGEST, metric), most);
    }
    for size in orchd.services.iter().map(|point| point.size) {
        let both = own(size, LIST).zip(swarms(size, LIST));
        let name = format!("list {size} services, ms more than Docker Swarm");
        goals.add(name, both.map(|(own, swarms)| own - swarms), 0.3);
    }
    let added = |points| Some(at(points, LARGEST, MEMORY)? - at(points, 10, MEMORY)?);
    let name = "memory that 10,000 services add to the leader, vs. Docker Swarm";
    let memory = ratio(added(&orchd.services), added(&docker.services));
    goals.add(name.to_owned(), memory, 1.0);
    add_bulk(&mut goals, &orchd.bulk);
    goals.0
}

/// Adds the goals for logs and configs. Where a time should be no longer than its baseline, the aim
/// is a ratio of 1.1, because these times vary by a tenth.
fn add_bulk(goals: &mut Goals, point: &Point) {
    for (metric, (baseline, words), most) in [
        (bulk::BESIDE_CONFIGS, (bulk::START, "without them"), 1.1),
        (bulk::LEADER_LOG, (bulk::ENGINE_LOG, "the engine's"), 2.0),
        (bulk::FOLLOWER_LOG, (bulk::ENGINE_LOG, "the engine's"), 2.0),
        (
            bulk::ALONE[1],
            (bulk::ALONE[0], "readers on the engine"),
            1.1,
        ),
        (bulk::BUSY[1], (bulk::BUSY[0], "ten on the engine"), 1.1),
    ] {
        let figure = ratio(point.get(metric), point.get(baseline));
        goals.add(format!("{}, vs. {words}", metric.name), figure, most);
    }
}
