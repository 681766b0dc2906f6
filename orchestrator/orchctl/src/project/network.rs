//! Translates networks, and the names under which services are found.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::labels::network::LINKS;
use serde_json::{Value, json};

use super::{
    MAX_NAME, NO_NETWORK, Project, Service, addresses, bridge, cluster_name, entries, items, push,
    stack_key, take, text,
};

/// The name of the host's network in the stack file.
pub(super) const HOST_NETWORK: &str = "orch-host";
/// The driver options that an overlay network understands.
const OVERLAY_OPTIONS: [&str; 2] = ["com.docker.network.driver.mtu", "encrypted"];
/// The driver option that only names a bridge's device.
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
/// Keys of a service's network that a task cannot have.
const FIXED: [(&str, &str); 3] = [
    (
        "link_local_ips",
        "use the service's name, or network_mode: host",
    ),
    (
        "mac_address",
        "a task's MAC address follows its IP address; use network_mode: host",
    ),
    ("interface_name", "find the interface by its address"),
];

impl Project {
    /// The refusals for `selected` services with the same `container_name`.
    pub(super) fn shared_container_names(&self, selected: &BTreeSet<String>) -> Vec<String> {
        let (mut owners, mut refusals) = (BTreeMap::new(), Vec::new());
        for (key, service) in self
            .services
            .iter()
            .filter(|(key, _)| selected.contains(*key))
        {
            if let Some(name) = &service.container_name
                && let Some(owner) = owners.insert(name, key)
            {
                refusals.push(format!(
                    "services.{key}.container_name: service {owner} has the name {name} too: \
                     rename one, or start only one of them"
                ));
            }
        }
        refusals
    }

    pub(super) fn connect(&mut self) {
        let mut networks = self
            .sections
            .remove("networks")
            .unwrap_or_else(|| json!({}));
        for network in networks
            .as_object_mut()
            .into_iter()
            .flat_map(|all| all.values_mut())
        {
            bridge::remove_harmless_options(network);
            addresses::drop_unused_subnets(network);
        }
        self.fix_addresses(&networks);
        for (name, service) in &mut self.services {
            let mut aliases = Vec::new();
            let container = take(&mut service.keys, "container_name");
            let replica_name = format!("{}-{name}", self.name);
            aliases.push(
                container
                    .as_str()
                    .map_or_else(|| format!("{replica_name}-1"), str::to_owned),
            );
            service.container_name = container.as_str().map(str::to_owned);
            service.replica_name = container.is_null().then_some(replica_name);
            let own_names = [name.as_str()].into_iter().chain(container.as_str());
            service.own_names = own_names.map(str::to_owned).collect();
            aliases.extend(
                service.keys["hostname"]
                    .as_str()
                    .filter(|host| !host.contains("{{"))
                    .map(str::to_owned),
            );
            aliases.push(name.clone());
            let is_dns_name = |alias: &str| alias.split('.').all(|label| label.len() <= MAX_NAME);
            aliases.retain(|alias| *alias != stack_key(&self.name, name) && is_dns_name(alias));
            service.translate_networks(&aliases, &mut networks);
            service.translate_links(&self.name);
            service.read_port_ranges();
        }
        for network in networks
            .as_object_mut()
            .into_iter()
            .flat_map(|all| all.values_mut())
        {
            if network["external"] != true {
                // `docker run --network` works with Compose's networks.
                network["attachable"] = json!(true);
                take(network, "driver");
                take(&mut network["driver_opts"], BRIDGE_NAME);
            }
        }
        self.sections.insert("networks".to_owned(), networks);
    }
}

impl Service {
    fn translate_networks(&mut self, aliases: &[String], declared: &mut Value) {
        match text(&take(&mut self.keys, "network_mode")) {
            "" if self.joins_network() => return self.warn_of_routes(),
            "" | "default" | "bridge" => {}
            "host" => {
                declared[HOST_NETWORK] = json!({"external": true, "name": "host"});
                take(&mut self.keys, "ports");
                self.keys["networks"] = json!([HOST_NETWORK]);
                return;
            }
            "none" => {
                take(&mut self.keys, "ports");
                self.keys["labels"][NO_NETWORK] = json!("true");
                return;
            }
            _ => {
                let alternative = "use host, none or service:NAME, or list it under networks";
                return self.refuse("network_mode", alternative);
            }
        }
        let attached = take(&mut self.keys, "networks");
        let attached = if attached.is_null() {
            json!({"default": null})
        } else {
            attached
        };
        for (name, options) in entries(&attached) {
            let mut options = options.clone();
            for (key, alternative) in FIXED {
                if !take(&mut options, key).is_null() {
                    self.refuse(&format!("networks.{name}.{key}"), alternative);
                }
            }
            self.check_driver(name, &declared[name]);
            aliases
                .iter()
                .for_each(|alias| push(&mut options["aliases"], alias.as_str()));
            self.keys["networks"][name] = if options.is_null() {
                json!({})
            } else {
                options
            };
        }
    }

    /// A link without an alias is only a dependency, which Compose has added to `depends_on`.
    fn translate_links(&mut self, project: &str) {
        let mut links = Vec::new();
        for link in items(&take(&mut self.keys, "links")) {
            let parts = text(link).split_once(':');
            if let Some((target, alias)) = parts.filter(|(target, alias)| target != alias) {
                links.push(format!("{}:{alias}", cluster_name(project, target)));
                self.own_names.retain(|name| name != alias);
            }
        }
        // A sidecar, and a service on the host's network or on none, has no map here.
        let networks = self.keys.get_mut("networks").and_then(Value::as_object_mut);
        if let Some(networks) = networks
            && !links.is_empty()
        {
            for options in networks.values_mut() {
                options["driver_opts"][LINKS] = json!(links.join(","));
            }
        }
    }

    fn check_driver(&mut self, name: &str, network: &Value) {
        let driver = text(&network["driver"]);
        if !["", "bridge", "overlay"].contains(&driver) {
            return self.refuse(
                &format!("networks.{name} with the driver {driver}"),
                "publish ports, or use network_mode: host",
            );
        }
        for (option, _) in entries(&network["driver_opts"]) {
            let key = format!("networks.{name} with the option {option}");
            if option == BRIDGE_NAME {
                self.warnings
                    .push(format!("{key}: a cluster has no bridge"));
            } else if !OVERLAY_OPTIONS.contains(&option.as_str()) {
                self.refuse(&key, bridge::alternative(option));
            }
        }
    }
}
