//! The results of `cargo xtask bench datapath`, as a table and a picture for people, and as JSON
//! for programs. The only decision of this module is whether an aim is met.

use anyhow::{Context, Result};
use serde::Serialize;

use super::machine::Machine;
use super::measure::Round;
use super::paths::{Metric, Pair, Route};
use super::plot::{self, Line};
use super::statistics::{Comparison, Summary};

/// Results of a whole run.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The machine that was measured.
    pub machine: Machine,
    /// Seconds for which each kind of traffic was measured.
    pub seconds: u32,
    /// Results of all pairs.
    pub results: Vec<PairResult>,
    /// The pairs that this machine cannot measure.
    pub not_measured: Vec<NotMeasured>,
}

/// Two routes that were not compared, because this machine lacks one of them.
#[derive(Debug, Serialize)]
pub struct NotMeasured {
    /// Name of the route that would be judged.
    pub measured: String,
    /// Name of the route that would be the baseline.
    pub baseline: String,
    /// The reason why this machine cannot measure the pair of routes, on one line.
    pub reason: String,
}

impl NotMeasured {
    /// Notes that a pair was left out. The lines of `reason` are joined.
    pub fn new(pair: &Pair, reason: &str) -> Self {
        Self {
            measured: pair.measured.title(),
            baseline: pair.baseline.title(),
            reason: reason.lines().collect::<Vec<_>>().join(" "),
        }
    }
}

/// All rounds of the comparison of two routes, and their summary.
#[derive(Debug, Serialize)]
pub struct PairResult {
    /// Name of the route that is judged.
    pub measured: String,
    /// Name of the route that is the baseline.
    pub baseline: String,
    /// The measurements of each round, in the order in which they were taken.
    pub rounds: Vec<Round>,
    /// The summary of the rounds: one row for each metric of the pair that was measured.
    pub rows: Vec<Row>,
}

/// One metric of a pair.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The quantity that this row compares, such as throughput.
    pub metric: Metric,
    /// The metric's values on both routes and their ratios, each summarised over all rounds.
    #[serde(flatten)]
    pub comparison: Comparison,
    /// Aim for the median ratio: an upper limit if less is better for this metric, otherwise a
    /// lower limit. `None` if this metric has no aim.
    pub aim: Option<f64>,
    /// Whether the median ratio meets the aim; `None` if this metric has no aim.
    pub hit: Option<bool>,
}

impl PairResult {
    /// Summarises the rounds in which a pair of routes was compared.
    pub fn new(pair: &Pair, rounds: Vec<Round>) -> Self {
        let rows = pair.metrics.iter().filter_map(|&metric| {
            let figures = rounds.iter().filter_map(|round| round.figures.get(&metric));
            let comparison = Comparison::of(figures.copied())?;
            let aim = pair
                .aims
                .iter()
                .find_map(|&(of, aim)| (of == metric).then_some(aim));
            Some(Row {
                metric,
                comparison,
                aim,
                hit: aim.map(|aim| metric.meets(comparison.ratio.median, aim)),
            })
        });
        Self {
            measured: pair.measured.title(),
            baseline: pair.baseline.title(),
            rows: rows.collect(),
            rounds,
        }
    }
}

impl Row {
    fn cells(&self) -> String {
        let figures = &self.comparison;
        let aim = self.aim.map(|aim| self.metric.bound(aim));
        let hit = match self.hit {
            Some(true) => "met",
            Some(false) => "**missed**",
            None => "",
        };
        format!(
            "{} | {} | {} | {} | {} | {hit}",
            self.metric,
            span(figures.baseline, 1),
            span(figures.measured, 1),
            span(figures.ratio, 2),
            aim.unwrap_or_default()
        )
    }
}

impl Report {
    /// The main results as one sentence: round trips between tasks, compared with Docker's own
    /// networks.
    pub fn headline(&self) -> Result<String> {
        let overlay = self.round_trip(Route::TaskThere, Route::DockerOverlay)?;
        let bridge = self.round_trip(Route::TaskHere, Route::DockerBridge)?;
        Ok(format!(
            "a round trip between tasks takes {overlay:.2} times as long as through Docker's \
             overlay on two nodes, and {bridge:.2} times as long as through Docker's bridge on one"
        ))
    }

