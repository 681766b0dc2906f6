//! Cluster networks: the request to create one, and the object as Docker shows it.

use std::collections::BTreeMap;

use ipnet::IpNet;
use orch_api_types::{AddressRange, Ipam, NetworkRequest};
use orch_core::base::ids::NetworkId;
use orch_core::base::time::Timestamp;
use orch_core::networking::allocate::AddressBook;
use orch_core::networking::network::Family;
use orch_core::objects::encryption::EncryptedOption;
use orch_core::objects::network::{IpamConfig, Network, NetworkSpec, TUNNEL_HEADERS};
use orch_core::objects::{Node, Service, Task};
use orch_core::store::State;
use orch_core::tasks::agent::container_name;
use serde_json::{Map, Value, json};

use super::scalar::{object, rfc3339};
use super::{ConvertError, lossless};

/// The driver of every cluster network, by Docker's name for it.
pub const DRIVER: &str = "overlay";
/// Where a cluster network is known.
pub const SCOPE: &str = "swarm";
/// The network of each host itself, and its driver.
const HOST: &str = "host";
/// Each engine's default network, and its driver.
const BRIDGE: &str = "bridge";
/// The id that clients get for it. No random id begins like this.
const BRIDGE_ID: &str = "zzzzzzzzzzzzzzzzzzzbridge";
/// Docker's address manager, by name.
const IPAM_DRIVER: &str = "default";
/// The option in which Docker shows an overlay's tunnel identifier.
const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";
/// The option that says how large packets between the hosts may be.
pub(super) const MTU_OPTION: &str = "com.docker.network.driver.mtu";
/// The option that asks for encryption.
const ENCRYPTED_OPTION: &str = "encrypted";

/// A request for an overlay network. Nothing in it is lost, or it is refused.
pub fn decode(input: &Value) -> Result<NetworkSpec, ConvertError> {
    let wire: NetworkRequest = lossless::parse(input)?;
    let mtu = decode_options(&wire.options)?;
    refuse_options("IPAM.Options", &wire.ipam.options)?;
    let ranges = wire.ipam.config.into_iter().map(decode_range);
    let spec = NetworkSpec {
        name: wire.name,
        labels: wire.labels,
        attachable: wire.attachable,
        internal: wire.internal,
        ingress: wire.ingress,
        ipv6: wire.enable_ipv6.unwrap_or_default(),
        ipam: ranges.collect::<Result<_, _>>()?,
        mtu,
        encrypted: wire
            .options
            .get(ENCRYPTED_OPTION)
            .cloned()
            .map(EncryptedOption),
        declared: None,
    };
    if wire.enable_ipv4 == Some(false) {
        return Err(ConvertError::UnsupportedValue {
            field: "EnableIPv4".to_owned(),
            value: "false".to_owned(),
        });
    }
    // What is left out here, such as `ConfigFrom`, is refused.
    let kept = NetworkRequest {
        name: spec.name.clone(),
        driver: DRIVER.to_owned(),
        scope: SCOPE.to_owned(),
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        ipam: Ipam {
            driver: IPAM_DRIVER.to_owned(),
            config: encode_ranges(&spec.ipam),
            ..Ipam::default()
        },
        enable_ipv4: wire.enable_ipv4,
        enable_ipv6: Some(spec.ipv6),
        labels: spec.labels.clone(),
        options: wire.options,
        check_duplicate: wire.check_duplicate,
        ..NetworkRequest::default()
    };
    lossless::ensure_kept(input, &kept)?;
    Ok(spec)
}

/// A network as `GET /networks` shows it.
pub fn render(network: &Network) -> Value {
    let vni = (VNI_OPTION, network.vni.to_string());
    let mtu = network
        .spec
        .mtu
        .map(|mtu| (MTU_OPTION, mtu.saturating_add(TUNNEL_HEADERS).to_string()));
    let encrypted = network.spec.encrypted.clone();
    let encrypted = encrypted.map(|option| (ENCRYPTED_OPTION, option.0));
    let options: BTreeMap<_, _> = mtu.into_iter().chain([vni]).chain(encrypted).collect();
    json!({
        "Name": network.spec.name,
        "Id": network.id.as_str(),
        "Created": rfc3339(network.meta.created_at),
        "Scope": SCOPE,
        "Driver": DRIVER,
        "EnableIPv4": true,
        "EnableIPv6": network.families().contains(&Family::V6),
        "IPAM": { "Driver": IPAM_DRIVER, "Options": null, "Config": render_subnets(network) },
        "Internal": network.spec.internal,
        "Attachable": network.spec.attachable,
        "Ingress": network.spec.ingress,
        "ConfigFrom": { "Network": "" },
        "ConfigOnly": false,
        "Containers": null,
        "Options": options,
        "Labels": network.spec.labels,
    })
}

