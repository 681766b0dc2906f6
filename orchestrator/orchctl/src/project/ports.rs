//! Translates published ports: their ranges and their host addresses.

pub mod exposure;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use orch_api_types::ServiceSpec;
use orch_common::bindings::Bindings;
use serde_json::{Value, json};

use super::{Project, Service, cluster_name, items, take, text};
use crate::spec::endpoint_options::address_label;

/// An entry of `ports` that takes any free port of a range.
#[derive(Debug, Clone)]
pub(super) struct PortRange {
    /// Its place in `ports`.
    index: usize,
    ports: RangeInclusive<u16>,
}

impl Service {
    /// Each range gets its first port, until [`Project::choose_ports`].
    pub(super) fn read_port_ranges(&mut self) {
        let ports = self.keys.get_mut("ports").and_then(Value::as_array_mut);
        for (index, port) in ports.into_iter().flatten().enumerate() {
            if let Some((first, last)) = text(&port["published"]).split_once('-')
                && let (Ok(first), Ok(last)) = (first.parse(), last.parse())
            {
                let ports = first..=last;
                self.port_ranges.push(PortRange { index, ports });
                port["published"] = json!(first.to_string());
            }
        }
    }
}

impl Project {
    /// Whether a service leaves the choice of a port to [`Self::choose_ports`].
    pub fn has_port_ranges(&self) -> bool {
        let mut services = self.services.values();
        services.any(|service| !service.port_ranges.is_empty())
    }

    /// Gives each range the port that it has in the `cluster`, or else its lowest free one. A range
    /// without a free port gets its first, which the checks then refuse.
    pub fn choose_ports(&mut self, cluster: &[ServiceSpec]) {
        let (mut taken, mut open) = (BTreeSet::new(), Vec::new());
        for (name, service) in &self.services {
            for (index, port) in items(&service.keys["ports"]).enumerate() {
                let mut ranges = service.port_ranges.iter();
                match ranges.find(|range| range.index == index) {
                    Some(range) => open.push((name.clone(), range.clone(), port.clone())),
                    None => taken.extend(published(port).map(|it| (protocol(port), u32::from(it)))),
                }
            }
        }
        let all = cluster.iter().flat_map(|spec| &spec.endpoint_spec.ports);
        let in_use = BTreeSet::from_iter(all.map(|it| (it.protocol.clone(), it.published_port)));
        for (name, range, port) in open {
            let (own_name, protocol) = (cluster_name(&self.name, &name), protocol(&port));
            let own = cluster.iter().filter(|spec| spec.name == own_name);
            let own = own.flat_map(|spec| &spec.endpoint_spec.ports);
            let own =
                own.filter(|own| own.protocol == protocol && port["target"] == own.target_port);
            let own = BTreeSet::from_iter(own.map(|own| own.published_port));
            let key = |number: u32| (protocol.clone(), number);
            let numbers = range.ports.clone().map(u32::from);
            let mut free = numbers.filter(|number| !taken.contains(&key(*number)));
            let kept = free.clone().find(|number| own.contains(number));
            let chosen = kept.or_else(|| free.find(|number| !in_use.contains(&key(*number))));
            let chosen = chosen.unwrap_or(u32::from(*range.ports.start()));
            taken.insert(key(chosen));
            if let Some(service) = self.services.get_mut(&name) {
                service.keys["ports"][range.index]["published"] = json!(chosen.to_string());
            }
        }
    }
}

/// A stack has one address for a target port, and none on the loopback. So they become labels.
pub(super) fn write_addresses(keys: &mut Value) {
    let mut labels = BTreeMap::<String, Bindings>::new();
    let ports = keys.get_mut("ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten() {
        let address = text(&take(port, "host_ip")).parse::<IpAddr>().ok();
        let label = address_label(&port["target"], &protocol(port));
        labels
            .entry(label)
            .or_default()
            .add(published(port), address);
    }
    for (label, bindings) in labels {
        let bindings = bindings.simplified();
        if !bindings.is_default() {
            keys["deploy"]["labels"][label] = json!(bindings.to_string());
        }
    }
}

fn published(port: &Value) -> Option<u16> {
    let number = port["published"].to_string().trim_matches('"').parse().ok();
    number.filter(|number| *number != 0)
}

fn protocol(port: &Value) -> String {
    port["protocol"].as_str().unwrap_or("tcp").to_owned()
}