    /// The ratio of the round trip time ([`Metric::P50`]) of `measured` to that of `baseline`, as
    /// the median of all rounds. Fails if this pair of routes was not measured.
    fn round_trip(&self, measured: Route, baseline: Route) -> Result<f64> {
        let (measured, baseline) = (measured.title(), baseline.title());
        let mut results = self.results.iter();
        let pair = results.find(|pair| pair.measured == measured && pair.baseline == baseline);
        let row = pair.and_then(|pair| pair.rows.iter().find(|row| row.metric == Metric::P50));
        let row = row.with_context(|| format!("not measured: {measured}, against {baseline}"))?;
        Ok(row.comparison.ratio.median)
    }

    /// The whole report in Markdown: the machine, the table and the number of aims that were hit.
    pub fn markdown(&self) -> String {
        let loads = self.results.iter().flat_map(|result| &result.rounds);
        let load = Summary::of(loads.map(|round| round.load)).map_or_else(String::new, |load| {
            format!(
                "{:.2} (median; {:.2} to {:.2})",
                load.median, load.min, load.max
            )
        });
        let rounds = self.results.iter().map(|result| result.rounds.len()).min();
        let mut text = format!(
            "# Data path\n\n{}- Load average before each measurement: {load}\n\
             - {} comparisons each, {} s per kind of traffic. Client, servers and all nodes share \
             this machine, so Gbit/s reflects CPU cost, not wire speed.\n\n",
            self.machine.markdown(),
            rounds.unwrap_or_default(),
            self.seconds,
        );
        text.push_str(&self.table());
        text.push_str(&format!("\n{}\n", self.verdict()));
        if !self.not_measured.is_empty() {
            text.push('\n');
        }
        for pair in &self.not_measured {
            text.push_str(&format!(
                "- {}, against {}: not measured, because {}\n",
                pair.measured, pair.baseline, pair.reason
            ));
        }
        text.push_str("\n![chart of the ratios](datapath.svg)\n");
        text
    }

    /// The table in Markdown: medians, with the smallest and the largest value.
    pub fn table(&self) -> String {
        let mut text = String::from(
            "| what | against | | baseline | measured | ratio | aim | |\n\
             |---|---|---|---|---|---|---|---|\n",
        );
        for result in &self.results {
            for (position, row) in result.rows.iter().enumerate() {
                let (measured, baseline) = if position == 0 {
                    (result.measured.as_str(), result.baseline.as_str())
                } else {
                    ("", "")
                };
                text.push_str(&format!("| {measured} | {baseline} | {} |\n", row.cells()));
            }
        }
        text
    }

    /// An SVG picture of the ratios, with a line for each metric of each pair of routes.
    pub fn plot(&self) -> String {
        let lines = self.results.iter().flat_map(|result| {
            result.rows.iter().map(|row| Line {
                label: format!("{}: {}", result.measured, row.metric),
                span: row.comparison.ratio,
                aim: row.aim,
            })
        });
        plot::svg("ratio", &lines.collect::<Vec<_>>())
    }

    /// A text that counts the aims, such as `1 of 2 aims hit, 1 missed`.
    pub fn verdict(&self) -> String {
        let verdicts = self.results.iter().flat_map(|result| &result.rows);
        let verdicts: Vec<bool> = verdicts.filter_map(|row| row.hit).collect();
        let hit = verdicts.iter().filter(|hit| **hit).count();
        format!(
            "{hit} of {} aims met, {} missed",
            verdicts.len(),
            verdicts.len() - hit
        )
    }
}

