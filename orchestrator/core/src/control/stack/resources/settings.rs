//! Compares a network in a project's files with the cluster's network of that name.
//!
//! A network must have every setting that the files state. It may have more, which the cluster or
//! an operator has chosen. [`NetworkSpec::declared`] tells those from settings that were removed
//! from the files.

use std::collections::BTreeSet;

use orch_common::labels::address::RESERVED;
use orch_common::labels::policy::ONLY;
use orch_project::labels::NAMESPACE;

use crate::objects::net::Family;
use crate::objects::network::TUNNEL_HEADERS;
use crate::objects::token::stack_of;
use crate::objects::{Network, NetworkSpec};

const INTERNAL: &str = "internal: true";
const AUXILIARY: &str = "aux_addresses: ";
const IPV6: &str = "enable_ipv6: true";

/// Lines of the form `KEY: VALUE`. Networks store them, so their spelling never changes.
type Settings = BTreeSet<String>;

/// How a network differs from its declaration.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// The settings that it lacks.
    added: Settings,
    /// Those that it has from earlier files.
    removed: Settings,
    /// Its new `orch.only`, which can change while it is in use. An empty one allows all.
    pub only: Option<String>,
    /// The restrictions that it keeps although the files do not state them.
    pub kept: Vec<String>,
}

impl Changes {
    pub(super) fn between(existing: &Network, wanted: &NetworkSpec) -> Self {
        let (actual, stated) = (actual_settings(existing), settings(wanted));
        let mut changes = Self {
            added: &stated - &actual,
            ..Self::default()
        };
        // orchd 0.5.0 has dropped auxiliary addresses, and such a network must stay usable.
        let earlier = existing.spec.declared.clone();
        changes.added.retain(|line| {
            !line.starts_with(AUXILIARY) || earlier.as_ref().is_some_and(|all| !all.contains(line))
        });
        let only = label(ONLY, "");
        if stack_of(&existing.spec.labels) != stack_of(&wanted.labels) {
            changes
                .added
                .retain(|line| !line.starts_with("labels.") || line.starts_with(&only));
            return changes;
        }
        let unstated = &actual - &stated;
        changes.removed = &unstated & &earlier.unwrap_or_default();
        let mut lines = changes.added.iter().chain(&changes.removed);
        if lines.any(|line| line.starts_with(&only)) {
            changes.only = Some(wanted.labels.get(ONLY).cloned().unwrap_or_default());
        }
        for line in &unstated - &changes.removed {
            if line == INTERNAL || (line.starts_with(&only) && changes.only.is_none()) {
                changes.kept.push(line);
            }
        }
        changes.added.retain(|line| !line.starts_with(&only));
        changes.removed.retain(|line| !line.starts_with(&only));
        changes
    }

    /// Whether tasks would reach the outside, although the files forbid that.
    pub(super) fn lacks_isolation(&self) -> bool {
        self.added.contains(INTERNAL)
    }

    /// The differences that only a new network can remove, if there are any.
    pub(super) fn describe(&self) -> Option<String> {
        let added = self.added.iter().map(|line| format!("lacks \"{line}\""));
        let removed = self
            .removed
            .iter()
            .map(|line| format!("still has \"{line}\""));
        added
            .chain(removed)
            .reduce(|all, next| format!("{all} and {next}"))
    }
}

/// Records what the files state.
pub(super) fn with_declared(mut network: NetworkSpec) -> NetworkSpec {
    network.declared = Some(settings(&network));
    network
}

/// Its own settings, and those that the cluster has chosen.
fn actual_settings(network: &Network) -> Settings {
    let mut all = settings(&network.spec);
    for subnet in &network.subnets {
        // A subnet such as 0.0.0.0/26 only asks for a size.
        let any = match Family::of(subnet.gateway) {
            Family::V4 => "0.0.0.0",
            Family::V6 => "::",
        };
        all.insert(format!("subnet: {any}/{}", subnet.range.prefix_len()));
        all.insert(format!("subnet: {}", subnet.range));
        all.insert(format!("gateway: {}", subnet.gateway));
    }
    all
}