/// Whether a service that names this network means the one of its tasks' hosts.
pub fn is_host(text: &str) -> bool {
    text == HOST || text == NetworkId::HOST.as_str()
}

/// Whether a service that names this network means the engines' default bridge.
pub fn is_bridge(text: &str) -> bool {
    text == BRIDGE || text == BRIDGE_ID
}

/// A network that every host has, as clients look it up for a service: by its id, or by its name
/// in the swarm's scope.
pub fn render_predefined(text: &str, scope: &str) -> Option<Value> {
    let host = NetworkId::HOST;
    let mut known = [(HOST, host.as_str()), (BRIDGE, BRIDGE_ID)].into_iter();
    let (name, id) = known.find(|(name, id)| text == *id || (scope == SCOPE && text == *name))?;
    Some(json!({
        "Name": name,
        "Id": id,
        "Created": rfc3339(Timestamp::default()),
        "Scope": SCOPE,
        "Driver": name,
        "EnableIPv4": true,
        "EnableIPv6": true,
        "IPAM": { "Driver": IPAM_DRIVER, "Options": null, "Config": [] },
        "Internal": false,
        "Attachable": false,
        "Ingress": false,
        "ConfigFrom": { "Network": "" },
        "ConfigOnly": false,
        "Containers": {},
        "Options": {},
        "Labels": { "com.docker.swarm.predefined": "true" },
    }))
}

/// The `Peers` of an inspected network: every node that can send to it.
pub fn render_peers<'a>(nodes: impl Iterator<Item = &'a Node>) -> Value {
    let peers: Vec<_> = nodes
        .filter_map(|node| {
            let address = node.status.address?;
            Some(json!({ "Name": node.id.as_str(), "IP": address.to_string() }))
        })
        .collect();
    json!(peers)
}

/// The `Status` of an inspected network: how many of its addresses are in use, and how many free.
pub fn render_status(network: &Network, state: &State) -> Value {
    let usage = AddressBook::of(state).usage(network).into_iter();
    let subnets = usage.map(|of| {
        let shown = json!({ "IPsInUse": of.in_use, "DynamicIPsAvailable": of.free });
        (of.subnet.to_string(), shown)
    });
    json!({ "IPAM": { "Subnets": subnets.collect::<Map<_, _>>() } })
}

/// The `Services` of a network that is inspected verbosely: where their tasks are, and by which
/// addresses.
pub fn render_services(network: &Network, state: &State) -> Value {
    let render = |service: &Service| {
        let vip = service
            .endpoint
            .vips
            .iter()
            .find(|vip| vip.network == network.id);
        let tasks = state.tasks_of(Some(&service.id));
        let tasks: Vec<_> = tasks
            .filter(|task| task.is_serving())
            .filter_map(|task| render_endpoint(network, state, task))
            .collect();
        let ports = service.endpoint.ports.iter().map(|port| {
            let published = port.published.unwrap_or_default();
            format!("Target: {}, Publish: {published}", port.target)
        });
        // A service with neither is only on other networks.
        (vip.is_some() || !tasks.is_empty()).then(|| {
            json!({
                "VIP": vip.map(|vip| vip.address.addr().to_string()).unwrap_or_default(),
                "Ports": ports.collect::<Vec<_>>(),
                "LocalLBIndex": 0,
                "Tasks": tasks,
            })
        })
    };
    let services = state.services();
    services
        .filter_map(|service| Some((service.spec.name.clone(), render(service)?)))
        .collect()
}

fn render_endpoint(network: &Network, state: &State, task: &Task) -> Option<Value> {
    let address = task.addresses_in(&network.id).next()?;
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let host = node.and_then(|node| node.status.address);
    Some(json!({
        "Name": container_name(task),
        "EndpointID": "",
        "EndpointIP": address.to_string(),
        "Info": { "Host IP": host.map(|host| host.to_string()) },
    }))
}

/// A network as it is shown inside a task: the cluster object itself.
pub fn render_for_task(network: &Network) -> Value {
    let spec = &network.spec;
    let fields = json!({
        "Spec": {
            "Name": spec.name,
            "Labels": spec.labels,
            "DriverConfiguration": { "Name": DRIVER },
            "Internal": spec.internal,
            "Attachable": spec.attachable,
            "Ingress": spec.ingress,
            "IPv6Enabled": spec.ipv6,
            "IPAMOptions": {
                "Driver": { "Name": IPAM_DRIVER },
                "Configs": encode_ranges(&spec.ipam),
            },
            "Scope": SCOPE,
        },
        "DriverState": { "Name": DRIVER, "Options": { VNI_OPTION: network.vni.to_string() } },
        "IPAMOptions": {
            "Driver": { "Name": IPAM_DRIVER },
            "Configs": render_subnets(network),
        },
    });
    object(network.id.as_str(), &network.meta, fields)
}

