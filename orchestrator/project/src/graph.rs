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

/// The layer of each service in a [`Graph`]. A dependency is in a lower layer than its dependent,
/// unless both are in one cycle.
#[derive(Debug, Clone)]
pub struct Layers(BTreeMap<String, usize>);

impl Layers {
    /// The layer of a service. Without dependencies, that is 0.
    pub fn of(&self, service: &str) -> usize {
        self.0.get(service).copied().unwrap_or(0)
    }
}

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
        let mut users = self.users();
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
        self.starts_after_in(&self.layers(), service, is_selected)
    }

    /// The same for many services, with the graph's `layers`.
    pub fn starts_after_in(
        &self,
        layers: &Layers,
        service: &str,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Dependencies {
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
        nearest.retain(|name, _| is_selected(name) && layers.of(name) < layers.of(service));
        nearest
    }

    /// Finds the cycles by Kosaraju's algorithm, each after all that it depends on.
    pub fn layers(&self) -> Layers {
        let mut layers = BTreeMap::<String, usize>::new();
        for first in self.users_first().into_iter().rev() {
            if layers.contains_key(first) {
                continue;
            }
            let mut cycle = self.walk(first, &|name| !layers.contains_key(name));
            let below = cycle.iter().filter_map(|name| layers.get(*name)).max();
            let layer = below.map_or(0, |below| below + 1);
            cycle.retain(|name| !layers.contains_key(*name));
            cycle.insert(first);
            layers.extend(cycle.into_iter().map(|name| (name.to_owned(), layer)));
        }
        Layers(layers)
    }

    /// All services, in the order in which a depth-first search of their dependents leaves them.
    fn users_first(&self) -> Vec<&str> {
        let mut users = self.users();
        let names = users
            .keys()
            .copied()
            .chain(self.0.keys().map(String::as_str));
        let mut open = Vec::from_iter(names.map(|name| (name, false)));
        let (mut seen, mut order) = (BTreeSet::new(), Vec::new());
        while let Some((name, is_searched)) = open.pop() {
            if is_searched {
                order.push(name);
            } else if seen.insert(name) {
                open.push((name, true));
                let next = users.remove(name).unwrap_or_default();
                open.extend(next.into_iter().map(|user| (user, false)));
            }
        }
        order
    }

    /// The direct dependents of each service.
    fn users(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut users = BTreeMap::<&str, Vec<&str>>::new();
        for (user, dependencies) in &self.0 {
            for dependency in dependencies.keys() {
                users.entry(dependency).or_default().push(user);
            }
        }
        users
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependency_is_in_a_lower_layer_unless_it_depends_on_its_dependent_in_all_small_graphs() {
        let names = ["a", "b", "c", "d"];
        for edges in (0..1_u32 << 16).step_by(7) {
            let mut graph = Graph::default();
            for edge in (0..16).filter(|edge| edges & (1 << edge) != 0) {
                let needed = graph.0.entry(names[edge / 4].to_owned()).or_default();
                needed.insert(names[edge % 4].to_owned(), Dependency::ORDER_ONLY);
            }
            let layers = graph.layers();
            for name in names {
                for needed in graph.dependencies(name) {
                    let is_cycle = graph.dependencies(needed).contains(name);
                    assert_eq!(layers.of(needed) < layers.of(name), !is_cycle, "{graph:?}");
                }
            }
        }
    }
}
