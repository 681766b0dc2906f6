//! `docker ps --filter publish=PORT` and `expose=PORT` for ports that the data plane publishes. The
//! engine does not know them, so it lists all containers, and orchd selects.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

use crate::error::ApiError;
use crate::wire::extract::Params;

/// The filters by port, and the field of a container's ports that each is about.
const FILTERS: [(&str, &str); 2] = [("publish", "PublicPort"), ("expose", "PrivatePort")];

/// The ports that a user asks for. A container with any of them is shown, as by the engine.
#[derive(Debug, PartialEq)]
pub struct PortFilter {
    wanted: Vec<Wanted>,
    /// The greatest number of containers in the answer.
    limit: Option<usize>,
}

#[derive(Debug, PartialEq)]
struct Wanted {
    field: &'static str,
    ports: RangeInclusive<u64>,
    protocol: String,
}

impl PortFilter {
    /// Takes the filters by port out of a query, and the limit, which counts only containers that
    /// fit. `None`, with the query as it was, if there are none or the engine will refuse them.
    pub fn take(params: &mut Params) -> Option<Self> {
        let mut filters: Map<String, Value> = serde_json::from_str(params.text("filters")).ok()?;
        let mut wanted = Vec::new();
        for (name, field) in FILTERS {
            for text in values(&filters.remove(name).unwrap_or_default())? {
                wanted.push(Wanted::parse(field, &text)?);
            }
        }
        if wanted.is_empty() {
            return None;
        }
        // A limit of 0 or less means none.
        let limit = params.text("limit").parse().ok().filter(|limit| *limit > 0);
        params.set("limit", "0");
        params.set("filters", &Value::Object(filters).to_string());
        Some(Self { wanted, limit })
    }

    /// Keeps what the user asks for of a list of containers in JSON.
    pub fn select(&self, listed: &[u8]) -> Result<String, ApiError> {
        let mut containers: Vec<Value> = serde_json::from_slice(listed).map_err(|error| {
            let words = format!("invalid container list from the engine: {error}");
            ApiError::new(http::StatusCode::BAD_GATEWAY, words)
        })?;
        containers.retain(|container| {
            let mut ports = container["Ports"].as_array().into_iter().flatten();
            ports.any(|port| self.wanted.iter().any(|wanted| wanted.fits(port)))
        });
        containers.truncate(self.limit.unwrap_or(usize::MAX));
        Ok(Value::Array(containers).to_string())
    }
}

impl Wanted {
    /// Parses `PORT`, `FIRST-LAST`, and either with `/PROTOCOL`.
    fn parse(field: &'static str, text: &str) -> Option<Self> {
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let port = |text: &str| text.parse::<u16>().ok().map(u64::from);
        Some(Self {
            field,
            ports: port(first)?..=port(last)?,
            protocol: protocol.to_owned(),
        })
    }

    fn fits(&self, port: &Value) -> bool {
        let number = port[self.field].as_u64();
        number.is_some_and(|number| self.ports.contains(&number)) && port["Type"] == *self.protocol
    }
}

/// The values of a filter, which clients write as `["80"]` or `{"80": true}`.
fn values(filter: &Value) -> Option<Vec<String>> {
    match filter {
        Value::Null => Some(Vec::new()),
        Value::Array(values) => {
            let texts = values.iter().map(|value| value.as_str().map(str::to_owned));
            texts.collect()
        }
        Value::Object(values) => Some(values.keys().cloned().collect()),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn params(filters: &Value, limit: &str) -> Params {
        let filters = filters.to_string();
        Params::of([("filters", filters.as_str()), ("limit", limit)])
    }

    #[test]
    fn containers_can_be_filtered_by_published_ports() {
        let port = |outside: u16, protocol: &str| {
            let inside = 80;
            json!({ "PublicPort": outside, "PrivatePort": inside, "Type": protocol })
        };
        let listed = json!([
            { "Id": "a", "Ports": [port(8080, "tcp")] },
            { "Id": "b", "Ports": [port(8080, "udp"), port(8090, "tcp")] },
            { "Id": "c", "Ports": [] },
        ]);
        let ids = |filters: Value, limit: &str| {
            let filter = PortFilter::take(&mut params(&filters, limit)).unwrap();
            let shown = filter.select(listed.to_string().as_bytes()).unwrap();
            let shown: Vec<Value> = serde_json::from_str(&shown).unwrap();
            let ids = shown
                .iter()
                .map(|container| container["Id"].as_str().unwrap().to_owned());
            ids.collect::<String>()
        };
        assert_eq!(ids(json!({ "publish": ["8080"] }), ""), "a");
        assert_eq!(ids(json!({ "publish": { "8080/udp": true } }), ""), "b");
        assert_eq!(ids(json!({ "publish": ["8000-8099"] }), "-1"), "ab");
        assert_eq!(ids(json!({ "expose": ["80"] }), "1"), "a");
        assert_eq!(ids(json!({ "publish": ["80"] }), ""), "");
    }

    #[test]
    fn filters_that_are_not_about_ports_are_left_to_the_engine() {
        let mut both = params(&json!({ "publish": ["80"], "name": ["web"] }), "2");
        PortFilter::take(&mut both).unwrap();
        assert_eq!(both.text("filters"), r#"{"name":["web"]}"#);
        assert_eq!(both.text("limit"), "0");
        for filters in [
            json!({ "name": ["web"] }),
            json!({ "publish": ["x"] }),
            json!([]),
        ] {
            let mut asked = params(&filters, "2");
            assert_eq!(PortFilter::take(&mut asked), None);
            assert_eq!(asked.text("filters"), filters.to_string());
        }
    }
}
