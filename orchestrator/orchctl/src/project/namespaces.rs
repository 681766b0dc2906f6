//! Translates the keys that share a namespace with the node or with another service, and finds the
//! services that `container:NAME` means.

use orch_common::labels::namespace::{
    CGROUP, HOST, IPC, NETWORK, PID, PREFIX, SERVICE_PREFIX, SHAREABLE, USER, UTS,
};
use serde_json::json;

use super::proxies::is_route;
use super::{Project, Service, entries, items, take, text};

const CONTAINER_PREFIX: &str = "container:";
/// The keys that can name another container, and their labels.
const JOINING: [(&str, &str); 3] = [("network_mode", NETWORK), ("pid", PID), ("ipc", IPC)];
/// The keys that can be `host`, their labels, and what else is possible.
const OF_HOST: [(&str, &str, &str); 5] = [
    ("pid", PID, "use host or service:NAME"),
    ("ipc", IPC, "use host, private, shareable or service:NAME"),
    ("uts", UTS, "use host, or remove the key"),
    ("cgroup", CGROUP, "use host or private"),
    ("userns_mode", USER, "use host, or remove the key"),
];

impl Project {
    pub(super) fn share_namespaces(&mut self) {
        for name in Vec::from_iter(self.services.keys().cloned()) {
            let mut service = self.services[&name].clone();
            self.join_owners(&name, &mut service);
            self.find_volume_sources(&name, &mut service);
            service.translate_host_modes();
            self.services.insert(name, service);
        }
    }

    fn join_owners(&self, name: &str, service: &mut Service) {
        for (key, label) in JOINING {
            let value = text(&service.keys[key]).to_owned();
            let owner = if let Some(owner) = value.strip_prefix(SERVICE_PREFIX) {
                Ok(owner)
            } else if let Some(container) = value.strip_prefix(CONTAINER_PREFIX) {
                self.service_of_container(container, name)
            } else {
                continue;
            };
            take(&mut service.keys, key);
            match owner {
                Ok(owner) => {
                    let in_cluster = self.cluster_name(owner);
                    service.keys["labels"][label] = json!(format!("{SERVICE_PREFIX}{in_cluster}"));
                    service.owners.insert(owner.to_owned());
                    service.depend_on(owner, true);
                }
                Err(alternative) => service.refuse(&format!("{key}: {value}"), &alternative),
            }
        }
    }

    /// Replaces each container in `volumes_from` by its service.
    fn find_volume_sources(&self, name: &str, service: &mut Service) {
        let listed = take(&mut service.keys, "volumes_from");
        let mut sources = Vec::new();
        for source in items(&listed).map(text) {
            let Some(rest) = source.strip_prefix(CONTAINER_PREFIX) else {
                sources.push(source.to_owned());
                continue;
            };
            let (container, mode) = rest.split_once(':').unwrap_or((rest, "rw"));
            match self.service_of_container(container, name) {
                Ok(other) => {
                    service.depend_on(other, false);
                    sources.push(format!("{other}:{mode}"));
                }
                Err(alternative) => {
                    service.refuse(&format!("volumes_from: {source}"), &alternative)
                }
            }
        }
        service.keys["volumes_from"] = json!(sources);
    }

    /// The service whose first container has this name under Compose, and which `user` can depend
    /// on. The error says what to do instead.
    fn service_of_container(&self, container: &str, user: &str) -> Result<&str, String> {
        let has_name = |name: &str, service: &Service| match service.keys["container_name"].as_str()
        {
            Some(own) => own == container,
            // Compose 1 has used underscores.
            None => ["-", "_"]
                .iter()
                .any(|dash| [&self.name, name, "1"].join(dash) == container),
        };
        let mut services = self.services.iter();
        let Some((name, _)) = services.find(|(name, service)| has_name(name, service)) else {
            return Err(
                "name the first container of an enabled service of this project".to_owned(),
            );
        };
        // Compose finds only the cycles that it sees without the names of containers.
        let needed = self
            .select(std::slice::from_ref(name), true)
            .unwrap_or_default();
        match needed.contains(user) {
            true => Err(format!(
                "{name} would have to start both before and after {user}"
            )),
            false => Ok(name),
        }
    }

    /// What keeps a service on one node with its owners and its sidecars.
    pub(super) fn shared_namespaces(&self, name: &str) -> Vec<String> {
        let has_sidecar = self
            .services
            .values()
            .any(|other| other.owners.contains(name));
        let owners = self.services[name].owners.iter().map(String::as_str);
        owners
            .chain(has_sidecar.then_some(name))
            .filter(|owner| self.services.contains_key(*owner))
            .filter(|owner| !self.is_global(name) && !self.is_global(owner))
            .map(|owner| format!("{}-sidecars", self.cluster_name(owner)))
            .collect()
    }
}

impl Service {
    /// Adds the dependency that Compose adds for `service:NAME`, unless the file has one.
    fn depend_on(&mut self, other: &str, restart: bool) {
        if self.keys["depends_on"][other].is_null() {
            self.keys["depends_on"][other] =
                json!({"condition": "service_started", "restart": restart, "required": true});
        }
    }

    fn translate_host_modes(&mut self) {
        for (key, label, alternative) in OF_HOST {
            match (label, text(&take(&mut self.keys, key))) {
                (_, "") | (IPC | CGROUP, "private") => {}
                (_, mode @ HOST) | (IPC, mode @ SHAREABLE) => {
                    self.keys["labels"][label] = json!(mode)
                }
                (_, mode) => self.refuse(&format!("{key}: {mode}"), alternative),
            }
        }
    }

    /// Whether it has another service's network instead of its own.
    pub(super) fn joins_network(&self) -> bool {
        !self.keys["labels"][NETWORK].is_null()
    }

    /// The cluster's Traefik sends requests to the addresses of a service, and a sidecar has none.
    pub(super) fn warn_of_routes(&mut self) {
        if entries(&self.keys["deploy"]["labels"]).any(|(label, _)| is_route(label)) {
            let warning = "labels has routes for a proxy, but the service has no address: move \
                           them to the service whose network it shares";
            self.warnings.push(warning.to_owned());
        }
    }

    /// Whether it has one of its node's namespaces, other than the network.
    pub(super) fn has_host_namespace(&self) -> bool {
        entries(&self.keys["labels"]).any(|(label, mode)| label.starts_with(PREFIX) && mode == HOST)
    }
}
