//! Compares routes through orchd's data plane with plain networks, Docker's, and an earlier commit.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use anyhow::Result;
use xtask_base::setup;

use super::kernel;
use super::measure::{self, Round};
use super::paths::{AGAINST_EARLIER, Metric, PAIRS, Pair, Route};
use super::scene::Scene;
use crate::report::machine;
use crate::report::plot::{self, Line};
use crate::report::results::Results;
use crate::report::statistics::Summary;
use crate::report::table::{Row, Table};
use crate::run::Run;

/// The pairs with `only` in the name of a route or a metric.
pub fn select(only: Option<&str>, has_earlier: bool) -> Vec<&'static Pair> {
    let is_wanted = |pair: &&Pair| {
        let mut names = vec![pair.measured.title(), pair.baseline.title()];
        names.extend(pair.metrics.iter().map(ToString::to_string));
        only.is_none_or(|part| names.iter().any(|name| name.contains(part)))
    };
    let earlier = if has_earlier { AGAINST_EARLIER } else { &[] };
    PAIRS.iter().chain(earlier).filter(is_wanted).collect()
}

pub fn run(run: &mut Run, seconds: u32) -> Result<Results> {
    setup::bench()?;
    let wanted = select(run.only.as_deref(), run.earlier.is_some());
    let routes = Vec::from_iter(
        wanted
            .iter()
            .flat_map(|pair| [pair.baseline, pair.measured]),
    );
    println!("bench: starting the hosts and the plain networks to compare with");
    let scene = Scene::build(&routes, kernel::wireguard()?, run.earlier.as_ref())?;
    let (mut measured, mut skipped, mut probes) = (Vec::new(), Vec::new(), BTreeMap::new());
    for pair in wanted {
        if let Some(reason) = scene.lack(pair.measured).or(scene.lack(pair.baseline)) {
            skipped.push(row_of(pair).text("reason", reason.replace('\n', " ")));
            continue;
        }
        for route in [pair.baseline, pair.measured] {
            if let Entry::Vacant(entry) = probes.entry(route) {
                measure::ready(entry.insert(scene.probe(route)?), &route.title())?;
            }
        }
        measured.push((pair, Vec::new()));
    }
    // Each round measures all pairs, so that a drift of the machine's speed affects them alike.
    let mut loads = Vec::new();
    for _ in run.each_round() {
        for (pair, rounds) in &mut measured {
            loads.push(machine::load()?);
            let (baseline, route) = (&probes[&pair.baseline], &probes[&pair.measured]);
            rounds.push(measure::compare(baseline, route, pair.metrics, seconds)?);
        }
    }
    run.end(scene.lab)?;
    let load = Summary::of(loads).median;
    let note =
        format!("{seconds} s per round and kind of traffic. Median load average: {load:.2}.");
    Ok(report(&measured, &note).table("## Not measured", Table(skipped)))
}

fn row_of(pair: &Pair) -> Row {
    Row::default()
        .text("path", pair.measured.title())
        .text("compared with", pair.baseline.title())
}

fn report(measured: &[(&Pair, Vec<Round>)], note: &str) -> Results {
    let (mut rows, mut lines, mut medians) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (pair, rounds) in measured {
        for (index, metric) in pair.metrics.iter().enumerate() {
            let figures = || rounds.iter().filter_map(|round| round.get(metric));
            let [ratios, baselines, results] =
                [0, 1, 2].map(|field| Vec::from_iter(figures().map(|figures| figures[field])));
            let aim = pair
                .aims
                .iter()
                .find_map(|(of, aim)| (of == metric).then_some(*aim));
            let row = if index == 0 {
                row_of(pair)
            } else {
                Row::default()
            };
            rows.push(
                row.text("measurement", metric.to_string())
                    .samples("result", &results, None)
                    .samples("baseline", &baselines, None)
                    .samples("ratio", &ratios, aim.map(|aim| metric.limit(aim))),
            );
            let (label, span) = (
                format!(
                    "{} / {}: {metric}",
                    pair.measured.title(),
                    pair.baseline.title()
                ),
                Summary::of(ratios),
            );
            lines.push(Line { label, span, aim });
            medians.insert((pair.measured, pair.baseline, *metric), span.median);
        }
    }
    let round_trip = |route, baseline| {
        medians
            .get(&(route, baseline, Metric::P50))
            .unwrap_or(&f64::NAN)
    };
    let headline = format!(
        "a round trip between tasks takes {:.2} times as long as through Docker's overlay on two \
         nodes, and {:.2} times as long as through Docker's bridge on one",
        round_trip(Route::TaskThere, Route::DockerOverlay),
        round_trip(Route::TaskHere, Route::DockerBridge)
    );
    Results::new("Data path", headline)
        .table(note, Table(rows))
        .chart(plot::svg("ratio", &lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floating_ip_is_judged_against_the_bare_network_and_the_earlier_commit() {
        let page = |has_earlier| {
            let round = Round::from([(Metric::P50, [1.3, 20.0, 26.0])]);
            let pairs = select(Some("floating"), has_earlier).into_iter();
            let measured = Vec::from_iter(pairs.map(|pair| (pair, vec![round.clone()])));
            report(&measured, "").page("datapath", "")
        };
        let bare = "| bare underlay | p50 µs | 26 | 20 | 1.30 | ratio ≤ 1.4: met |";
        let earlier = "commit | p50 µs | 26 | 20 | 1.30 | ratio ≤ 1.02: **missed** |";
        assert!(page(true).contains(bare) && page(true).contains(earlier));
        assert!(!page(false).contains(earlier));
    }
}
