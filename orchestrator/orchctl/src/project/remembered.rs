//! Settings that a flag of `compose up` gives, and that stay until a flag removes them.
//!
//! The project's record has them, so they hold for every checkout, and after a failed deployment.
//! Each is also a label of the services that were deployed with it, which released clients read.
//! A flag changes only the services that its command deploys. It ends with `down`, unless that
//! records it, as it does those of [`super::protection`].

use std::collections::BTreeMap;

use orch_api_types::ServiceSpec;
use orch_project::labels::FLAG;
use orch_project::record::Record;
use serde_json::json;

use super::{Project, Service};

/// The value of such a flag that forgets it, so that the project's files decide again.
pub const FILE: &str = "file";

pub(super) fn label_of(flag: &str) -> String {
    format!("{FLAG}{flag}")
}

impl Project {
    /// The `deployed` services, with the flags in the `record` instead of their own. Also has the
    /// services that a failed command has not created.
    pub fn with_stored_flags(
        &self,
        deployed: &BTreeMap<String, ServiceSpec>,
        record: &Record,
    ) -> BTreeMap<String, ServiceSpec> {
        let mut specs = deployed.clone();
        for (name, flags) in &record.settings {
            let member = record.services.get(name);
            let key = member.map_or_else(|| self.name_of(name), |member| member.key.as_str());
            let labels = &mut specs.entry(key.to_owned()).or_default().labels;
            labels.retain(|label, _| !label.starts_with(FLAG));
            labels.extend(flags.clone());
        }
        specs
    }

    /// Gives each service the value of `--FLAG`: the `given` one, or else the one that it is
    /// `deployed` with. A new service gets that of the others.
    pub fn remember(
        &mut self,
        flag: &str,
        given: Option<&str>,
        deployed: &BTreeMap<String, ServiceSpec>,
    ) {
        let label = label_of(flag);
        let of_others = deployed.values().find_map(|spec| spec.labels.get(&label));
        for (name, service) in &mut self.services {
            let earlier = deployed
                .get(name)
                .map_or(of_others, |spec| spec.labels.get(&label));
            let value = given.or(earlier.map(String::as_str));
            if let Some(value) = value.filter(|value| *value != FILE) {
                service.keys["deploy"]["labels"][&label] = json!(value);
            }
        }
    }
}

impl Service {
    /// The value of `--FLAG` for this service, after [`Project::remember`].
    pub(super) fn remembered(&self, flag: &str) -> Option<&str> {
        self.keys["deploy"]["labels"][label_of(flag)].as_str()
    }
}
