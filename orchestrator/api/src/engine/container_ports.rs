//! Ports that the data plane publishes for single containers. The engine does not know them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orchd_node::plugin::Port;
use serde_json::{Value, json};

/// The ports of each endpoint, by the engine's id of the endpoint.
pub type ContainerPorts = BTreeMap<String, Vec<Port>>;

/// Adds the ports to a container's JSON from a list or an inspection. Returns whether there were
/// any.
pub fn add(ports: &ContainerPorts, container: &mut Value) -> bool {
    let networks = container.pointer("/NetworkSettings/Networks");
    let networks = networks.and_then(Value::as_object).into_iter().flatten();
    let ids = networks.filter_map(|(_, settings)| settings["EndpointID"].as_str());
    let own: Vec<&Port> = ids.filter_map(|id| ports.get(id)).flatten().collect();
    let is_listed = container.get("Ports").is_some_and(Value::is_array);
    for port in &own {
        for address in addresses(port.address) {
            match is_listed {
                true => add_to_list(container, port, address),
                false => add_to_inspection(container, port, address),
            }
        }
    }
    !own.is_empty()
}

fn addresses(address: Option<IpAddr>) -> Vec<IpAddr> {
    let all = || vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    address.map_or_else(all, |address| vec![address])
}

fn add_to_list(container: &mut Value, port: &Port, address: IpAddr) {
    let listed = json!({
        "IP": address,
        "PrivatePort": port.target,
        "PublicPort": port.port,
        "Type": port.protocol.to_string(),
    });
    if let Some(Value::Array(ports)) = container.get_mut("Ports") {
        // Replaces the engine's entry for a port that is exposed but not published.
        ports.retain(|known| {
            let is_same = |field: &str| known[field] == listed[field];
            known.get("PublicPort").is_some() || !is_same("PrivatePort") || !is_same("Type")
        });
        ports.push(listed);
    }
}

fn add_to_inspection(container: &mut Value, port: &Port, address: IpAddr) {
    let inside = format!("{}/{}", port.target, port.protocol);
    let bound = json!({ "HostIp": address, "HostPort": port.port.to_string() });
    if let Some(Value::Object(settings)) = container.get_mut("NetworkSettings") {
        let ports = &mut settings.entry("Ports").or_insert(Value::Null)[inside.as_str()];
        if let Some(known) = ports.as_array_mut() {
            known.push(bound);
        } else {
            *ports = json!([bound]);
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_core::networking::network::Protocol;

    use super::*;

    fn ports(address: Option<&str>) -> ContainerPorts {
        let port = Port {
            protocol: Protocol::Tcp,
            address: address.map(|text| text.parse().unwrap()),
            port: 8080,
            target: 80,
        };
        BTreeMap::from([("e".to_owned(), vec![port])])
    }

    #[test]
    fn published_ports_are_shown_in_lists_and_inspections_of_containers() {
        let networks = json!({ "sandbox": { "EndpointID": "e" } });
        let mut listed = json!({
            "Ports": [{ "PrivatePort": 80, "Type": "tcp" }, { "PrivatePort": 81, "Type": "tcp" }],
            "NetworkSettings": { "Networks": networks },
        });
        assert!(add(&ports(None), &mut listed));
        let of =
            |ip: &str| json!({ "IP": ip, "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp" });
        let other = json!({ "PrivatePort": 81, "Type": "tcp" });
        assert_eq!(listed["Ports"], json!([other, of("0.0.0.0"), of("::")]));

        for before in [json!({}), json!({ "80/tcp": null }), Value::Null] {
            let mut inspected =
                json!({ "NetworkSettings": { "Ports": before, "Networks": networks } });
            assert!(add(&ports(Some("127.0.0.1")), &mut inspected));
            let bound = json!([{ "HostIp": "127.0.0.1", "HostPort": "8080" }]);
            assert_eq!(
                inspected["NetworkSettings"]["Ports"],
                json!({ "80/tcp": bound })
            );
        }
    }

    #[test]
    fn containers_without_published_ports_are_shown_unchanged() {
        for body in [
            json!({}),
            json!([]),
            json!({ "NetworkSettings": { "Networks": { "bridge": { "EndpointID": "x" } } } }),
            json!({ "NetworkSettings": { "Networks": null } }),
        ] {
            let mut shown = body.clone();
            assert!(!add(&ports(None), &mut shown));
            assert_eq!(shown, body);
        }
    }
}
