//! Settings that a flag of `compose up` gives, and that stay until a flag removes them.
//!
//! The project's record has them, so they hold for every checkout, and after a failed deployment.
//! A flag changes only the services that its command deploys. It ends with `down`, except those of
//! [`super::protection`].

use std::collections::BTreeMap;

use orch_project::record::{Flags, Record};

use super::{Project, Service};

/// The value of such a flag that forgets it, so that the project's files decide again.
pub const FILE: &str = "file";

/// The flags of services, by their names in the files.
pub type StoredFlags = BTreeMap<String, Flags>;

impl Project {
    /// The flags of the deployed services, and of those that a failed command has not created.
    pub fn stored_flags(&self, record: &Record) -> StoredFlags {
        let members = record.services.values().filter(|it| !it.is_one_off());
        let mut stored = StoredFlags::from_iter(members.map(|it| (it.key.clone(), Flags::new())));
        for (name, flags) in &record.settings {
            let member = record.services.get(name);
            let key = member.map_or_else(|| self.name_of(name), |member| member.key.as_str());
            stored.insert(key.to_owned(), flags.clone());
        }
        stored
    }

    /// Gives each service the value of `--FLAG`: the `given` one, or else the `stored` one. A new
    /// service gets that of the others.
    pub fn remember(&mut self, flag: &str, given: Option<&str>, stored: &StoredFlags) {
        let of_others = stored.values().find_map(|flags| flags.get(flag));
        for (name, service) in &mut self.services {
            let earlier = stored.get(name).map_or(of_others, |flags| flags.get(flag));
            let value = given.or(earlier.map(String::as_str));
            if let Some(value) = value.filter(|value| *value != FILE) {
                service.flags.insert(flag.to_owned(), value.to_owned());
            }
        }
    }

    /// What [`Self::remember`] has given the services, by their names in the cluster.
    pub fn settings(&self) -> BTreeMap<String, Flags> {
        let services = self.services.iter();
        services
            .map(|(name, service)| (self.cluster_name(name), service.flags.clone()))
            .collect()
    }
}

impl Service {
    /// The value of `--FLAG` for this service, after [`Project::remember`].
    pub(super) fn remembered(&self, flag: &str) -> Option<&str> {
        self.flags.get(flag).map(String::as_str)
    }
}
