//! `network ls`, and the commands that encrypt networks.

use std::collections::BTreeMap;

use crate::view::{natural_order, short_id};
use crate::{
    format::{Column, Listing, Row, go_time},
    model::Network,
};

/// Docker's columns, and then the one that only orchctl has.
const COLUMNS: &[Column] = &[
    Column::new("ID", "NETWORK ID"),
    Column::new("Name", "NAME"),
    Column::new("Driver", "DRIVER"),
    Column::new("Scope", "SCOPE"),
    Column::new("IPv4", "IPV4"),
    Column::new("IPv6", "IPV6"),
    Column::new("Internal", "INTERNAL"),
    Column::new("Labels", "LABELS"),
    Column::new("CreatedAt", "CREATED AT"),
    Column::new("Encrypted", "ENCRYPTED"),
];

/// `network ls` as docker prints it.
const NETWORKS: Listing = Listing {
    columns: COLUMNS.split_at(COLUMNS.len() - 1).0,
    table: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
    quiet: "{{.ID}}",
    raw: "network_id: {{.ID}}\nname: {{.Name}}\ndriver: {{.Driver}}\nscope: {{.Scope}}\n",
};

/// `network ls` with the column `ENCRYPTED`.
const WITH_ENCRYPTION: Listing = Listing {
    columns: COLUMNS,
    table: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}\t{{.Encrypted}}",
    ..NETWORKS
};

/// The columns of `network ls`. `Encrypted` is among them only if a network is encrypted or the
/// `format` names it, so that other output is the same as docker's.
pub fn network_listing(networks: &[Network], format: Option<&str>) -> Listing {
    let is_named = format.is_some_and(|format| format.contains(".Encrypted"));
    match is_named || networks.iter().any(Network::is_encrypted) {
        true => WITH_ENCRYPTION,
        false => NETWORKS,
    }
}

/// The command that encrypts an existing network.
pub fn encrypt_command(network: &str) -> String {
    format!("orchctl network update --encrypted {network}")
}

/// The output of `swarm update --encrypt-networks` about plain networks. Empty if there is none.
pub fn plain_networks(networks: &[Network]) -> String {
    let plain = networks.iter().filter(|network| network.is_plain());
    let mut names: Vec<&str> = plain.map(|network| network.name.as_str()).collect();
    if names.is_empty() {
        return String::new();
    }
    names.sort_by(|a, b| natural_order(a, b));
    let line = |name: &str| format!("    {}\n", encrypt_command(name));
    let commands: String = names.into_iter().map(line).collect();
    format!("Existing networks stay as they are. To encrypt them, run:\n\n{commands}\n")
}

/// One row per network by name, with its labels.
pub fn network_rows(
    mut networks: Vec<Network>,
    truncate: bool,
) -> Vec<(Row, BTreeMap<String, String>)> {
    networks.sort_by(|a, b| natural_order(&a.name, &b.name));
    let row = |network: Network| {
        let labels: Vec<String> = network
            .labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let row = vec![
            short_id(&network.id, truncate),
            network.name.clone(),
            network.driver.clone(),
            network.scope.clone(),
            network.enable_ipv4.to_string(),
            network.enable_ipv6.to_string(),
            network.internal.to_string(),
            labels.join(","),
            go_time(&network.created),
            network.is_encrypted().to_string(),
        ];
        (row, network.labels)
    };
    networks.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::{decode, from_value};

    #[test]
    fn network_list_is_a_table_sorted_by_name() {
        let networks: Vec<Network> = decode(
            r#"[{"Name": "sandbox", "Id": "abcdefghijklmnopqrstuvwxy", "Driver": "overlay",
                 "Scope": "swarm", "Labels": {"a": "b"}},
                {"Name": "bridge", "Id": "0123456789abcdef", "Driver": "bridge", "Scope": "local"}]"#,
        )
        .unwrap();
        let rows = network_rows(networks, true);
        assert_eq!(
            NETWORKS.render(&rows, None, false).unwrap(),
            "NETWORK ID     NAME      DRIVER    SCOPE\n\
             0123456789ab   bridge    bridge    local\n\
             abcdefghijkl   sandbox   overlay   swarm\n"
        );
        assert_eq!(
            NETWORKS.render(&rows, Some("{{.Labels}}"), false).unwrap(),
            "\na=b\n"
        );
        let label = NETWORKS.render(&rows, Some("{{.Label \"a\"}}"), false);
        assert_eq!(label.unwrap(), "\nb\n");
    }

    /// A bridge, and an overlay with this value of the option `encrypted`.
    fn networks(encrypted: &str) -> Vec<Network> {
        let networks = json!([
            {"Name": "front", "Id": "f", "Driver": "overlay", "Scope": "swarm",
             "Options": {"encrypted": encrypted}},
            {"Name": "bridge", "Id": "b", "Driver": "bridge", "Scope": "local", "Options": null},
        ]);
        from_value(networks).unwrap()
    }

    fn show(networks: Vec<Network>, format: Option<&str>) -> String {
        let listing = network_listing(&networks, format);
        let rows = network_rows(networks, true);
        listing.render(&rows, format, false).unwrap()
    }

    #[test]
    fn column_encrypted_appears_only_if_a_listed_network_is_encrypted() {
        assert_eq!(
            show(networks(""), None),
            "NETWORK ID   NAME      DRIVER    SCOPE     ENCRYPTED\n\
             b            bridge    bridge    local     false\n\
             f            front     overlay   swarm     true\n"
        );
        assert!(show(networks(""), Some("json")).contains("\"Encrypted\":true"));
        for format in [None, Some("json"), Some("{{json .}}"), Some("raw")] {
            let shown = show(networks("false"), format).to_lowercase();
            assert!(!shown.contains("encrypted"), "{shown}");
        }
    }

    #[test]
    fn field_encrypted_is_a_boolean_in_templates_also_without_encrypted_networks() {
        let plain = show(networks("false"), Some("{{.Encrypted}}"));
        assert_eq!(plain, "false\nfalse\n");
        let format = Some("{{if .Encrypted}}{{.Name}}{{end}}");
        assert_eq!(show(networks("true"), format), "\nfront\n");
    }

    #[test]
    fn plain_cluster_networks_are_listed_with_the_commands_that_encrypt_them() {
        assert_eq!(
            plain_networks(&networks("off")),
            "Existing networks stay as they are. To encrypt them, run:\n\n    \
             orchctl network update --encrypted front\n\n"
        );
        assert_eq!(plain_networks(&networks("")), "");
    }
}
