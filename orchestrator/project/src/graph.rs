//! The dependencies between services, and the order that follows from them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What a dependency must have reached before its dependent starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    /// `service_started`
    Started,
    /// `service_healthy`
    Healthy,
    /// `service_completed_successfully`
    Completed,
}

/// One entry of `depends_on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Dependency {
    /// What the dependent waits for.
    pub condition: Condition,
    /// Whether the dependent restarts when a command replaces the dependency's tasks.
    pub restart: bool,
    /// Whether the dependent stays as it is if the dependency fails.
    pub required: bool,
}

impl Dependency {
    /// A dependency that only orders two services.
    pub const ORDER_ONLY: Self = Self {
        condition: Condition::Started,
        restart: false,
        required: false,
    };
}

/// The direct dependencies of one service, by their names.
pub type Dependencies = BTreeMap<String, Dependency>;

/// The dependencies of each service. It may have cycles, and may name services that do not exist.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Graph(pub BTreeMap<String, Dependencies>);

impl Graph {
    /// The direct dependencies of a service.
    pub fn direct(&self, service: &str) -> impl Iterator<Item = (&String, &Dependency)> + use<'_> {
        self.0.get(service).into_iter().flatten()
    }

    /// The direct and indirect dependencies of a service.
    pub fn dependencies(&self, service: &str) -> BTreeSet<&str> {
        self.walk(service, &|_| true)
    }

    /// The direct and indirect dependents of a service.
    pub fn dependents(&self, service: &str) -> BTreeSet<&str> {
        let mut users = BTreeMap::<&str, Vec<&str>>::new();
        for (user, dependencies) in &self.0 {
            for dependency in dependencies.keys() {
                users.entry(dependency).or_default().push(user);
            }
        }
        let (mut found, mut open) = (BTreeSet::new(), vec![service]);
        while let Some(next) = open.pop() {
            for user in users.remove(next).unwrap_or_default() {
                found.insert(user);
                open.push(user);
            }
        }
        found
    }

    /// The services that must have exited before this one stops.
    pub fn stops_after(&self, service: &str) -> BTreeSet<&str> {
        &self.dependents(service) - &self.dependencies(service)
    }

    /// What a service waits for when the selected services start together. An unselected dependency
    /// stands for the selected ones behind it, and passes its need for their health on.
    pub fn starts_after(&self, service: &str, is_selected: &dyn Fn(&str) -> bool) -> Dependencies {
        let reached = self.walk(service, &|name| !is_selected(name));
        let skipped = reached.into_iter().filter(|name| !is_selected(name));
        let mut nearest = Dependencies::new();
        for (name, dependency) in skipped.flat_map(|name| self.direct(name)) {
            let inherited = nearest
                .entry(name.clone())
                .or_insert(Dependency::ORDER_ONLY);
            if dependency.condition == Condition::Healthy {
                inherited.condition = Condition::Healthy;
            }
        }
        for (name, mut dependency) in self.0.get(service).cloned().unwrap_or_default() {
            if let Some(inherited) = nearest.get(&name) {
                dependency.condition = dependency.condition.max(inherited.condition);
            }
            nearest.insert(name, dependency);
        }
        nearest.retain(|name, _| is_selected(name));
        if self.dependencies(service).contains(service) {
            let dependents = self.dependents(service);
            nearest.retain(|name, _| !dependents.contains(name.as_str()));
        }
        nearest
    }

    fn walk(&self, service: &str, passes_through: &dyn Fn(&str) -> bool) -> BTreeSet<&str> {
        let (mut found, mut open) = (BTreeSet::new(), vec![service]);
        while let Some(next) = open.pop() {
            for (dependency, _) in self.direct(next) {
                if found.insert(dependency.as_str()) && passes_through(dependency) {
                    open.push(dependency);
                }
            }
        }
        found
    }
}
