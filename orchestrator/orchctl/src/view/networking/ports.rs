//! The PORTS column.

use orch_api_types::Port;

use crate::model::Service;
use crate::spec::endpoint_options::addresses;

/// A service's ports of the mesh. One that is published on certain addresses is shown with those.
pub fn service_ports(service: &Service) -> String {
    let mut everywhere = Vec::new();
    let mut shown = Vec::new();
    for port in service
        .endpoint
        .ports
        .iter()
        .filter(|port| is_ingress(port))
    {
        let named = Vec::from_iter(addresses(&service.spec.labels, port).into_iter().flatten());
        if named.is_empty() {
            everywhere.push(port.clone());
        }
        let (published, target) = (port.published_port, port.target_port);
        for address in named {
            shown.push(format!(
                "{address}:{published}->{target}/{}",
                protocol(port)
            ));
        }
    }
    if !everywhere.is_empty() {
        shown.insert(0, ingress_ports(&everywhere));
    }
    shown.join(", ")
}

/// What `compose up` says about a service's ports. Those that a node chooses are left out.
pub fn published_line(service: &Service) -> Option<String> {
    let mut on_hosts = service.endpoint.ports.clone();
    on_hosts.retain(|port| !is_ingress(port) && port.published_port != 0);
    let mut parts = vec![service_ports(service), task_ports(&on_hosts)];
    parts.retain(|part| !part.is_empty());
    (!parts.is_empty()).then(|| format!("{} publishes {}", service.spec.name, parts.join(", ")))
}

fn is_ingress(port: &Port) -> bool {
    matches!(port.publish_mode.as_str(), "ingress" | "")
}

/// `*:8080-8081->80-81/tcp, *:53->53/udp`: ports of the mesh, consecutive ones joined into ranges.
fn ingress_ports(ports: &[Port]) -> String {
    let mut sorted: Vec<&Port> = ports.iter().filter(|port| is_ingress(port)).collect();
    sorted.sort_by_key(|port| (port.protocol.clone(), port.published_port, port.target_port));
    let mut shown: Vec<String> = Vec::new();
    let mut rest = sorted.as_slice();
    while let Some(first) = rest.first() {
        let run = run_length(rest);
        let last = rest[run - 1];
        shown.push(format!(
            "*:{}->{}/{}",
            range(first.published_port, last.published_port),
            range(first.target_port, last.target_port),
            protocol(first),
        ));
        rest = &rest[run..];
    }
    shown.join(", ")
}

/// Host-mode ports of one task.
pub fn task_ports(ports: &[Port]) -> String {
    let shown: Vec<String> = ports
        .iter()
        .map(|port| {
            format!(
                "*:{}->{}/{}",
                port.published_port,
                port.target_port,
                protocol(port)
            )
        })
        .collect();
    shown.join(",")
}

fn protocol(port: &Port) -> &str {
    if port.protocol.is_empty() {
        "tcp"
    } else {
        &port.protocol
    }
}

/// Number of ports at the front that are consecutive on both sides.
fn run_length(ports: &[&Port]) -> usize {
    let follows = |pair: &[&Port]| {
        pair[0].protocol == pair[1].protocol
            && pair[0].published_port.checked_add(1) == Some(pair[1].published_port)
            && pair[0].target_port.checked_add(1) == Some(pair[1].target_port)
    };
    1 + ports.windows(2).take_while(|pair| follows(pair)).count()
}

fn range(first: u32, last: u32) -> String {
    if first == last {
        first.to_string()
    } else {
        format!("{first}-{last}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn up_names_the_ports_of_the_mesh_and_of_the_hosts() {
        let mut service: Service = serde_json::from_str(
            r#"{"Spec": {"Name": "shop_web"}, "Endpoint": {"Ports": [
                {"TargetPort": 80, "PublishedPort": 8000},
                {"TargetPort": 53, "PublishedPort": 53, "PublishMode": "host"},
                {"TargetPort": 54, "PublishMode": "host"}]}}"#,
        )
        .unwrap();
        let line = published_line(&service).unwrap();
        assert_eq!(line, "shop_web publishes *:8000->80/tcp, *:53->53/tcp");
        service.endpoint.ports.clear();
        assert_eq!(published_line(&service), None);
    }

    fn port(published_port: u32, target_port: u32, protocol: &str, mode: &str) -> Port {
        Port {
            protocol: protocol.into(),
            target_port,
            published_port,
            publish_mode: mode.into(),
            ..Port::default()
        }
    }

    #[test]
    fn port_on_a_loopback_address_does_not_look_public() {
        let mut service = Service::default();
        service.endpoint.ports = vec![port(8080, 80, "tcp", ""), port(8081, 81, "tcp", "")];
        let label = "orch.endpoint.publish.81/tcp.address".to_owned();
        service.spec.labels.insert(label, "127.0.0.1".to_owned());
        assert_eq!(
            service_ports(&service),
            "*:8080->80/tcp, 127.0.0.1:8081->81/tcp"
        );
    }

    #[test]
    fn consecutive_ports_are_shown_as_ranges_without_host_mode_ports() {
        let ports = [
            port(8081, 81, "tcp", "ingress"),
            port(8080, 80, "tcp", "ingress"),
            port(53, 53, "udp", "ingress"),
            port(9000, 90, "tcp", "host"),
        ];
        assert_eq!(
            ingress_ports(&ports),
            "*:8080-8081->80-81/tcp, *:53->53/udp"
        );
        assert_eq!(ingress_ports(&[]), "");
    }
}
