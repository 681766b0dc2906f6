//! Tests that invalid and unsupported requests are refused.

use std::collections::BTreeMap;

use super::*;
use crate::base::ids::NetworkId;
use crate::networking::network::Protocol;
use crate::objects::mount::{Mount, MountSource, Submounts};
use crate::objects::service::{EndpointMode, PortConfig, PublishMode, ServiceMode, UpdateConfig};
use crate::objects::task::{LogDriver, NetworkAttachmentConfig};
use crate::objects::{ClusterSpec, ServiceSpec};
use crate::testing::fixture::{dual_stack_spec, network_spec, service_spec};

fn port(target: u16, published: Option<u16>, protocol: Protocol) -> PortConfig {
    PortConfig {
        name: String::new(),
        protocol,
        target,
        published,
        mode: PublishMode::Ingress,
    }
}

#[test]
fn service_name_is_like_a_dns_label_but_may_contain_underscores() {
    for name in ["a", "redis", "my-app_1", "A1", "a--b", &"x".repeat(63)] {
        assert_eq!(service_spec_named(name), Ok(()), "{name}");
    }
    for name in ["", "-a", "a-", "_a", "a.b", "a b", "ä", &"x".repeat(64)] {
        assert!(service_spec_named(name).is_err(), "{name}");
    }
}

fn service_spec_named(name: &str) -> Verdict {
    super::service_spec(&service_spec(name, 1))
}

#[test]
fn invalid_service_specs_are_refused() {
    type Spoil = fn(&mut ServiceSpec);
    let cases: [(&str, Spoil); 17] = [
        ("no image", |s| s.task.container.image.clear()),
        ("image with a space", |s| {
            s.task.container.image = "a b".to_owned()
        }),
        ("empty variable", |s| {
            s.task.container.env.push("=x".to_owned())
        }),
        ("relative mount", |s| {
            s.task.container.mounts.push(tmpfs("data"))
        }),
        ("mounted twice", |s| {
            s.task.container.mounts = vec![tmpfs("/d"), tmpfs("/d")]
        }),
        ("crumb of cpu", |s| s.task.resources.limits.nano_cpus = 1),
        ("crumb of memory", |s| {
            s.task.resources.reservations.memory_bytes = 1
        }),
        ("reserved pids", |s| s.task.resources.reservations.pids = 1),
        ("constraint", |s| {
            s.task.placement.constraints.push("x".to_owned())
        }),
        ("too many replicas", |s| {
            s.mode = ServiceMode::Replicated { replicas: u64::MAX }
        }),
        ("no target port", |s| {
            s.endpoint.ports.push(port(0, None, Protocol::Tcp))
        }),
        ("published port 0", |s| {
            s.endpoint.ports.push(port(1, Some(0), Protocol::Tcp))
        }),
        ("option that is none", |s| label(s, "orch.endpoint.x", "y")),
        ("option of a port that is not published", |s| {
            label(s, "orch.endpoint.publish.80/tcp.deny", "10.0.0.0/8")
        }),
        ("published twice at one address", |s| {
            publish_at(s, ["192.0.2.1", "192.0.2.1"])
        }),
        ("published twice", |s| {
            s.endpoint.ports = vec![
                port(1, Some(9), Protocol::Tcp),
                port(2, Some(9), Protocol::Tcp),
            ];
        }),
        ("failure ratio above one", |s| {
            s.update = Some(UpdateConfig {
                max_failure_millionths: 1_000_001,
                ..Default::default()
            });
        }),
    ];
    for (what, spoil) in cases {
        let mut spec = service_spec("s", 1);
        spoil(&mut spec);
        assert!(super::service_spec(&spec).is_err(), "{what}");
    }
}

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.labels.insert(key.to_owned(), value.to_owned());
}

/// Publishes port 9 at two addresses, each for another port of the tasks.
fn publish_at(spec: &mut ServiceSpec, addresses: [&str; 2]) {
    for (target, address) in (1..).zip(addresses) {
        spec.endpoint
            .ports
            .push(port(target, Some(9), Protocol::Tcp));
        let key = format!("orch.endpoint.publish.{target}/tcp.address");
        label(spec, &key, address);
    }
}

