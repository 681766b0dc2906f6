//! The values of one scrape.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// Most objects of one kind that get series of their own. With it, an answer has fewer than 70,000
/// series.
const OBJECTS: usize = 2000;

/// The labels of a series.
pub type Labels = Vec<(&'static str, String)>;

/// One label.
pub fn label(name: &'static str, value: impl Into<String>) -> Labels {
    vec![(name, value.into())]
}

#[derive(Debug)]
struct Metric {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    series: Vec<(Labels, u64)>,
    /// Whether the values are in billionths.
    is_fraction: bool,
}

/// Gauges and counters.
#[derive(Debug, Default)]
pub struct Sheet {
    metrics: Vec<Metric>,
    omitted: Vec<(Labels, u64)>,
}

impl Sheet {
    /// Adds a gauge without labels.
    pub fn value(&mut self, name: &'static str, help: &'static str, value: impl TryInto<u64>) {
        self.gauge(
            name,
            help,
            [(Labels::new(), value.try_into().unwrap_or_default())],
        );
    }

    pub fn gauge(
        &mut self,
        name: &'static str,
        help: &'static str,
        series: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        self.add(name, help, MetricType::Gauge, series.into_iter().collect());
    }

    /// Adds a gauge whose values are given in billionths.
    pub fn fraction(
        &mut self,
        name: &'static str,
        help: &'static str,
        series: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        self.gauge(name, help, series);
        if let Some(added) = self.metrics.last_mut() {
            added.is_fraction = true;
        }
    }

    /// Adds a counter. The encoder appends `_total` to its name.
    pub fn counter(
        &mut self,
        name: &'static str,
        help: &'static str,
        series: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        self.add(
            name,
            help,
            MetricType::Counter,
            series.into_iter().collect(),
        );
    }

    /// The objects that get series. The number of the others becomes a metric.
    pub fn bounded<T>(&mut self, kind: &str, objects: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut objects = objects.into_iter();
        let taken = objects.by_ref().take(OBJECTS).collect();
        self.omitted
            .push((label("kind", kind), objects.count() as u64));
        taken
    }

    fn add(
        &mut self,
        name: &'static str,
        help: &'static str,
        kind: MetricType,
        series: Vec<(Labels, u64)>,
    ) {
        self.metrics.push(Metric {
            name,
            help,
            kind,
            series,
            is_fraction: false,
        });
    }
}

impl Collector for Sheet {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let omitted = Metric {
            name: "orchd_omitted_objects",
            help: "Objects that have no series because there are too many.",
            kind: MetricType::Gauge,
            series: self.omitted.clone(),
            is_fraction: false,
        };
        let metrics = self.metrics.iter().chain([&omitted]);
        for metric in metrics.filter(|metric| !metric.series.is_empty()) {
            let mut out = encoder.encode_descriptor(metric.name, metric.help, None, metric.kind)?;
            for (labels, value) in &metric.series {
                match labels.is_empty() {
                    true => encode_value(&mut out, metric, *value)?,
                    false => encode_value(&mut out.encode_family(labels)?, metric, *value)?,
                }
            }
        }
        Ok(())
    }
}

fn encode_value(out: &mut MetricEncoder<'_>, metric: &Metric, value: u64) -> fmt::Result {
    if metric.is_fraction {
        return out.encode_gauge(&(value as f64 / 1e9));
    }
    match matches!(metric.kind, MetricType::Counter) {
        true => out.encode_counter::<NoLabelSet, _, u64>(&value, None),
        false => out.encode_gauge(&value),
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::prometheus_text;
    use prometheus_client::registry::Registry;

    use super::*;

    fn encoded(sheet: Sheet) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(sheet));
        prometheus_text::encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn objects_beyond_the_limit_are_counted_and_get_no_series() {
        let mut sheet = Sheet::default();
        let names = sheet.bounded("services", (0..10 * OBJECTS).map(|n| n.to_string()));
        sheet.counter(
            "c",
            "C.",
            names.into_iter().map(|name| (label("service", name), 1)),
        );
        let text = encoded(sheet);
        assert_eq!(text.matches("\nc_total{").count(), OBJECTS);
        assert!(text.contains("orchd_omitted_objects{kind=\"services\"} 18000\n"));
    }

    #[test]
    fn name_of_a_host_cannot_add_a_series() {
        let mut sheet = Sheet::default();
        sheet.gauge("g", "G.", [(label("node", "a\"} 1\nforged 1\\"), 0)]);
        assert!(encoded(sheet).ends_with("g{node=\"a\\\"} 1\\nforged 1\\\\\"} 0\n"));
    }
}
