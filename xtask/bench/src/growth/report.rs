//! The results of the benchmark of growth as text and as curves.

use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::client::{CREATE, ROUNDS};
use super::goals::{self, Goal};
use super::services::LIST;
use super::{Measured, Metric, Point};
use crate::curves::Curve;
use crate::machine::Machine;

/// Returns the main results as one sentence. Its factor is the time to create a service in the
/// largest cluster, divided by that time in the smallest one, measured in turns.
pub fn headline(docker: &Measured, orchd: &Measured) -> Result<String> {
    let figures = |measured: &Measured| {
        let many = measured.services.last()?;
        Some((many.size, many.get(CREATE)?, many.get(LIST)?))
    };
    let (many, created, listed) = figures(orchd).context("orchd is missing")?;
    let (_, swarm_created, swarm_listed) = figures(docker).context("Docker is missing")?;
    let growth = orchd.growth.first();
    let growth = growth.and_then(|small| Some((small.size, small.get(CREATE.as_ratio())?)));
    let (few, factor) = growth.context("the small cluster is missing")?;
    Ok(format!(
        "with {many} services, creating one takes {created:.1} ms (Docker Swarm: \
         {swarm_created:.1} ms), {factor:.2} times as long as with {few}; listing them takes \
         {listed:.0} ms (Docker Swarm: {swarm_listed:.0} ms)"
    ))
}

/// The metrics of the first of `points`, in the order in which they were measured. A point has the
/// figures for one size of the cluster.
fn metrics(points: &[Point]) -> impl Iterator<Item = Metric> {
    let first = points.first().into_iter();
    first
        .flat_map(|point| &point.figures)
        .map(|(metric, _)| *metric)
}

/// A chart for each metric: by the number of services, and then by that of waiting tasks.
pub fn curves(docker: &Measured, orchd: &Measured) -> Vec<Curve> {
    let line = |points: &[Point], metric| {
        let point = |point: &Point| Some((f64::from(point.size), point.get(metric)?));
        points.iter().filter_map(point).collect()
    };
    let mut curves = Vec::new();
    for (docker, orchd, beside) in [
        (&docker.services, &orchd.services, ""),
        (&docker.waiting, &orchd.waiting, " with pending tasks"),
    ] {
        curves.extend(metrics(orchd).map(|metric| Curve {
            title: format!("{}{beside}, {}", metric.name, metric.unit),
            lines: vec![
                ("Docker Swarm", line(docker, metric)),
                ("orchd", line(orchd, metric)),
            ],
        }));
    }
    curves
}

/// The report with all results, in Markdown. `simulated` is a finished table from another
/// benchmark: the leader's time for a change while tasks run on simulated hosts.
pub fn markdown(
    machine: &Machine,
    (docker, orchd): (&Measured, &Measured),
    simulated: &str,
) -> Result<String> {
    let mut text = format!("# Growth\n\n{}\n", machine.markdown());
    writeln!(
        text,
        "Docker Swarm and orchd run in turn on one machine, each with three managers and a \
         worker. Change latencies are medians of {ROUNDS}. Each cell is Docker Swarm / \
         orchd.\n\n## Aims\n\n\
         | what | orchd | aim | |\n|---|---|---|---|"
    )?;
    for Goal { name, figure, most } in goals::of(docker, orchd) {
        let verdict = if figure <= most { "met" } else { "**missed**" };
        writeln!(text, "| {name} | {figure:.2} | ≤ {most} | {verdict} |")?;
    }
    text += "\n## Services\n\nThe services have no tasks. For every ten there is a network, a \
             secret and a config, and two publish a port.\n\n";
    text += &table("services", &docker.services, &orchd.services)?;
    text += "\n## Large and small cluster, alternating\n\nThe time of a change in orchd's \
             largest cluster, divided by that in a small one. Both run at once and get their \
             changes alternately, because the machine's speed varies between the columns \
             above.\n\n";
    text += &table("services in the small cluster", &[], &orchd.growth)?;
    text += "\n## Pending tasks\n\nNo node meets their constraint.\n\n";
    text += &table("pending tasks", &docker.waiting, &orchd.waiting)?;
    text += "\n![chart of both tables](growth.svg)\n\n## Running tasks\n\norchd's leader alone, \
             with simulated nodes: its time for a change and all resulting work, excluding disk \
             and network.\n\n";
    text += simulated;
    text += "\n## Logs and configs\n\n";
    let [docker, orchd] = [docker, orchd].map(|measured| std::slice::from_ref(&measured.bulk));
    Ok(text + &table("tasks", docker, orchd)?)
}

