//! Compares two routes with `probe compare`, which uses them alternately.
//!
//! This module must not know which software a route leads through.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use orch_lab::lab::place::Place;
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use super::paths::Metric;

/// The client and the server of a route, and the address to which the client connects.
#[derive(Debug, Clone)]
pub struct Probe {
    /// Where the client runs.
    pub client: Place,
    /// The IP address to which the client connects, without a port.
    pub address: String,
    /// Where the server runs.
    pub server: Place,
    /// The client connects to the server's port plus this number.
    pub offset: u16,
}

impl Probe {
    /// A route from a client to an address that leads to a server.
    pub fn new(client: Place, address: String, server: Place) -> Self {
        Self {
            client,
            address,
            server,
            offset: 0,
        }
    }

    /// The same route, but the client connects to a published port, which is the server's port plus
    /// `offset`.
    pub fn published(self, offset: u16) -> Self {
        Self { offset, ..self }
    }

    /// The route as an argument of `probe compare`, for a server at `port`. It has the paths of the
    /// client's and the server's network namespace, `port`, and the `ADDRESS:PORT` to connect to.
    pub fn route(&self, port: u16) -> Result<String> {
        let (client, server) = (self.client.network()?, self.server.network()?);
        Ok(format!(
            "{},{},{port},{}:{}",
            client.display(),
            server.display(),
            self.address,
            port + self.offset
        ))
    }
}

/// Ports of the servers of the two routes. They differ because both servers may run in the same
/// network namespace.
pub const PORTS: [u16; 2] = [11_111, 11_112];

/// The ratio, the baseline's value, and the measured route's value. Except for 99th percentiles,
/// the ratio is the median over adjacent turns.
pub type Figures = [f64; 3];
/// Result of one comparison of a measured route with its baseline.
pub type Round = BTreeMap<Metric, Figures>;

/// The kinds of traffic that `probe compare` can measure, and the metrics that it prints for each.
const RUNS: [(&str, &[Metric]); 7] = [
    ("round-trips", &[Metric::P50, Metric::P99]),
    ("path", &[Metric::PathP50, Metric::PathP99]),
    ("stream", &[Metric::Throughput]),
    ("connections", &[Metric::Rate]),
    ("datagrams", &[Metric::Datagrams]),
    ("segments", &[Metric::Segments]),
    ("redis", &[Metric::Redis]),
];

/// Measures two routes alternately, and returns each metric's values and their ratio. Each kind of
/// traffic that the metrics need runs for `seconds`.
pub fn compare(
    baseline: &Probe,
    measured: &Probe,
    metrics: &[Metric],
    seconds: u32,
) -> Result<Round> {
    let mut figures = BTreeMap::new();
    for (what, printed) in RUNS {
        if !printed.iter().any(|metric| metrics.contains(metric)) {
            continue;
        }
        let routes = [baseline.route(PORTS[0])?, measured.route(PORTS[1])?];
        let probe = Cmd::new(workspace::binary("probe"))
            .args(["compare", what, &seconds.to_string()])
            .args(routes)
            .limit(secs(u64::from(seconds) + 15));
        let text = probe.ok()?;
        for (metric, line) in printed.iter().zip(text.lines()) {
            let read = read(line).with_context(|| format!("probe printed {line:?}"))?;
            figures.insert(*metric, read);
        }
    }
    Ok(figures)
}

/// Waits until a route carries traffic, which also warms it up.
pub fn ready(probe: &Probe, title: &str) -> Result<()> {
    wait::until(&format!("an answer: {title}"), secs(60), || {
        compare(probe, probe, &[Metric::PathP50], 0)
    })
    .map(drop)
}

/// Parses a line `FIGURE RATIO BASELINE MEASURED`. `None` if a number is missing or invalid.
fn read(line: &str) -> Option<Figures> {
    let mut numbers = line.split(' ').skip(1).map(str::parse);
    let mut next = || numbers.next()?.ok();
    Some([next()?, next()?, next()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_from_the_output_of_probe() {
        let figures = [1.25, 20.0, 25.5];
        assert_eq!(read("p99 1.25 20.000 25.5"), Some(figures));
        assert_eq!(read("p99 1.25 20.000"), None);
        assert_eq!(read("p99 1.25 NaNa 1"), None);
    }
}