/// Reads the size of packets, and refuses unknown options.
fn decode_options(options: &BTreeMap<String, String>) -> Result<Option<u16>, ConvertError> {
    let mut others = options.clone();
    others.remove(ENCRYPTED_OPTION);
    let mtu = others.remove(MTU_OPTION);
    refuse_options("Options", &others)?;
    let parse = |text: String| {
        let inside = text.parse::<u16>().ok();
        let inside = inside.and_then(|mtu| mtu.checked_sub(TUNNEL_HEADERS));
        inside.ok_or_else(|| {
            let reason = format!("\"{text}\" must be a number of bytes, at least {TUNNEL_HEADERS}");
            ConvertError::invalid(MTU_OPTION, reason)
        })
    };
    mtu.map(parse).transpose()
}

/// Refuses driver options. Some say all by their key, so that the comparison with
/// what is kept would not see them.
pub fn refuse_options(field: &str, options: &BTreeMap<String, String>) -> Result<(), ConvertError> {
    match options.keys().next() {
        Some(key) => Err(ConvertError::UnsupportedField {
            field: format!("{field}.{key}"),
        }),
        None => Ok(()),
    }
}

fn render_subnets(network: &Network) -> Vec<Value> {
    network
        .subnets
        .iter()
        .map(|subnet| {
            let asked = network.spec.ipam.iter().find(|c| c.subnet == subnet.range);
            let mut shown = json!({ "Subnet": subnet.range.to_string() });
            if let Some(range) = asked.and_then(|config| config.range) {
                shown["IPRange"] = json!(range.to_string());
            }
            shown["Gateway"] = json!(subnet.gateway.to_string());
            if let Some(config) = asked.filter(|config| !config.auxiliary.is_empty()) {
                shown["AuxiliaryAddresses"] = json!(config.auxiliary);
            }
            shown
        })
        .collect()
}

fn decode_range(wire: AddressRange) -> Result<IpamConfig, ConvertError> {
    let parse_address = |field: &'static str, text: &str| {
        text.parse::<std::net::IpAddr>()
            .map_err(|_| ConvertError::invalid(field, format!("\"{text}\" is not an IP address")))
    };
    let gateway = match wire.gateway.as_str() {
        "" => None,
        text => Some(parse_address("Gateway", text)?),
    };
    let mut auxiliary = BTreeMap::new();
    for (host, text) in wire.auxiliary_addresses {
        auxiliary.insert(host, parse_address("AuxiliaryAddresses", &text)?);
    }
    let range = match wire.ip_range.as_str() {
        "" => None,
        text => Some(parse_range("IPRange", text)?),
    };
    Ok(IpamConfig {
        subnet: parse_range("Subnet", &wire.subnet)?,
        gateway,
        range,
        auxiliary,
    })
}

fn encode_ranges(ranges: &[IpamConfig]) -> Vec<AddressRange> {
    ranges
        .iter()
        .map(|range| AddressRange {
            subnet: range.subnet.to_string(),
            ip_range: range.range.map(|r| r.to_string()).unwrap_or_default(),
            gateway: range.gateway.map(|g| g.to_string()).unwrap_or_default(),
            auxiliary_addresses: range
                .auxiliary
                .iter()
                .map(|(host, address)| (host.clone(), address.to_string()))
                .collect(),
        })
        .collect()
}

fn parse_range(field: &'static str, text: &str) -> Result<IpNet, ConvertError> {
    let range: IpNet = text.parse().map_err(|_| {
        ConvertError::invalid(
            field,
            format!("\"{text}\" is not ADDRESS/PREFIX such as 10.0.9.0/24"),
        )
    })?;
    if range != range.trunc() {
        let reason = format!("{text} has host bits set: it should be {}", range.trunc());
        return Err(ConvertError::invalid(field, reason));
    }
    Ok(range)
}

#[cfg(test)]
mod tests {
    use orchd_cluster::fixtures;

    use super::*;

