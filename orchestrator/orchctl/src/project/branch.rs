//! `--sleep-after` and `--ports`, with which many copies of a project run side by side.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::labels::sleep::{AFTER, DEPENDS_ON};
use serde_json::{Value, json};

use super::remembered::StoredFlags;
use super::{Project, Service, entries, items, stack_key, take, text};

const SLEEP_AFTER: &str = "sleep-after";
const PORTS: &str = "ports";

impl Project {
    /// Applies the flags, or else those that the services are `deployed` with.
    pub fn set_branch_flags(
        &mut self,
        sleep_after: Option<&str>,
        ports: Option<&str>,
        deployed: &StoredFlags,
    ) {
        self.remember(SLEEP_AFTER, sleep_after, deployed);
        self.remember(PORTS, ports, deployed);
        for service in self.services.values_mut() {
            service.set_sleep(&self.name);
            service.set_ports();
        }
        if self.is_branch() {
            self.warn_of_shared_networks();
        }
    }

    /// Whether it has one of these flags, or sleeps.
    fn is_branch(&self) -> bool {
        self.services.values().any(|service| {
            service.remembered(PORTS).is_some()
                || !service.keys["deploy"]["labels"][AFTER].is_null()
        })
    }

    /// The names of the images that a branch builds, and that the other projects of its files would
    /// have too, each with one of its services.
    pub fn common_images(&self) -> BTreeMap<&str, &str> {
        if !self.is_branch() {
            return BTreeMap::new();
        }
        let common = self
            .services
            .iter()
            .filter(|(_, service)| service.is_built && !service.image.contains(&self.name));
        common
            .map(|(name, service)| (service.image.as_str(), name.as_str()))
            .collect()
    }

    /// The published and the target port of each TCP entry in a service's `ports`. The first is 0
    /// if the file leaves it open.
    pub fn tcp_ports(&self, service: &str) -> BTreeSet<(u16, u16)> {
        let number = |port: &Value| port.to_string().trim_matches('"').parse().ok();
        self.services
            .get(service)
            .into_iter()
            .flat_map(|service| items(&service.keys["ports"]))
            .filter(|port| ["", "tcp"].contains(&text(&port["protocol"])))
            .filter_map(|port| {
                Some((
                    number(&port["published"]).unwrap_or(0),
                    number(&port["target"])?,
                ))
            })
            .collect()
    }

    fn warn_of_shared_networks(&mut self) {
        for (key, network) in self.sections.get("networks").into_iter().flat_map(entries) {
            let name = text(&network["name"]);
            if !["", "host"].contains(&name) && !name.contains(&self.name) {
                self.warnings.push(format!(
                    "networks.{key}: all branches share {name}, because its name lacks the \
                     project's"
                ));
            }
        }
    }
}

impl Service {
    /// Writes the order here, because with `--no-deps` the stack file lacks the dependencies.
    fn set_sleep(&mut self, project: &str) {
        let after = self.remembered(SLEEP_AFTER).map(str::to_owned);
        let needed = Vec::from_iter(
            entries(&self.keys["depends_on"]).map(|(name, _)| stack_key(project, name)),
        );
        let is_global = self.keys["deploy"]["mode"] == "global";
        let labels = &mut self.keys["deploy"]["labels"];
        match after.as_deref() {
            Some("off") => drop(take(labels, AFTER)),
            // It serves its node, as a log shipper does, and cannot sleep.
            Some(_) if is_global => {}
            Some(after) => labels[AFTER] = json!(after),
            None => {}
        }
        if !labels[AFTER].is_null() && labels[DEPENDS_ON].is_null() && !needed.is_empty() {
            labels[DEPENDS_ON] = json!(needed.join(","));
        }
    }

    fn set_ports(&mut self) {
        match self.remembered(PORTS) {
            Some("auto") => {
                let ports = self.keys.get_mut("ports").and_then(Value::as_array_mut);
                for port in ports.into_iter().flatten() {
                    take(port, "published");
                }
            }
            Some("none") => {
                take(&mut self.keys, "ports");
                if let Some(labels) = self.keys["deploy"]["labels"].as_object_mut() {
                    labels.retain(|key, _| !key.starts_with("orch.endpoint.publish."));
                }
            }
            Some(_) | None => {}
        }
    }
}