#[test]
fn published_port_may_have_another_target_at_each_address() {
    let mut spec = service_spec("s", 1);
    publish_at(&mut spec, ["192.0.2.1", "192.0.2.2"]);
    assert_eq!(super::service_spec(&spec), Ok(()));
}

#[test]
fn ports_clash_if_their_address_lists_meet_and_each_needs_an_address() {
    for (addresses, is_valid) in [
        ("192.0.2.3,::1", true),
        ("192.0.2.3,192.0.2.2", false),
        ("*:9", false),
        ("192.0.2.3:10", false),
    ] {
        let mut spec = service_spec("s", 1);
        publish_at(&mut spec, [addresses, "192.0.2.2"]);
        assert_eq!(super::service_spec(&spec).is_ok(), is_valid, "{addresses}");
    }
}

#[test]
fn ingress_ports_are_allowed_with_dns_round_robin() {
    let mut spec = service_spec("s", 1);
    spec.endpoint.mode = EndpointMode::DnsRoundRobin;
    spec.endpoint.ports = vec![
        port(80, Some(8080), Protocol::Tcp),
        port(9, Some(10), Protocol::Sctp),
        port(10, None, Protocol::Sctp),
    ];
    assert_eq!(super::service_spec(&spec), Ok(()));
}

fn tmpfs(target: &str) -> Mount {
    Mount {
        target: target.to_owned(),
        source: MountSource::Tmpfs {
            size_bytes: None,
            mode: None,
            options: Vec::new(),
        },
        read_only: false,
    }
}

#[test]
fn swap_limit_needs_a_memory_limit_and_swappiness_is_at_most_100() {
    let swap = |memory_bytes, swap_bytes, memory_swappiness| {
        let mut service = service_spec("s", 1);
        let resources = &mut service.task.resources;
        resources.limits.memory_bytes = memory_bytes;
        resources.swap_bytes = swap_bytes;
        resources.memory_swappiness = memory_swappiness;
        super::service_spec(&service).is_ok()
    };
    assert!(swap(8 << 20, Some(-1), Some(-1)) && swap(0, None, Some(100)));
    assert!(!swap(0, Some(0), None) && !swap(8 << 20, Some(-2), None));
    assert!(!swap(0, None, Some(101)));
}

#[test]
fn log_options_without_a_driver_are_accepted() {
    let mut service = service_spec("s", 1);
    service.task.log_driver = Some(LogDriver {
        name: String::new(),
        options: BTreeMap::from([("max-size".to_owned(), "1m".to_owned())]),
    });
    assert!(super::service_spec(&service).is_ok());
}

#[test]
fn mount_options_that_no_engine_accepts_are_refused() {
    let mounted = |source: MountSource, read_only| {
        let mut spec = service_spec("s", 1);
        spec.task.container.mounts = vec![Mount {
            target: "/d".to_owned(),
            source,
            read_only,
        }];
        super::service_spec(&spec)
    };
    let folder = |submounts| MountSource::Bind {
        path: "/d".to_owned(),
        propagation: None,
        non_recursive: false,
        create: true,
        submounts,
    };
    assert_eq!(
        mounted(folder(Submounts::ReadOnlyIfPossible), false),
        Ok(())
    );
    assert_eq!(mounted(folder(Submounts::Writable), true), Ok(()));
    assert!(mounted(folder(Submounts::ReadOnly), false).is_err());
    let part_of = |name: Option<&str>, path: &str| MountSource::Volume {
        name: name.map(str::to_owned),
        labels: Default::default(),
        driver: None,
        options: Default::default(),
        no_copy: false,
        subpath: Some(path.to_owned()),
    };
    let part = |path: &str| part_of(Some("v"), path);
    assert_eq!(mounted(part("a/b"), false), Ok(()));
    assert!(mounted(part_of(None, "a/b"), false).is_err());
    for outside in ["/a", "..", "a/../../b"] {
        assert!(mounted(part(outside), false).is_err(), "{outside}");
    }
    let memory = |option: &str| MountSource::Tmpfs {
        size_bytes: None,
        mode: None,
        options: vec![option.to_owned()],
    };
    for option in [
        "exec",
        "uid=1000",
        "relatime",
        "nr_inodes=10k",
        "mpol=local",
    ] {
        assert_eq!(mounted(memory(option), false), Ok(()), "{option}");
    }
    for option in [
        "",
        "bind",
        "uid",
        "uid=me",
        "uid=1k",
        "exec=1",
        "exec,bind",
        "exec noexec",
        "mpol=local,bind",
    ] {
        assert!(mounted(memory(option), false).is_err(), "{option}");
    }
}