/// Encryption has its own check, and a project asks for `attachable` whatever its files say. The
/// reserved addresses are only a precaution, so services can change theirs in a network in use.
fn settings(network: &NetworkSpec) -> Settings {
    let mut all = Settings::new();
    if network.internal {
        all.insert(INTERNAL.to_owned());
    }
    let mut subnets = network.ipam.iter().map(|config| config.subnet);
    if network.ipv6 || subnets.any(|subnet| subnet.addr().is_ipv6()) {
        all.insert(IPV6.to_owned());
    }
    if let Some(mtu) = network.mtu {
        let outside = mtu.saturating_add(TUNNEL_HEADERS);
        all.insert(format!("com.docker.network.driver.mtu: {outside}"));
    }
    for config in &network.ipam {
        all.insert(format!("subnet: {}", config.subnet));
        all.extend(config.gateway.map(|address| format!("gateway: {address}")));
        all.extend(config.range.map(|range| format!("ip_range: {range}")));
        let auxiliary = config.auxiliary.values();
        all.extend(auxiliary.map(|address| format!("{AUXILIARY}{address}")));
    }
    for (key, value) in &network.labels {
        let is_internal = [NAMESPACE, RESERVED].contains(&key.as_str());
        let is_unset = key == ONLY && value.is_empty();
        if !is_internal && !is_unset {
            all.insert(label(key, value));
        }
    }
    all
}

fn label(key: &str, value: &str) -> String {
    format!("labels.{key}: {value}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::create_network;
    use crate::testing::fixture::{Bench, network_spec};

    fn created(spec: NetworkSpec) -> Network {
        let mut bench = Bench::with_nodes(1);
        let id = bench.write(|tx| create_network(tx, spec)).unwrap();
        Network::clone(bench.state.network(&id).unwrap())
    }

    fn with_label(key: &str, value: &str) -> NetworkSpec {
        let mut spec = network_spec("lan", None);
        spec.labels.insert(key.to_owned(), value.to_owned());
        spec
    }

    #[test]
    fn setting_is_a_change_when_the_files_add_or_remove_it() {
        type Edit = fn(&mut NetworkSpec);
        let plain = network_spec("lan", None);
        let edits: [Edit; 5] = [
            |spec| spec.internal = true,
            |spec| spec.ipv6 = true,
            |spec| spec.mtu = Some(1300),
            |spec| *spec = with_label("tier", "back"),
            |spec| *spec = network_spec("lan", Some("10.99.0.0/24")),
        ];
        for edit in edits {
            let mut wanted = plain.clone();
            edit(&mut wanted);
            let from_files = created(with_declared(wanted.clone()));
            let added = Changes::between(&created(plain.clone()), &wanted).added;
            assert_eq!(added.len(), 1);
            assert_eq!(Changes::between(&from_files, &plain).removed.len(), 1);
            assert_eq!(Changes::between(&from_files, &wanted), Changes::default());
            assert_eq!(Changes::between(&created(wanted), &plain).describe(), None);
        }
    }

    #[test]
    fn settings_are_spelled_as_in_released_networks() {
        let mut spec = network_spec("lan", Some("10.99.0.0/24"));
        spec.mtu = Some(1250);
        assert_eq!(
            Vec::from_iter(with_declared(spec).declared.unwrap()),
            [
                "com.docker.network.driver.mtu: 1300",
                "subnet: 10.99.0.0/24"
            ]
        );
    }

    #[test]
    fn subnet_may_be_only_a_size() {
        let existing = created(network_spec("lan", Some("10.99.0.0/24")));
        for (subnet, differs) in [("0.0.0.0/24", false), ("0.0.0.0/26", true)] {
            let changes = Changes::between(&existing, &network_spec("lan", Some(subnet)));
            assert_eq!(changes.describe().is_some(), differs, "{subnet}");
        }
    }

    #[test]
    fn restriction_is_lifted_only_if_the_files_had_set_it() {
        let plain = network_spec("lan", None);
        let mut existing = created(with_declared(with_label(ONLY, "a")));
        assert_eq!(Changes::between(&existing, &plain).only.unwrap(), "");
        existing.spec.labels.insert(ONLY.to_owned(), "b".to_owned());
        let changes = Changes::between(&existing, &plain);
        assert_eq!((changes.only, changes.kept), (None, vec![label(ONLY, "b")]));
    }

    #[test]
    fn network_of_another_project_is_never_changed() {
        let existing = created(with_label(NAMESPACE, "other"));
        let mut wanted = with_label(ONLY, "a");
        wanted.labels.insert("tier".to_owned(), "back".to_owned());
        let changes = Changes::between(&existing, &wanted);
        assert_eq!(
            (changes.only, changes.added),
            (None, [label(ONLY, "a")].into())
        );
    }
}