    #[test]
    fn verbose_network_inspection_shows_the_tasks_of_its_services() {
        let shown = render_services(&fixtures::network(), &fixtures::state());
        assert_eq!(shown["web"]["Tasks"][0]["EndpointIP"], "10.0.10.5");
        let name = shown["web"]["Tasks"][0]["Name"].as_str().unwrap();
        assert!(name.starts_with("web.1."), "{name}");
        assert_eq!(shown["web"]["Tasks"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn network_status_has_the_numbers_of_used_and_free_addresses() {
        let shown = render_status(&fixtures::network(), &fixtures::state());
        let subnets = shown["IPAM"]["Subnets"].as_object().unwrap();
        let count = |of: &Value, name: &str| of[name].as_u64().unwrap();
        for (subnet, of) in subnets {
            let subnet: IpNet = subnet.parse().unwrap();
            let size = 1 << (32 - subnet.prefix_len());
            assert_eq!(
                count(of, "IPsInUse") + count(of, "DynamicIPsAvailable"),
                size
            );
            assert!(
                count(of, "IPsInUse") > 3,
                "a task of \"web\" has an address: {of}"
            );
        }
        assert_eq!(subnets.len(), 1);
    }

    /// What `docker network create -d overlay --internal --gateway ... --ip-range ...` posts.
    fn posted() -> Value {
        json!({
            "Driver": "overlay", "Scope": "", "Internal": true, "Attachable": false,
            "IPAM": {"Driver": "default", "Options": {}, "Config": [
                {"Subnet": "10.0.11.0/24", "IPRange": "10.0.11.128/25", "Gateway": "10.0.11.9"}]},
            "Ingress": false, "ConfigOnly": false, "ConfigFrom": null, "Options": {},
            "Labels": {"a": "b"}, "Name": "x", "CheckDuplicate": true
        })
    }

    #[test]
    fn posted_network_keeps_gateway_and_range_and_its_mtu_is_lowered_for_the_tunnel() {
        let mut posted = posted();
        posted["Options"][MTU_OPTION] = json!("1400");
        let spec = decode(&posted).unwrap();
        assert_eq!(spec.mtu, Some(1350));
        assert_eq!(spec.name, "x");
        assert!(spec.internal && !spec.attachable);
        assert_eq!(spec.ipam[0].gateway, Some("10.0.11.9".parse().unwrap()));
        assert_eq!(spec.ipam[0].range, Some("10.0.11.128/25".parse().unwrap()));
    }

    /// What `docker network create -d overlay --attachable --ipv6 --subnet ... --subnet ...` of
    /// Docker 28 posts.
    #[test]
    fn posted_dual_stack_network_becomes_a_spec_with_both_ranges() {
        let posted = json!({
            "Name": "sandbox", "Driver": "overlay", "Scope": "", "EnableIPv6": true,
            "IPAM": {"Driver": "default", "Options": {}, "Config": [
                {"Subnet": "10.0.10.0/24"},
                {"Subnet": "fd00:10::/64", "Gateway": "fd00:10::1"}]},
            "Internal": false, "Attachable": true, "Ingress": false, "ConfigOnly": false,
            "ConfigFrom": null, "Options": {}, "Labels": {}
        });
        let spec = decode(&posted).unwrap();
        assert!(spec.ipv6);
        let subnets: Vec<_> = spec.ipam.iter().map(|c| c.subnet.to_string()).collect();
        assert_eq!(subnets, ["10.0.10.0/24", "fd00:10::/64"]);
        assert_eq!(spec.ipam[1].gateway, Some("fd00:10::1".parse().unwrap()));
    }

    #[test]
    fn invalid_or_unsupported_network_fields_are_refused_with_the_reason() {
        let cases = [
            ("/Options", json!({"Encrypted": ""}), "Options.Encrypted"),
            ("/Options", json!({"encryptet": ""}), "Options.encryptet"),
            ("/Options", json!({MTU_OPTION: "1e3"}), "must be a number"),
            ("/ConfigOnly", json!(true), "ConfigOnly"),
            ("/IPAM/Driver", json!("weave"), "IPAM.Driver"),
            (
                "/IPAM/Config/0/Subnet",
                json!("10.0.11.7/24"),
                "should be 10.0.11.0/24",
            ),
            ("/IPAM/Config/0/Subnet", json!("ten"), "invalid Subnet"),
            (
                "/IPAM/Config/0/AuxiliaryAddresses",
                json!({"h": "three"}),
                "Auxiliary",
            ),
        ];
        for (place, value, expected) in cases {
            let mut body = posted();
            match place.strip_prefix("/IPAM/Config/0/") {
                Some(name) => body["IPAM"]["Config"][0][name] = value,
                None => *body.pointer_mut(place).unwrap() = value,
            }
            let message = decode(&body).unwrap_err().to_string();
            assert!(message.contains(expected), "{place}: {message}");
        }
    }
}
