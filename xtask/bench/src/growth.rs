//! Measures how the cost of a change grows with the size of a cluster.
//!
//! A virtual machine's speed can change by half within minutes, which is more than that growth. So
//! all orchestrators grow side by side, and take turns with an orchd cluster that stays small.

mod bulk;
mod client;
mod services;
mod waiting;

use anyhow::{Context, Result};

use super::in_process;
use super::report::curves::{self, Curve};
use super::report::results::Results;
use super::report::samples::{ORCHD, Samples, metric};
use super::run::Run;
use super::swarm::{self, DOCKER, Kind, Swarm};
use client::{CREATE, SHARED_NETWORK};

/// The largest number of services, and of tasks that wait.
pub const LARGEST: u32 = 10_000;
/// The name of the cluster that does not grow.
const SMALL: &str = "small cluster";

/// The samples for each number of services or of pending tasks.
type Points = Vec<(u32, Samples)>;

pub fn run(run: &mut Run, largest: u32) -> Result<Results> {
    let simulated = in_process::tables("growth")?;
    let bulk = in_new_lab(run, bulk::measure)?;
    let services = in_new_lab(run, |swarms, small| {
        services::measure(swarms, small, largest)
    })?;
    let waiting = in_new_lab(run, |swarms, small| {
        waiting::measure(swarms, small, largest)
    })?;
    let (size, last) = services.last().context("no size was measured")?;
    let [create, list] = [CREATE, services::LIST].map(|metric| {
        let [orchd, docker] = [ORCHD, DOCKER].map(|side| last.median(metric, side));
        format!("{orchd:.1} ms (Docker Swarm: {docker:.1} ms)")
    });
    let headline = format!(
        "with {size} services, creating one takes {create}, {:.2} times as long as with 10; \
         listing them takes {list}",
        last.ratio(CREATE, SMALL)
    );
    let (mut results, mut charts) = (Results::new("Growth", headline), Vec::new());
    for (points, objects) in [(&services, "services"), (&waiting, "pending tasks")] {
        for (size, samples) in points {
            results = results.table(&format!("## {size} {objects}"), samples.table());
        }
        charts.extend(curves_of(points, objects));
    }
    Ok(results
        .tables("## Running tasks on simulated nodes", simulated)
        .table("## Logs and configs", bulk.table())
        .chart(curves::svg(&charts)))
}

fn curves_of(points: &Points, objects: &str) -> Vec<Curve> {
    let all = points
        .iter()
        .take(1)
        .flat_map(|(_, samples)| &samples.series);
    Vec::from_iter(all.map(|series| {
        let metric = metric(&series.name, series.unit);
        let line = |side| {
            let medians = points
                .iter()
                .map(|(size, samples)| (f64::from(*size), samples.median(metric, side)));
            (side, medians.collect())
        };
        Curve {
            title: format!("{}, {}, by {objects}", metric.name, metric.unit),
            lines: vec![line(DOCKER), line(ORCHD)],
        }
    }))
}

/// Runs `measure` with the clusters that grow and the small one. The lab is new, so that memory
/// from earlier measurements does not count.
fn in_new_lab<T>(run: &mut Run, measure: impl FnOnce(&[Swarm], &Swarm) -> Result<T>) -> Result<T> {
    let mut kinds = run.orchestrators();
    kinds.retain(|kind| run.only.is_none() || !matches!(kind, Kind::Docker));
    kinds.insert(0, Kind::Orchd);
    let (lab, mut swarms) = swarm::start(&kinds, 4)?;
    swarms[0].name = SMALL.to_owned();
    swarms
        .iter()
        .try_for_each(|swarm| swarm.make_network(SHARED_NETWORK))?;
    let measured = measure(&swarms[1..], &swarms[0])?;
    run.end(lab).map(|()| measured)
}
