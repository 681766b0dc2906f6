//! Reverse proxies that find their routes in the labels of containers.
//!
//! A project's own proxy sees only the containers of its node, so its services stay beside it. The
//! cluster's Traefik reads the labels of services, so `traefik.*` labels are copied there.

use std::collections::BTreeSet;

use serde_json::json;

use super::mounts::{SOCKET_WARNING, Source};
use super::{Project, Service, entries, text};

/// Parts of the names of images that read routes from Docker's socket.
const PROXIES: [&str; 4] = ["traefik", "nginx-proxy", "docker-gen", "caddy-docker-proxy"];
const TRAEFIK: &str = "traefik.";

/// Whether a proxy reads the label with this key.
pub(super) fn is_route(key: &str) -> bool {
    key.starts_with(TRAEFIK) || key.starts_with("caddy")
}

/// What Traefik's Docker provider calls a service of a project.
fn name_in_traefik(service: &str, project: &str) -> String {
    let name = format!("{service}-{project}");
    let words = name.split(|character: char| !character.is_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty())).join("-")
}

impl Service {
    fn mounts_socket(&self) -> bool {
        let mut sources = self.mounts.iter().map(|mount| &mount.source);
        sources.any(|source| matches!(source, Source::Host(path) if path.ends_with("docker.sock")))
    }

    fn is_proxy(&self) -> bool {
        let repository = self.image.rsplit('/').next().unwrap_or_default();
        let name = repository.split([':', '@']).next().unwrap_or_default();
        PROXIES.contains(&name)
    }

    /// Whether its flags or variables turn on Traefik's Swarm provider.
    fn reads_services(&self) -> bool {
        let settings = format!("{}{}", self.keys["command"], self.keys["environment"]);
        let settings = settings.to_lowercase().replace('_', ".");
        settings.contains("providers.swarm") || settings.contains("swarmmode")
    }

    pub(super) fn has_routes(&self) -> bool {
        let mut labels = entries(&self.keys["labels"]).map(|(key, _)| key);
        labels.any(|key| is_route(key)) || self.keys["environment"].get("VIRTUAL_HOST").is_some()
    }

    /// Copies `traefik.*` from `labels` to `deploy.labels`, unless those have their own. `name` is
    /// what Traefik's Docker provider would call the service.
    fn copy_traefik_labels(&mut self, name: &str) {
        let of_traefik = |labels| {
            let own = entries(labels).filter(|(key, _)| key.starts_with(TRAEFIK));
            Vec::from_iter(own.map(|(key, value)| (key.clone(), value.clone())))
        };
        let labels = of_traefik(&self.keys["labels"]);
        if labels.is_empty() || !of_traefik(&self.keys["deploy"]["labels"]).is_empty() {
            return;
        }
        for (key, value) in labels {
            let key = key.replace("traefik.docker.", "traefik.swarm.");
            self.keys["deploy"]["labels"][key] = value;
        }
        for (key, port) in self.port_labels(name) {
            self.keys["deploy"]["labels"][key] = json!(port);
        }
    }

    /// The port labels that Traefik's services lack. It finds no port by itself: the engine lists
    /// none for a container in a plugin's network.
    fn port_labels(&mut self, name: &str) -> Vec<(String, String)> {
        let labels = &self.keys["labels"];
        let keys = Vec::from_iter(entries(labels).filter_map(|(key, _)| key.strip_prefix(TRAEFIK)));
        if keys.is_empty() || text(&labels["traefik.enable"]) == "false" {
            return Vec::new();
        }
        // A second service would keep routers from choosing the only one.
        let (mut services, mut routed) = (BTreeSet::new(), BTreeSet::new());
        for key in &keys {
            match Vec::from_iter(key.split('.'))[..] {
                [protocol, kind, service, ..] if kind.eq_ignore_ascii_case("services") => {
                    services.insert((protocol, service));
                }
                [protocol, "routers", ..] => routed.extend([protocol]),
                _ => {}
            }
        }
        routed.retain(|protocol| {
            services
                .iter()
                .all(|(other, _)| !other.eq_ignore_ascii_case(protocol))
        });
        services.extend(routed.into_iter().map(|protocol| (protocol, name)));
        if services.is_empty() {
            services.insert(("http", name));
        }
        let mut added = Vec::new();
        for (protocol, service) in services {
            let server = format!("{protocol}.services.{service}.loadbalancer.server");
            let is_set = |field: &str| {
                let wanted = format!("{server}.{field}");
                keys.iter().any(|key| key.eq_ignore_ascii_case(&wanted))
            };
            if is_set("port") || is_set("url") {
                continue;
            }
            let key = format!("{TRAEFIK}{server}.port");
            match self.lowest_port {
                Some(port) => added.push((key, port.to_string())),
                None => self.warnings.push(format!(
                    "labels has no port for Traefik: add the label {key}, or the key expose"
                )),
            }
        }
        added
    }
}

impl Project {
    pub(super) fn connect_proxies(&mut self) {
        let has_socket = self.services.values().any(Service::mounts_socket);
        let reads_containers = |service: &Service| service.is_proxy() && !service.reads_services();
        let has_own_proxy = has_socket && self.services.values().any(reads_containers);
        for (name, service) in &mut self.services {
            let name = name_in_traefik(name, &self.name);
            if !has_own_proxy {
                service.copy_traefik_labels(&name);
            } else if service.is_proxy() || service.mounts_socket() || service.has_routes() {
                service.is_behind_proxy = true;
                for (key, port) in service.port_labels(&name) {
                    service.keys["labels"][key] = json!(port);
                }
                service.warnings.retain(|warning| warning != SOCKET_WARNING);
            }
        }
    }
}