/// A table with a row for each metric and a column for each number of services or of waiting tasks.
fn table(of: &str, docker: &[Point], orchd: &[Point]) -> Result<String> {
    let sizes: Vec<String> = orchd.iter().map(|point| point.size.to_string()).collect();
    let mut text = format!("| {of} | unit | {} |\n", sizes.join(" | "));
    writeln!(text, "|---|---|{}", "---|".repeat(sizes.len()))?;
    for metric in metrics(orchd) {
        let shown = |point: Option<&Point>| {
            let figure = point.and_then(|point| point.get(metric));
            figure.map_or_else(|| "–".to_owned(), |figure| format!("{figure:.2}"))
        };
        let cell = |index| {
            [docker, orchd]
                .map(|points| shown(points.get(index)))
                .join(" / ")
        };
        let cells: Vec<String> = (0..sizes.len()).map(cell).collect();
        let Metric { name, unit } = metric;
        writeln!(text, "| {name} | {unit} | {} |", cells.join(" | "))?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Example results. `figures` has the times to create a service and to list all, beside 50 and
    /// beside 10,000 services. The separately measured growth of a creation is always 1.6.
    fn measured(figures: [(f64, f64); 2]) -> Measured {
        let point = |(size, (created, listed))| Point {
            size,
            figures: vec![(CREATE, created), (LIST, listed)],
        };
        let growth = Point {
            size: 50,
            figures: vec![(CREATE.as_ratio(), 1.6)],
        };
        Measured {
            services: [50, 10_000].into_iter().zip(figures).map(point).collect(),
            growth: vec![growth],
            ..Measured::default()
        }
    }

    #[test]
    fn growth_report_compares_with_docker_swarm_and_marks_missed_aims() {
        let docker = measured([(1.0, 1.0), (4.0, 200.0)]);
        let orchd = measured([(2.0, 1.2), (3.5, 9.0)]);
        assert_eq!(
            headline(&docker, &orchd).unwrap(),
            "with 10000 services, creating one takes 3.5 ms (Docker Swarm: 4.0 ms), 1.60 times \
             as long as with 50; listing them takes 9 ms (Docker Swarm: 200 ms)"
        );
        let page = markdown(&Machine::example(), (&docker, &orchd), "").unwrap();
        for row in [
            "| services | unit | 50 | 10000 |\n|---|---|---|---|\n",
            "| create a service | ms | 1.00 / 2.00 | 4.00 / 3.50 |",
            "| create a service, 10,000 services vs. 50 | 1.60 | ≤ 1.5 | **missed** |",
            "| create a service among 10,000, vs. Docker Swarm | 0.88 | ≤ 1 | met |",
            "| list 50 services, ms more than Docker Swarm | 0.20 | ≤ 0.3 | met |",
        ] {
            assert!(page.contains(row), "{row} is not in {page}");
        }
    }

    #[test]
    fn growth_report_without_docker_swarm_has_the_figures_of_orchd_and_no_headline() {
        let (docker, orchd) = (Measured::default(), measured([(2.0, 1.0), (3.0, 9.0)]));
        assert!(headline(&docker, &orchd).is_err());
        let page = markdown(&Machine::example(), (&docker, &orchd), "").unwrap();
        assert!(page.contains("| ms | – / 2.00 | – / 3.00 |"), "{page}");
    }
}
