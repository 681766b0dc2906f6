//! Translates compose files to the API's objects.
//!
//! Where the format leaves room, files mean the same as for docker's `stack deploy`: how several
//! files are merged, which numbers are rewritten, in which order things are listed. So either tool
//! can continue what the other began, and no task is replaced. A key that nothing reads is an error
//! with line and column.
//!
//! `depends_on` orders the deployment only: a service that fails later does not stop those that
//! depend on it. A service whose end is waited for becomes a job, because compose files have no
//! word for one. `privileged`, `devices`, `shm_size` and `security_opt` become labels, because the
//! API has no fields for them.
//!
//! New content of a secret or config is a new object. The stack's services get it together with
//! their other changes, in one update that can be judged and rolled back as a whole. Services
//! outside of the stack are updated at once.
//!
//! Pure: files and variables come from the caller, and ids are not known yet.

mod complete;
mod container;
mod declared;
mod deploy;
mod extension;
mod mounts;
mod security;
mod servers;
mod service;
pub mod sleep;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use orch_api_types::orch::{ExternalNetwork, PlanResources};
use orch_api_types::{Labels, ServiceSpec};
use orch_stack_file::{Diagnostic, Document, Fields, Node};

pub use complete::complete;
pub use declared::{Network, StoredFile};
pub use extension::ignored_extensions;
pub use orch_project::graph::Condition;
pub use orch_project::labels::{IMAGE, NAMESPACE};
pub use service::Service;

/// A stack's name, and what its files refer to.
pub struct Project<'a> {
    /// The stack's name.
    pub name: &'a str,
    /// Profiles whose services are deployed, besides those without a profile.
    pub profiles: &'a [String],
    /// Variables of the environment.
    pub variables: &'a dyn Fn(&str) -> Option<String>,
    /// Reads a file.
    pub read: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
}

/// The name of a stack's object in the cluster.
pub fn full_name(stack: &str, name: &str) -> String {
    format!("{stack}_{name}")
}

impl Project<'_> {
    fn full_name(&self, name: &str) -> String {
        full_name(self.name, name)
    }

    /// Labels as the API has them, with the stack's own.
    fn labels(&self, labels: Vec<(&str, Option<&str>)>) -> Labels {
        let mut labels = texts(labels);
        labels.insert(NAMESPACE.to_owned(), self.name.to_owned());
        labels
    }

    fn has_profile(&self, name: &str, service: &Node) -> Result<bool, Diagnostic> {
        let wanted = Fields::of(service, format!("services.{name}"))?.texts("profiles")?;
        let is_active = |wanted: &&str| self.profiles.iter().any(|p| p == "*" || p == wanted);
        Ok(wanted.is_empty() || wanted.iter().any(is_active))
    }
}

/// Everything that a stack consists of.
#[derive(Debug, Clone)]
pub struct Stack {
    /// Networks that its services are on.
    pub networks: Vec<Network>,
    /// Its secrets, and others that its services read.
    pub secrets: Vec<StoredFile>,
    /// Its configs, and others that its services read.
    pub configs: Vec<StoredFile>,
    /// The services, each after those that it depends on.
    pub services: Vec<Service>,
    /// Settings in the files that have no effect.
    pub warnings: Vec<Diagnostic>,
}

impl Stack {
    /// The specs of its services.
    pub fn specs(&self) -> Vec<&ServiceSpec> {
        self.services.iter().map(|service| &service.spec).collect()
    }

    /// Its networks, secrets and configs, as a request has them.
    pub fn resources(&self) -> PlanResources {
        let specs = |files: &[StoredFile]| files.iter().filter_map(|it| it.spec.clone()).collect();
        let mut resources = PlanResources {
            secrets: specs(&self.secrets),
            configs: specs(&self.configs),
            ..PlanResources::default()
        };
        for network in &self.networks {
            if let Some(request) = &network.request {
                resources.networks.push(request.clone());
            } else if !network.is_hosts_own() {
                resources.external_networks.push(ExternalNetwork {
                    name: network.name.clone(),
                    needs_encryption: network.needs_encryption,
                });
            }
        }
        resources
    }
}

