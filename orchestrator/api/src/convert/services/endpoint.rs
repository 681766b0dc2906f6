//! `EndpointSpec` and `Endpoint`: how clients find a service.

use ipnet::IpNet;
use orch_api_types::{EndpointSpec, Port};
use orch_core::objects::options::endpoint::has_traefik_label;
use orch_core::objects::service as model;
use serde_json::{Value, json};

use crate::convert::{ConvertError, words};

pub fn decode(wire: EndpointSpec) -> Result<model::EndpointSpec, ConvertError> {
    Ok(model::EndpointSpec {
        mode: words::parse("EndpointSpec.Mode", words::ENDPOINT_MODES, &wire.mode)?
            .unwrap_or_default(),
        ports: wire
            .ports
            .into_iter()
            .map(decode_port)
            .collect::<Result<_, _>>()?,
    })
}

/// Removes unknown modes from the published ports of a service's spec, so that they are published
/// on every host. Swarm does the same, and compose files have `mode: overlay`, for example.
pub fn forget_unknown_modes(spec: &mut Value) {
    let ports = spec.pointer_mut("/EndpointSpec/Ports");
    let ports = ports.and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten().filter_map(Value::as_object_mut) {
        let mode = port.get("PublishMode").and_then(Value::as_str);
        if mode.is_some_and(|mode| words::parse("PublishMode", words::PUBLISH_MODES, mode).is_err())
        {
            port.remove("PublishMode");
        }
    }
}

pub fn encode(spec: &model::EndpointSpec) -> EndpointSpec {
    EndpointSpec {
        mode: words::word(words::ENDPOINT_MODES, spec.mode).to_owned(),
        ports: spec.ports.iter().map(encode_port).collect(),
    }
}

/// The allocated ports and addresses, as `Service.Endpoint`.
pub fn render(service: &model::Service) -> Value {
    let endpoint = &service.endpoint;
    let mut vips: Vec<_> = endpoint.vips.iter().collect();
    for of_network in vips.chunk_by_mut(|one, next| one.network == next.network) {
        order_addresses(service, of_network, |vip| vip.address);
    }
    let ports: Vec<_> = endpoint.ports.iter().map(encode_port).collect();
    let vips: Vec<_> = vips
        .iter()
        .map(|vip| json!({ "NetworkID": vip.network.as_str(), "Addr": vip.address.to_string() }))
        .collect();
    let mut out = json!({ "Spec": encode(&endpoint.spec) });
    if !ports.is_empty() {
        out["Ports"] = json!(ports);
    }
    if !vips.is_empty() {
        out["VirtualIPs"] = json!(vips);
    }
    out
}

/// Puts IPv4 last among the addresses on one network, if the service is behind Traefik. That uses
/// only the last address, and many programs listen on IPv4 only.
pub fn order_addresses<T>(service: &model::Service, items: &mut [T], address: fn(&T) -> IpNet) {
    if has_traefik_label(&service.spec.labels) {
        items.sort_by_key(|item| address(item).addr().is_ipv4());
    }
}

pub fn encode_port(port: &model::PortConfig) -> Port {
    Port {
        name: port.name.clone(),
        protocol: words::word(words::PROTOCOLS, port.protocol).to_owned(),
        target_port: u32::from(port.target),
        published_port: port.published.map_or(0, u32::from),
        publish_mode: words::word(words::PUBLISH_MODES, port.mode).to_owned(),
    }
}

fn decode_port(wire: Port) -> Result<model::PortConfig, ConvertError> {
    let protocol = words::parse("Protocol", words::PROTOCOLS, &wire.protocol)?;
    let mode = words::parse("PublishMode", words::PUBLISH_MODES, &wire.publish_mode)?;
    let published = port_number("PublishedPort", wire.published_port)?;
    let target = port_number("TargetPort", wire.target_port)?;
    Ok(model::PortConfig {
        name: wire.name,
        protocol: protocol.unwrap_or(orch_core::networking::network::Protocol::Tcp),
        target: target.ok_or_else(|| ConvertError::invalid("TargetPort", "a value is required"))?,
        published,
        mode: mode.unwrap_or(model::PublishMode::Ingress),
    })
}

/// A port, or `None` for 0.
fn port_number(field: &'static str, port: u32) -> Result<Option<u16>, ConvertError> {
    match u16::try_from(port) {
        Ok(0) => Ok(None),
        Ok(port) => Ok(Some(port)),
        Err(_) => Err(ConvertError::invalid(
            field,
            format!("{port} is not a port: 1 to 65535"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_publish_mode_is_removed_from_a_posted_port() {
        let port = |mode: &str| json!({ "TargetPort": 80, "PublishMode": mode });
        let ports = ["overlay", "HOST", "ingress"].map(port);
        let mut spec = json!({ "EndpointSpec": { "Ports": ports } });
        forget_unknown_modes(&mut spec);
        let expected = [json!({ "TargetPort": 80 }), port("HOST"), port("ingress")];
        assert_eq!(spec["EndpointSpec"]["Ports"], json!(expected));
    }
}
