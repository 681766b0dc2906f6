//! Networks as listed.

use std::collections::BTreeMap;

use orch_api_types::Ipam;
use orch_units::{IpNet, parse_range};
use serde::Deserialize;

/// The driver option that asks for encryption.
pub const ENCRYPTED_OPTION: &str = "encrypted";
/// The values of that option with which orchd leaves a network plain, in any letter case.
const FALSE_VALUES: [&str; 6] = ["false", "f", "0", "no", "n", "off"];

/// Whether orchd encrypts a cluster network that has these driver options.
pub fn asks_for_encryption(options: &BTreeMap<String, String>) -> bool {
    let is_false = |value: &str| FALSE_VALUES.contains(&value.trim().to_ascii_lowercase().as_str());
    let value = options.get(ENCRYPTED_OPTION);
    value.is_some_and(|value| !is_false(value))
}

/// A network of the swarm or of the host's engine.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Network {
    pub id: String,
    pub name: String,
    pub created: String,
    pub scope: String,
    pub driver: String,
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    pub internal: bool,
    #[serde(rename = "IPAM")]
    pub ipam: Ipam,
    pub labels: BTreeMap<String, String>,
    pub options: BTreeMap<String, String>,
}

impl Network {
    /// Whether it is a cluster network whose packets are encrypted between hosts.
    pub fn is_encrypted(&self) -> bool {
        self.is_overlay() && asks_for_encryption(&self.options)
    }

    /// Whether it is a cluster network whose packets are not encrypted.
    pub fn is_plain(&self) -> bool {
        self.is_overlay() && !asks_for_encryption(&self.options)
    }

    /// The ranges that the nodes route to a cluster network.
    pub fn cluster_subnets(&self) -> impl Iterator<Item = IpNet> {
        let ranges = self.ipam.config.iter().filter(|_| self.is_overlay());
        ranges.filter_map(|range| parse_range(&range.subnet))
    }

    /// Other drivers accept the option `encrypted` too, and ignore it.
    fn is_overlay(&self) -> bool {
        self.driver == "overlay"
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::client::from_value;
    use crate::model::Created;

    fn network(driver: &str, options: Value) -> Network {
        from_value(json!({"Driver": driver, "Options": options})).unwrap()
    }

    #[test]
    fn overlay_is_encrypted_with_any_value_of_the_option_except_a_false_one() {
        for value in ["", "true", "1", "nope"] {
            let network = network("overlay", json!({"encrypted": value}));
            assert!(network.is_encrypted() && !network.is_plain(), "{value}");
        }
        for value in ["false", "False", "F", "0", "NO", "n", "oFf"] {
            let network = network("overlay", json!({"encrypted": value}));
            assert!(network.is_plain() && !network.is_encrypted(), "{value}");
        }
        assert!(network("overlay", Value::Null).is_plain());
    }

    #[test]
    fn network_of_one_host_is_neither_encrypted_nor_plain() {
        for options in [json!({"encrypted": ""}), json!({})] {
            let bridge = network("bridge", options);
            assert!(!bridge.is_encrypted() && !bridge.is_plain());
        }
    }

    #[test]
    fn created_network_has_a_warning_for_each_line_of_the_answer() {
        let warnings = |answer: Value| from_value::<Created>(answer).unwrap().warnings;
        assert_eq!(warnings(json!({"Warning": "a\nb\n"})), ["a", "b"]);
        assert_eq!(warnings(json!({"Warnings": ["a", "b"]})), ["a", "b"]);
        assert!(warnings(json!({"Id": "n1", "Warning": ""})).is_empty());
    }
}