/// Reads a stack from a document.
///
/// # Errors
///
/// The first invalid key or value, with its place.
pub fn read(document: &Document, project: &Project<'_>) -> Result<Stack, Diagnostic> {
    let mut fields = Fields::of(&document.root, "")?;
    // Both have no effect any more.
    fields.skip(&["version", "name"]);
    if !fields.skip(&["include"]).is_empty() {
        return Err(fields.fault_in(
            "include",
            "is not supported in a stack: pass each file with -c",
        ));
    }
    let declared = declared::Declared::read(&mut fields, project)?;
    let mut there = Vec::new();
    for (name, node) in fields.fields("services")?.iter().flat_map(Fields::entries) {
        if project.has_profile(name, node)? {
            there.push((name, node));
        }
    }
    fields.end()?;
    if there.is_empty() {
        return Err(document.root.fault("there are no services in the file"));
    }
    let ends: BTreeSet<&str> = there
        .iter()
        .flat_map(|(_, node)| service::ends(node))
        .collect();
    let mut warnings = Vec::new();
    let mut services = BTreeMap::new();
    for (name, node) in there {
        let reader = service::Reader {
            declared: &declared,
            name,
            ends: ends.contains(name),
            warnings: &mut warnings,
        };
        services.insert(name, reader.read(node)?);
    }
    check_dependencies(&mut services)?;
    let used = |pick: fn(&Service) -> &BTreeSet<String>| -> BTreeSet<&String> {
        services.values().flat_map(pick).collect()
    };
    let networks = declared.networks(&used(|service| &service.networks));
    warnings.extend(
        networks
            .iter()
            .filter_map(|network| network.warning.clone()),
    );
    let secrets = declared.secrets(&used(|service| &service.secrets));
    let configs = declared.configs(&used(|service| &service.configs));
    Ok(Stack {
        networks,
        secrets,
        configs,
        services: in_order(services)?,
        warnings,
    })
}

/// Checks `depends_on`: the needed services must exist and have tasks, and must be jobs if others
/// wait for their end.
fn check_dependencies(services: &mut BTreeMap<&str, Service>) -> Result<(), Diagnostic> {
    let known: BTreeMap<String, (bool, bool, bool)> = services
        .iter()
        .map(|(name, service)| {
            let is_scheduled = crate::spec::schedule::is_asked(&service.spec.labels);
            (
                (*name).to_owned(),
                (service.spec.mode.is_job(), service.is_empty(), is_scheduled),
            )
        })
        .collect();
    for service in services.values_mut() {
        // A service that is not required may be missing.
        let is_there = |name: &String| known.contains_key(name);
        service
            .depends_on
            .retain(|name, need| need.required || is_there(name));
        for (name, need) in &service.depends_on {
            let words = match (need.condition, known.get(name)) {
                (_, None) => "which is not a defined service",
                (Condition::Completed, Some((false, ..))) => {
                    "which never completes: give it a deploy.mode of replicated-job or global-job"
                }
                (Condition::Healthy | Condition::Completed, Some((_, true, _))) => {
                    "which has no tasks: it has 0 replicas"
                }
                (Condition::Healthy | Condition::Completed, Some((true, _, true))) => {
                    "which runs on a schedule, and not when it is deployed"
                }
                _ => continue,
            };
            return Err(service.fault(format!("depends on {name}, {words}")));
        }
    }
    Ok(())
}

/// Sorts each service after those that it depends on. Of several that could be next, those that do
/// not wait for others come first.
fn in_order(mut left: BTreeMap<&str, Service>) -> Result<Vec<Service>, Diagnostic> {
    let mut ordered = Vec::new();
    while let Some(first) = left.values().next() {
        let circle = first.fault("has a dependency cycle in \"depends_on\"");
        let is_free = |service: &Service| {
            let mut needed = service.depends_on.keys();
            needed.all(|name| !left.contains_key(name.as_str()))
        };
        let free = left.iter().filter(|(_, service)| is_free(service));
        let free = free.min_by_key(|(_, service)| service.waits());
        let free = free.map(|(name, _)| *name).ok_or(circle)?;
        ordered.extend(left.remove(free));
    }
    Ok(ordered)
}

/// Names and texts as the API has them.
fn texts(pairs: Vec<(&str, Option<&str>)>) -> Labels {
    let pairs = pairs.into_iter();
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.unwrap_or_default().to_owned()));
    pairs.collect()
}

/// The mode of a file. Text with a leading 0 is octal. Other numbers are decimal, because the
/// reader of files has already converted octal ones.
fn mode(fields: &mut Fields<'_>) -> Result<Option<u32>, Diagnostic> {
    let Some(text) = fields.text("mode")? else {
        return Ok(None);
    };
    let mode = match text.strip_prefix("0o").or_else(|| text.strip_prefix('0')) {
        Some("") => Some(0),
        Some(octal) => u32::from_str_radix(octal, 8).ok(),
        None => text.parse().ok(),
    };
    let wrong = || {
        fields.fault_in(
            "mode",
            format!("is \"{text}\", which is not a file mode such as 0440"),
        )
    };
    mode.map(Some).ok_or_else(wrong)
}
