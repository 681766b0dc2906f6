//! Draws a picture of summaries. Each summary is a line from its smallest to its largest value,
//! with marks at the median and the aim. The format is SVG, which needs no library to draw and no
//! special program to view.

use std::fmt::Write;

use super::statistics::Summary;

/// One row of a picture: a label, and a horizontal line from the smallest to the largest value.
#[derive(Debug, Clone)]
pub struct Line {
    /// The text that is shown to the left of the line.
    pub label: String,
    /// The line reaches from the smallest to the largest of these values, with a dot at the median.
    pub span: Summary,
    /// Aim for the median, drawn as a red mark across the line. `None` draws no mark.
    pub aim: Option<f64>,
}

/// The least width of the labels, and the approximate width of a character.
const LABELS: f64 = 380.0;
const CHARACTER: f64 = 6.5;
const CHART: f64 = 480.0;
const ROW: f64 = 22.0;
const TOP: f64 = 34.0;
/// Approximate number of steps on the axis.
const STEPS: f64 = 6.0;

/// Returns the text of an SVG picture with the lines below each other, on a common axis that begins
/// at zero. `unit` is the label of the axis.
pub fn svg(unit: &str, lines: &[Line]) -> String {
    let largest = lines
        .iter()
        .flat_map(|line| [line.span.max, line.aim.unwrap_or_default()]);
    let largest = largest.fold(f64::MIN_POSITIVE, f64::max);
    let widths = lines.iter().map(|line| line.label.len() as f64 * CHARACTER);
    let labels = widths.fold(LABELS, f64::max);
    let x = |value: f64| labels + value / largest * CHART;
    let height = TOP + ROW * lines.len() as f64 + 10.0;
    let mut svg = String::new();
    let width = labels + CHART + 30.0;
    // Writing to a string cannot fail.
    let mut add = |text: String| writeln!(svg, "{text}").unwrap_or_default();
    add(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>"
    ));
    let step = step(largest);
    let mut tick = 0.0;
    while tick <= largest {
        let at = x(tick);
        add(format!(
            "<line x1=\"{at:.1}\" y1=\"{TOP}\" x2=\"{at:.1}\" y2=\"{height}\" stroke=\"#ddd\"/>\
             <text x=\"{at:.1}\" y=\"24\" text-anchor=\"middle\">{}</text>",
            (tick * 100.0).round() / 100.0
        ));
        tick += step;
    }
    add(format!("<text x=\"8\" y=\"24\">{}</text>", escape(unit)));
    for (line, row) in lines.iter().zip(0u32..) {
        add(draw(line, TOP + ROW * (f64::from(row) + 0.5), x));
    }
    add("</svg>".to_owned());
    svg
}

/// The distance between two marks of an axis that ends at `largest`: a round number, so that there
/// are only a few marks.
fn step(largest: f64) -> f64 {
    let rough = largest / STEPS;
    let magnitude = 10f64.powf(rough.log10().floor());
    let factor = [1.0, 2.0, 5.0, 10.0]
        .into_iter()
        .find(|factor| factor * magnitude >= rough);
    factor.unwrap_or(10.0) * magnitude
}

fn draw(line: &Line, y: f64, x: impl Fn(f64) -> f64) -> String {
    let Summary { median, min, max } = line.span;
    let mut text = format!(
        "<text x=\"8\" y=\"{:.1}\">{}</text>\
         <line x1=\"{:.1}\" y1=\"{y:.1}\" x2=\"{:.1}\" y2=\"{y:.1}\" stroke=\"#68a\" \
         stroke-width=\"6\"/><circle cx=\"{:.1}\" cy=\"{y:.1}\" r=\"4\" fill=\"#124\"/>",
        y + 4.0,
        escape(&line.label),
        x(min),
        x(max),
        x(median)
    );
    if let Some(aim) = line.aim {
        let (at, from, to) = (x(aim), y - ROW / 2.0 + 2.0, y + ROW / 2.0 - 2.0);
        text += &format!(
            "<line x1=\"{at:.1}\" y1=\"{from:.1}\" x2=\"{at:.1}\" y2=\"{to:.1}\" stroke=\"#c22\" \
             stroke-width=\"2\"><title>aim {aim}</title></line>"
        );
    }
    text
}

/// Replaces `&` and `<` by their XML entities, so that an SVG picture shows them as text.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_and_aims_are_drawn_to_scale() {
        let line = Line {
            label: "a < b".to_owned(),
            span: Summary {
                median: 50.0,
                min: 25.0,
                max: 100.0,
            },
            aim: Some(75.0),
        };
        let picture = svg("ns", &[line]);
        for wanted in [
            "a &lt; b",
            "cx=\"620.0\"",
            "x1=\"500.0\" y1=\"45.0\" x2=\"860.0\"",
            "<title>aim 75</title>",
            ">100</text>",
        ] {
            assert!(picture.contains(wanted), "{wanted} is not in {picture}");
        }
    }

    #[test]
    fn axis_steps_of_a_plot_are_round_numbers() {
        assert_eq!(step(600.0), 100.0);
        assert_eq!(step(1.3), 0.5);
        assert_eq!(step(9.0), 2.0);
    }
}
