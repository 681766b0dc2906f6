//! Draws how figures grow with the size of a cluster: a small chart for each figure, with a line
//! for Docker Swarm and one for orchd. Both axes are logarithmic. So a figure that grows in
//! proportion to the size is a diagonal line.

use std::fmt::Write as _;

use super::plot::escape;

/// A chart.
#[derive(Debug, Clone)]
pub struct Curve {
    /// The name of the figure, and its unit.
    pub title: String,
    /// The lines of the chart. Each has a name and points, and each point is a size and the figure
    /// at this size.
    pub lines: Vec<(&'static str, Vec<(f64, f64)>)>,
}

const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 200.0;
/// Room at the left of a chart's lines, for the numbers on the vertical axis.
const MARGIN: f64 = 44.0;
/// Room to the right of the last column, whose last axis label and long titles overhang it.
const OVERHANG: f64 = 30.0;
const COLUMNS: usize = 3;
const COLOURS: [&str; 2] = ["#888", "#14c"];

/// Draws charts in rows of three.
pub fn svg(curves: &[Curve]) -> String {
    let rows = curves.len().div_ceil(COLUMNS);
    let width = WIDTH * COLUMNS as f64 + OVERHANG;
    let height = HEIGHT * rows as f64 + 24.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         font-family=\"sans-serif\" font-size=\"11\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    let names = curves.first().into_iter().flat_map(|curve| &curve.lines);
    for (index, (name, _)) in names.enumerate() {
        let x = 12.0 + 110.0 * index as f64;
        let colour = COLOURS[index % COLOURS.len()];
        // Writing to a string cannot fail.
        writeln!(
            svg,
            "<text x=\"{x}\" y=\"16\" fill=\"{colour}\">— {}</text>",
            escape(name)
        )
        .unwrap_or_default();
    }
    for (index, curve) in curves.iter().enumerate() {
        let left = WIDTH * (index % COLUMNS) as f64;
        let top = 24.0 + HEIGHT * (index / COLUMNS) as f64;
        writeln!(
            svg,
            "<g transform=\"translate({left} {top})\">{}</g>",
            chart(curve)
        )
        .unwrap_or_default();
    }
    svg + "</svg>\n"
}

fn chart(curve: &Curve) -> String {
    let points = || curve.lines.iter().flat_map(|(_, points)| points);
    let sizes = Axis::of(points().map(|(size, _)| *size), MARGIN, WIDTH - 12.0);
    let figures = Axis::of(points().map(|(_, figure)| *figure), HEIGHT - 26.0, 26.0);
    let mut text = format!("<text x=\"12\" y=\"14\">{}</text>", escape(&curve.title));
    for size in sizes.powers() {
        let x = sizes.at(size);
        text += &format!(
            "<text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\" fill=\"#666\">{size}</text>",
            HEIGHT - 10.0
        );
    }
    for figure in figures.powers() {
        let y = figures.at(figure);
        text += &format!(
            "<line x1=\"{MARGIN}\" y1=\"{y:.1}\" x2=\"{}\" y2=\"{y:.1}\" stroke=\"#ddd\"/>\
             <text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\" fill=\"#666\">{figure}</text>",
            WIDTH - 12.0,
            MARGIN - 4.0,
            y + 4.0
        );
    }
    for ((_, points), colour) in curve.lines.iter().zip(COLOURS.iter().cycle()) {
        let line: Vec<String> = points
            .iter()
            .map(|(size, figure)| format!("{:.1},{:.1}", sizes.at(*size), figures.at(*figure)))
            .collect();
        text += &format!(
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>",
            line.join(" ")
        );
    }
    text
}

/// A logarithmic axis between two positions in the picture.
struct Axis {
    /// The decimal logarithm of the value at which the axis begins. `to` is that of its last value.
    from: f64,
    to: f64,
    start: f64,
    end: f64,
}

/// The smallest value that an axis shows. Smaller values are drawn at the same position.
const SMALLEST: f64 = 1e-3;

impl Axis {
    /// An axis for these values. It begins at the smallest value, rounded down to a power of ten,
    /// and ends at the largest, rounded up to a power of ten. It spans at least a factor of ten.
    fn of(values: impl Iterator<Item = f64>, start: f64, end: f64) -> Self {
        let logs: Vec<f64> = values.map(|value| value.max(SMALLEST).log10()).collect();
        let from = logs.iter().copied().fold(f64::INFINITY, f64::min).floor();
        let to = logs.iter().copied().fold(from + 1.0, f64::max).ceil();
        Self {
            from,
            to,
            start,
            end,
        }
    }

    fn at(&self, value: f64) -> f64 {
        let part = (value.max(SMALLEST).log10() - self.from) / (self.to - self.from);
        self.start + part * (self.end - self.start)
    }

    fn powers(&self) -> impl Iterator<Item = f64> {
        let (from, to) = (self.from as i32, self.to as i32);
        (from..=to).map(|power| 10_f64.powi(power))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_proportional_to_the_size_is_drawn_as_a_diagonal_line() {
        let points = vec![(10.0, 1.0), (100.0, 10.0), (1000.0, 100.0)];
        let curve = Curve {
            title: "a < b".to_owned(),
            lines: vec![("orchd", points)],
        };
        let picture = svg(&[curve]);
        for wanted in [
            "a &lt; b",
            "44.0,174.0 166.0,100.0 288.0,26.0",
            ">1000</text>",
        ] {
            assert!(picture.contains(wanted), "{wanted} is not in {picture}");
        }
    }
}