#[test]
fn published_port_can_be_used_by_two_protocols() {
    let mut spec = service_spec("dns", 1);
    spec.endpoint.ports = vec![
        port(53, Some(53), Protocol::Tcp),
        port(53, Some(53), Protocol::Udp),
    ];
    assert_eq!(super::service_spec(&spec), Ok(()));
}

#[test]
fn network_attachments_must_be_unique_and_aliases_valid_dns_names() {
    let attach = |n: u128, alias: &str| NetworkAttachmentConfig {
        target: NetworkId::from_random(n),
        aliases: vec![alias.to_owned()],
        driver_options: Default::default(),
    };
    for (networks, good) in [
        (vec![attach(1, "db"), attach(2, "db.local")], true),
        (vec![attach(1, "db"), attach(1, "db")], false),
        (vec![attach(1, "")], false),
        (vec![attach(1, "a b")], false),
    ] {
        let mut spec = service_spec("s", 1);
        spec.task.networks = networks;
        assert_eq!(
            super::service_spec(&spec).is_ok(),
            good,
            "{:?}",
            spec.task.networks
        );
    }
}

#[test]
fn task_on_the_host_network_can_have_no_other_networks_or_ports() {
    let host = || NetworkAttachmentConfig {
        target: NetworkId::HOST,
        aliases: Vec::new(),
        driver_options: Default::default(),
    };
    let mut spec = service_spec("agent", 1);
    spec.task.networks.push(host());
    assert_eq!(super::service_spec(&spec), Ok(()));

    let mut publishing = spec.clone();
    let port = port(80, Some(80), Protocol::Tcp);
    publishing.endpoint.ports.push(port);
    assert!(super::service_spec(&publishing).is_err());

    let mut elsewhere = spec.clone();
    elsewhere.task.networks.push(NetworkAttachmentConfig {
        target: NetworkId::from_random(1),
        ..host()
    });
    assert!(super::service_spec(&elsewhere).is_err());

    let mut top_level = service_spec("agent", 1);
    top_level.networks.push(host());
    assert!(super::service_spec(&top_level).is_err());
}

#[test]
fn service_update_cannot_change_the_name_or_top_level_networks() {
    let old = service_spec("a", 1);
    assert!(service_update(&old, &service_spec("b", 1)).is_err());
    let mut new = service_spec("a", 1);
    new.networks.push(NetworkAttachmentConfig {
        target: NetworkId::from_random(1),
        aliases: Vec::new(),
        driver_options: Default::default(),
    });
    assert!(service_update(&old, &new).is_err());
    assert_eq!(service_update(&old, &service_spec("a", 3)), Ok(()));
}

