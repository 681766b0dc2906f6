//! Fixed addresses, and the options of bridge networks.

use orch_common::labels::address::{IPV4, IPV6, RESERVED};

use super::*;

/// A project whose services are on the network `lan`.
fn on_lan(lan: &Value, services: &Value) -> Project {
    let mut config = json!({"name": "p", "services": services, "networks": {"lan": lan}});
    config["networks"]["lan"]["name"] = json!("p_lan");
    for service in config["services"].as_object_mut().unwrap().values_mut() {
        service["image"] = json!("x");
    }
    let text = config.to_string();
    let source = Source {
        name: "",
        bytes: text.as_bytes(),
    };
    let written = orch_stack_file::parse(source).unwrap();
    Project::read(config, &written, &|_| ConfigFile::Plain).unwrap()
}

fn subnets() -> Value {
    json!({"ipam": {"config": [{"subnet": "172.30.0.0/24"}, {"subnet": "fd00:30::/64"}]}})
}

fn at(address: &str) -> Value {
    json!({"networks": {"lan": {"ipv4_address": address}}})
}

#[test]
fn addresses_become_options_and_are_reserved_in_their_network() {
    let mut lan = subnets();
    lan["enable_ipv6"] = json!(true);
    let mut dns = at("172.30.0.254");
    dns["networks"]["lan"]["ipv6_address"] = json!("fd00:30:0::53");
    dns["labels"] = json!({"orch.http.80.hosts": "dns.test"});
    let mut project = on_lan(
        &lan,
        &json!({"dns": dns, "app": {"networks": {"lan": null}}}),
    );
    project.reserve_addresses(&json!({"services": {"of_another_profile": at("172.30.0.2")}}));
    assert_eq!(
        project.sections["networks"]["lan"]["labels"][RESERVED],
        "172.30.0.2,172.30.0.254,fd00:30::53"
    );
    let specs = specs_of(&project).unwrap();
    let options = |name: &str| json!(specs[name].task_template.networks[0].driver_opts);
    assert_eq!(
        options("p_dns"),
        json!({IPV4: "172.30.0.254", IPV6: "fd00:30::53"})
    );
    assert_eq!(options("p_app"), json!({}));
    assert_eq!(
        specs["p_dns"].update_config, None,
        "a route does not make it start first"
    );
}

#[test]
fn ipv6_subnets_and_addresses_are_left_out_without_enable_ipv6() {
    let dns = json!({"networks": {"lan": {"ipv6_address": "fd00:30::53"}}});
    let project = on_lan(&subnets(), &json!({"dns": dns}));
    let ranges = &project.sections["networks"]["lan"]["ipam"]["config"];
    assert_eq!(*ranges, json!([{"subnet": "172.30.0.0/24"}]));
    let warnings = project.check(&["dns".to_owned()].into()).unwrap();
    assert_eq!(
        warnings,
        ["services.dns.networks.lan.ipv6_address has no effect without enable_ipv6: true"]
    );
}

#[test]
fn impossible_addresses_are_refused_by_key() {
    let mut scaled = at("172.30.0.9");
    scaled["deploy"] = json!({"replicas": 2});
    for (services, expected) in [
        (
            json!({"b": at("172.31.0.9")}),
            "no subnet of the network has",
        ),
        (json!({"b": at("fd00:30::9")}), "is not an IPv4 address"),
        (json!({"b": scaled}), "only one replica"),
        (
            json!({"a": at("172.30.0.9"), "b": at("172.30.0.9")}),
            "service a has 172.30.0.9 too",
        ),
    ] {
        let error = specs_of(&on_lan(&subnets(), &services))
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("services.b.networks.lan.ipv4_address: "),
            "{error}"
        );
        assert!(error.contains(expected), "{error}");
    }
    // Only the manager knows the subnets of an external network.
    specs_of(&on_lan(
        &json!({"external": true}),
        &json!({"b": at("172.31.0.9")}),
    ))
    .unwrap();
}

#[test]
fn bridge_options_are_accepted_only_with_values_that_an_overlay_network_has() {
    let with = |option: &str, value: &str| {
        let lan = json!({"driver_opts": {format!("com.docker.network.{option}"): value}});
        on_lan(&lan, &json!({"a": {"networks": {"lan": null}}}))
    };
    for (option, harmless, other, hint) in [
        ("enable_ipv6", "false", "perhaps", "true or false"),
        ("bridge.enable_icc", "True", "false", "network policy"),
        ("bridge.enable_ip_masquerade", "1", "0", "internal: true"),
        ("bridge.host_binding_ipv4", "0.0.0.0", "127.0.0.1", "ports"),
    ] {
        let project = with(option, harmless);
        specs_of(&project).unwrap();
        assert_eq!(
            project.sections["networks"]["lan"]["driver_opts"],
            json!({})
        );
        let error = specs_of(&with(option, other)).unwrap_err().to_string();
        assert!(error.contains(option) && error.contains(hint), "{error}");
    }
    assert_eq!(
        with("enable_ipv6", "true").sections["networks"]["lan"]["enable_ipv6"],
        true
    );
}
