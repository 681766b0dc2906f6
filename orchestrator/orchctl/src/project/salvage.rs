//! Finds every invalid key of a project, although the reader of stacks stops at the first one.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::json;

use super::{Project, Service, entries};

impl Project {
    /// Removes the keys that `read` refuses, and returns its errors. A service that it refuses even
    /// without keys leaves the `selected` ones. What remains is only good for further checks.
    pub fn salvage(
        &mut self,
        selected: &mut BTreeSet<String>,
        read: &dyn Fn(&Self, &BTreeSet<String>) -> Result<()>,
    ) -> Vec<anyhow::Error> {
        let mut errors = Vec::new();
        selected.retain(|name| {
            let (alone, whole) = (BTreeSet::from([name.clone()]), self.services[name].clone());
            if read(self, &alone).is_ok() {
                return true;
            }
            let mut accepts = |service: &Service| {
                self.services.insert(name.clone(), service.clone());
                read(self, &alone)
                    .map_err(|error| errors.push(error))
                    .is_ok()
            };
            let mut valid = Service {
                keys: json!({}),
                ..whole.clone()
            };
            if !accepts(&valid) {
                valid.mounts.clear();
            }
            for (key, value) in entries(&whole.keys) {
                let mut extended = valid.clone();
                extended.keys[key] = value.clone();
                if accepts(&extended) {
                    valid = extended;
                }
            }
            accepts(&valid)
        });
        errors
    }
}