#[test]
fn invalid_network_specs_are_refused() {
    for name in ["", "-a", "a/b", "host", "bridge", "none"] {
        assert!(network_spec_of(name, None).is_err(), "{name}");
    }
    for subnet in [
        "10.0.0.1/24",
        "10.0.0.0/31",
        "127.0.0.0/8",
        "224.0.0.0/24",
        "169.254.7.0/24",
        "fd00::/64",
    ] {
        assert!(network_spec_of("n", Some(subnet)).is_err(), "{subnet}");
    }
    for subnet in [
        "fd00::1/64",
        "fd00::/127",
        "fe80::/64",
        "ff02::/64",
        "::1:0/112",
        "fd6f:7263:6864::/96",
        "fd00::/7",
    ] {
        let spec = dual_stack_spec("n", &[subnet]);
        assert!(super::network_spec(&spec).is_err(), "{subnet}");
    }
    let several = [
        "10.0.10.0/24",
        "fd00:10::/64",
        "10.0.11.0/24",
        "fd00:11::/126",
    ];
    let spec = dual_stack_spec("n", &several);
    assert_eq!(super::network_spec(&spec), Ok(()));
    let twice = dual_stack_spec("n", &["fd00:10::/64", "fd00:10::/96"]);
    assert!(super::network_spec(&twice).is_err());
    assert_eq!(network_spec_of("a.b-c_d", Some("10.0.10.0/24")), Ok(()));
    let mut spec = network_spec("n", Some("10.0.10.0/24"));
    for gateway in ["10.0.10.0", "10.0.10.255", "10.0.11.1"] {
        spec.ipam[0].gateway = gateway.parse().ok();
        assert!(super::network_spec(&spec).is_err(), "{gateway}");
    }
    let mut spec = network_spec("n", Some("10.0.10.0/24"));
    spec.ipam[0].range = "10.0.11.0/25".parse().ok();
    assert!(super::network_spec(&spec).is_err());
    for (mtu, v4, both) in [(67, false, false), (1279, true, false), (1280, true, true)] {
        let mut spec = network_spec("n", None);
        spec.mtu = Some(mtu);
        assert_eq!(super::network_spec(&spec).is_ok(), v4, "{mtu}");
        spec.ipv6 = true;
        assert_eq!(super::network_spec(&spec).is_ok(), both, "{mtu}");
    }
}

fn network_spec_of(name: &str, subnet: Option<&str>) -> Verdict {
    super::network_spec(&network_spec(name, subnet))
}

#[test]
fn invalid_cluster_settings_are_refused() {
    let spoil: [fn(&mut ClusterSpec); 3] = [
        |s| s.name = "other".to_owned(),
        |s| s.heartbeat_period = std::time::Duration::from_millis(10),
        |s| s.node_cert_expiry = std::time::Duration::from_secs(60),
    ];
    assert_eq!(cluster_spec(&ClusterSpec::default()), Ok(()));
    for (index, spoil) in spoil.into_iter().enumerate() {
        let mut spec = ClusterSpec::default();
        spoil(&mut spec);
        assert!(cluster_spec(&spec).is_err(), "case {index}");
    }
}

#[test]
fn address_pools_must_not_overlap_and_must_be_larger_than_a_network() {
    let pools = |texts: &[&str], size| {
        let pools: Vec<_> = texts.iter().map(|t| t.parse().unwrap()).collect();
        address_pools(&pools, size)
    };
    assert_eq!(pools(&["10.0.0.0/8"], 24), Ok(()));
    assert_eq!(pools(&["10.0.0.0/16", "10.1.0.0/16"], 29), Ok(()));
    assert_eq!(pools(&["10.0.0.0/8", "fd00::/48"], 24), Ok(()));
    assert_eq!(pools(&["10.0.0.0/8", "fd00::/8"], 24), Ok(()));
    for (texts, size) in [
        (&[][..], 24),
        (&["10.0.0.0/8"], 30),
        (&["10.0.0.0/8"], 7),
        (&["10.0.0.1/8"], 24),
        (&["10.0.0.0/8", "10.1.0.0/16"], 24),
        (&["fd00::/8"], 24),
        (&["127.0.0.0/8"], 24),
        (&["10.0.0.0/8", "ff00::/16"], 24),
        (&["10.0.0.0/8", "fd00::/65"], 24),
    ] {
        assert!(pools(texts, size).is_err(), "{texts:?} /{size}");
    }
}

#[test]
fn data_path_port_must_be_between_1024_and_49151() {
    for (port, good) in [
        (1023, false),
        (1024, true),
        (4789, true),
        (49151, true),
        (49152, false),
    ] {
        assert_eq!(data_path_port(port).is_ok(), good, "{port}");
    }
}
