//! Collects the samples of the sides of a comparison, and pairs those of the same turn.

use std::collections::BTreeMap;

use super::statistics::Summary;
use super::table::{Limit, Row, Table};

pub const ORCHD: &str = "orchd";

/// An aim for the judged side: for its own value, or relative to the named side.
#[derive(Debug, Clone, Copy)]
pub enum Aim {
    Value(Limit),
    Ratio(&'static str, Limit),
    /// For the ratio after an allowance is subtracted from the judged side.
    RatioBeyond(&'static str, f64, Limit),
    Difference(&'static str, Limit),
}

/// A measured quantity, which is a row of a table.
#[derive(Debug, Clone, Copy)]
pub struct Metric<'a> {
    pub name: &'a str,
    pub unit: &'static str,
    aim: Option<Aim>,
}

pub const fn metric<'a>(name: &'a str, unit: &'static str) -> Metric<'a> {
    Metric {
        name,
        unit,
        aim: None,
    }
}

impl Metric<'_> {
    pub const fn aim(self, aim: Aim) -> Self {
        self.aim_if(true, aim)
    }

    pub const fn aim_if(self, applies: bool, aim: Aim) -> Self {
        Self {
            aim: if applies { Some(aim) } else { self.aim },
            ..self
        }
    }

    pub const fn at_most(self, limit: f64) -> Self {
        self.aim(Aim::Value(Limit::AtMost(limit)))
    }
}

/// The sides in their order for this turn. It is reversed each time, so none is always first.
pub fn in_turn<T>(turn: u32, sides: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut sides = Vec::from_iter(sides);
    if turn.is_multiple_of(2) {
        sides.reverse();
    }
    sides
}

/// The samples of one metric.
#[derive(Debug, Default)]
pub struct Series {
    pub name: String,
    pub unit: &'static str,
    aims: Vec<Aim>,
    sides: BTreeMap<String, Vec<f64>>,
}

/// The samples for one table.
#[derive(Debug)]
pub struct Samples {
    /// The side that is compared with all others.
    judged: &'static str,
    pub series: Vec<Series>,
}

impl Samples {
    pub fn of(judged: &'static str) -> Self {
        Self {
            judged,
            series: Vec::new(),
        }
    }

    fn series(&mut self, metric: Metric) -> &mut Series {
        let known = self
            .series
            .iter()
            .position(|series| series.name == metric.name);
        let index = known.unwrap_or_else(|| {
            self.series.push(Series {
                name: metric.name.to_owned(),
                unit: metric.unit,
                aims: Vec::from_iter(metric.aim),
                sides: BTreeMap::new(),
            });
            self.series.len() - 1
        });
        &mut self.series[index]
    }

    /// Adds the sample of a side's next turn, and prints it.
    pub fn add(&mut self, metric: Metric, side: &str, value: f64) {
        println!("  {}, {side}: {value:.3} {}", metric.name, metric.unit);
        self.series(metric)
            .sides
            .entry(side.to_owned())
            .or_default()
            .push(value);
    }

    /// Adds to a side's total. A median would hide rare failures.
    pub fn count(&mut self, metric: Metric, side: &str, count: f64) {
        self.series(metric)
            .sides
            .entry(side.to_owned())
            .or_insert(vec![0.0])[0] += count;
    }

    /// Gives a metric a further aim in this table.
    pub fn aim(&mut self, metric: Metric, aim: Aim) {
        self.series(metric).aims.push(aim);
    }

    fn get(&self, name: &str, side: &str) -> &[f64] {
        let series = self.series.iter().find(|series| series.name == name);
        series
            .and_then(|series| series.sides.get(side))
            .map_or(&[], Vec::as_slice)
    }

    fn paired(&self, name: &str, side: &str, combine: impl Fn(f64, f64) -> f64) -> Vec<f64> {
        let pairs = self.get(name, self.judged).iter().zip(self.get(name, side));
        pairs
            .map(|(judged, other)| combine(*judged, *other))
            .collect()
    }

    pub fn median(&self, metric: Metric, side: &str) -> f64 {
        Summary::of(self.get(metric.name, side).iter().copied()).median
    }

    /// The median of each turn's ratio of the judged side to `side`.
    pub fn ratio(&self, metric: Metric, side: &str) -> f64 {
        Summary::of(self.paired(metric.name, side, |judged, other| judged / other)).median
    }

    /// Like [`Self::ratio`], for the difference.
    pub fn difference(&self, metric: Metric, side: &str) -> f64 {
        Summary::of(self.paired(metric.name, side, |judged, other| judged - other)).median
    }

    pub fn table(&self) -> Table {
        Table(self.series.iter().map(|series| self.row(series)).collect())
    }

    fn row(&self, series: &Series) -> Row {
        let Series {
            name,
            unit,
            aims,
            sides,
        } = series;
        let limit = aims.iter().find_map(|aim| match *aim {
            Aim::Value(limit) => Some(limit),
            Aim::Ratio(..) | Aim::RatioBeyond(..) | Aim::Difference(..) => None,
        });
        let mut row = Row::default().text("measurement", name).text("unit", *unit);
        row = row.samples(self.judged, self.get(name, self.judged), limit);
        for (side, samples) in sides.iter().filter(|(side, _)| *side != self.judged) {
            let (mut column, mut limit) = (format!("ratio to {side}"), None);
            let mut relative = self.paired(name, side, |judged, other| judged / other);
            for aim in aims {
                match *aim {
                    Aim::Ratio(to, aimed) if to == side => limit = Some(aimed),
                    Aim::RatioBeyond(to, allowance, aimed) if to == side => {
                        column = format!("ratio to {side} without {allowance} {unit}");
                        limit = Some(aimed);
                        relative =
                            self.paired(name, side, |judged, other| (judged - allowance) / other);
                    }
                    Aim::Difference(from, aimed) if from == side => {
                        (column, limit) = (format!("difference from {side}"), Some(aimed));
                        relative = self.paired(name, side, |judged, other| judged - other);
                    }
                    Aim::Value(_) | Aim::Ratio(..) | Aim::RatioBeyond(..) | Aim::Difference(..) => {
                    }
                }
            }
            row = row
                .samples(side, samples, None)
                .samples(&column, &relative, limit);
        }
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aims_judge_pairs_of_the_same_turn_and_failures_are_summed() {
        let time = metric("time", "s").aim(Aim::Ratio("b", Limit::AtMost(1.5)));
        let delay = metric("delay", "s").aim(Aim::Difference("b", Limit::AtMost(1.0)));
        let mut samples = Samples::of("a");
        for (turn, a, b) in [(1, 2.0, 1.0), (2, 3.0, 3.0), (3, 8.0, 4.0)] {
            for (side, value) in in_turn(turn, [("a", a), ("b", b)]) {
                samples.add(time, side, value);
                samples.add(delay, side, value);
            }
            samples.count(
                metric("lost", "total").at_most(0.0),
                "a",
                f64::from(turn == 2),
            );
        }
        let expected = "\
| measurement | unit | a | b | ratio to b | difference from b | aim |
|---|---|---|---|---|---|---|
| time | s | 3 (2 to 8) | 3 (1 to 4) | 2 (1 to 2) |  | ratio to b ≤ 1.5: **missed** |
| delay | s | 3 (2 to 8) | 3 (1 to 4) |  | 1 (0 to 4) | difference from b ≤ 1: met |
| lost | total | 1 |  |  |  | a ≤ 0: **missed** |
";
        assert_eq!(samples.table().to_string(), expected);
        assert_ne!(in_turn(1, ["a", "b"]), in_turn(2, ["a", "b"]));
    }
}