fn span(summary: Summary, digits: usize) -> String {
    let Summary { median, min, max } = summary;
    format!("{median:.digits$} ({min:.digits$}–{max:.digits$})")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::Figures;

    fn round(p50_us: f64, gbit_per_s: f64) -> Round {
        let figures = [
            (Metric::P50, (10.0, p50_us)),
            (Metric::P99, (20.0, 2.0 * p50_us)),
            (Metric::Throughput, (10.0, gbit_per_s)),
        ];
        let figures = figures.map(|(metric, pair)| (metric, Figures::from(pair)));
        Round {
            load: 0.5,
            figures: figures.into(),
        }
    }

    fn report() -> Report {
        let pair = Pair {
            baseline: Route::Underlay,
            measured: Route::TaskThere,
            metrics: &[Metric::P50, Metric::P99, Metric::Throughput],
            aims: &[(Metric::P50, 1.12), (Metric::Throughput, 0.90)],
        };
        let rounds = [(11.0, 8.0), (12.0, 7.0), (10.5, 6.0)].map(|(p50, gbit)| round(p50, gbit));
        Report {
            machine: Machine::example(),
            seconds: 3,
            results: vec![PairResult::new(&pair, rounds.to_vec())],
            not_measured: Vec::new(),
        }
    }

    #[test]
    fn table_shows_which_aims_are_hit() {
        let expected = "\
| what | against | | baseline | measured | ratio | aim | |
|---|---|---|---|---|---|---|---|
| task to task, other node | bare underlay | p50 µs | 10.0 (10.0–10.0) | 11.0 (10.5–12.0) | \
1.10 (1.05–1.20) | ≤ 1.12 | met |
|  |  | p99 µs | 20.0 (20.0–20.0) | 22.0 (21.0–24.0) | 1.10 (1.05–1.20) |  |  |
|  |  | Gbit/s | 10.0 (10.0–10.0) | 7.0 (6.0–8.0) | 0.70 (0.60–0.80) | ≥ 0.90 | **missed** |
";
        assert_eq!(report().table(), expected);
        assert_eq!(report().verdict(), "1 of 2 aims met, 1 missed");
    }

    #[test]
    fn headline_compares_round_trips_between_tasks_with_dockers_overlay_and_bridge() {
        let result = |measured, baseline, p50_us| {
            let pair = Pair {
                baseline,
                measured,
                metrics: &[Metric::P50],
                aims: &[],
            };
            PairResult::new(&pair, vec![round(p50_us, 1.0)])
        };
        let mut report = report();
        report.results = vec![
            result(Route::TaskThere, Route::Underlay, 12.0),
            result(Route::TaskThere, Route::DockerOverlay, 6.8),
        ];
        assert!(report.headline().is_err());
        let here = result(Route::TaskHere, Route::DockerBridge, 7.8);
        report.results.push(here);
        assert_eq!(
            report.headline().unwrap(),
            "a round trip between tasks takes 0.68 times as long as through Docker's overlay on \
             two nodes, and 0.78 times as long as through Docker's bridge on one"
        );
    }

    #[test]
    fn report_names_the_machine_the_commit_and_the_load_average() {
        let page = report().markdown();
        for wanted in [
            "# Data path",
            "Commit abc; Linux 6.1.2-amd64",
            "0.50 (median; 0.50 to 0.50)",
            "3 comparisons each, 3 s",
        ] {
            assert!(page.contains(wanted), "{wanted} is not in {page}");
        }
    }

    #[test]
    fn pair_that_is_not_measured_is_listed_with_its_reason() {
        let pair = Pair {
            baseline: Route::Underlay,
            measured: Route::DockerEncrypted,
            metrics: &[Metric::P50],
            aims: &[],
        };
        let mut report = report();
        report.not_measured = vec![NotMeasured::new(&pair, "ESP is\nmissing")];
        let line = "\n- Docker's encrypted overlay, against bare underlay: not measured, because \
                    ESP is missing\n";
        assert!(report.markdown().contains(line));
    }

    #[test]
    fn json_report_has_the_measurements_of_rounds_and_whether_aims_are_hit() {
        let json = serde_json::to_value(report()).unwrap();
        assert_eq!(json["results"][0]["rounds"][1]["p50"]["measured"], 12.0);
        assert_eq!(json["results"][0]["rows"][2]["metric"], "throughput");
        assert_eq!(json["results"][0]["rows"][2]["hit"], false);
        assert_eq!(
            json["results"][0]["rows"][1]["aim"],
            serde_json::Value::Null
        );
    }
}
