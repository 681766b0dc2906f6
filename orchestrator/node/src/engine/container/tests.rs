//! Rules of turning a task into the engine's container request.

use bollard::models::RestartPolicyNameEnum;
use orch_core::base::ids::{ServiceId, TaskId};
use orch_core::networking::network::{Subnet, Vni};
use orch_core::objects::network::NetworkSpec;
use orch_core::objects::task::{
    DnsConfig, LogDriver, NetworkAttachmentConfig, ResourceAmounts, Resources, TaskSpec, Ulimit,
};
use orch_core::objects::{GenericAmounts, SlotId};

use super::*;

mod mount;
mod namespaces;

fn network(number: u128, name: &str, subnet: &str) -> Network {
    let range: IpNet = subnet.parse().unwrap();
    Network::new(
        NetworkId::from_random(number),
        NetworkSpec {
            name: name.to_owned(),
            ..NetworkSpec::default()
        },
        Vni::MIN,
        vec![Subnet {
            range,
            gateway: range.hosts().next().unwrap(),
        }],
    )
}

fn attachment(network: u128, address: &str) -> NetworkAttachment {
    NetworkAttachment {
        network: NetworkId::from_random(network),
        addresses: vec![address.parse().unwrap()],
        aliases: vec!["alias".to_owned()],
    }
}

fn task(spec: TaskSpec) -> Task {
    Task {
        spec_version: 1,
        node: Some(NodeId::from_random(2)),
        attachments: vec![attachment(1, "10.0.1.5/24"), attachment(2, "10.0.2.9/24")],
        ..crate::fixture::task_in(SlotId::Number(3), 7, spec)
    }
}

fn convert(spec: TaskSpec) -> Result<NewContainer, SpecError> {
    let networks = [
        network(1, "front", "10.0.1.0/24"),
        network(2, "back", "10.0.2.0/24"),
    ];
    let networks = networks.into_iter().map(|n| (n.id.clone(), n)).collect();
    new_container(&task(spec), &NodeId::from_random(2), &networks)
}

fn of_container(container: ContainerSpec) -> Result<NewContainer, SpecError> {
    convert(TaskSpec {
        container,
        ..TaskSpec::default()
    })
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
        .collect()
}

#[test]
fn task_on_the_host_network_gets_no_other_network() {
    let mut task = task(TaskSpec {
        networks: vec![NetworkAttachmentConfig {
            target: NetworkId::HOST,
            aliases: Vec::new(),
            driver_options: BTreeMap::new(),
        }],
        ..TaskSpec::default()
    });
    task.attachments.clear();
    let node = NodeId::from_random(2);
    let new = new_container(&task, &node, &BTreeMap::new()).unwrap();
    let host_config = new.body.host_config.unwrap();
    assert_eq!(host_config.network_mode.as_deref(), Some("host"));
    assert!(new.body.networking_config.is_none());
}

#[test]
fn container_gets_the_name_labels_and_networks_of_its_task() {
    let labels = pairs(&[("tier", "web"), (labels::TASK_ID, "forged")]);
    let new = of_container(ContainerSpec {
        labels: labels.into(),
        ..ContainerSpec::default()
    })
    .unwrap();
    let id = TaskId::from_random(7).to_string();
    assert_eq!(new.name, format!("web.3.{id}"));
    let all = new.body.labels.unwrap();
    let value = |key: &str| all[key].clone();
    assert_eq!(value("tier"), "web");
    assert_eq!(value(labels::TASK), "");
    assert_eq!(value(labels::TASK_ID), id);
    assert_eq!(value(labels::TASK_NAME), new.name);
    assert_eq!(value(labels::NODE_ID), NodeId::from_random(2).to_string());
    assert_eq!(
        value(labels::SERVICE_ID),
        ServiceId::from_random(1).to_string()
    );
    assert_eq!(value(labels::SERVICE_NAME), "web");
    assert_eq!(
        new.body.host_config.unwrap().network_mode.as_deref(),
        Some("front")
    );

    let address = |settings: &EndpointSettings| {
        settings
            .ipam_config
            .as_ref()
            .unwrap()
            .ipv4_address
            .clone()
            .unwrap()
    };
    let at_creation = new
        .body
        .networking_config
        .unwrap()
        .endpoints_config
        .unwrap();
    assert_eq!(at_creation.len(), 1);
    assert_eq!(address(&at_creation["front"]), "10.0.1.5");
    let [(name, settings)] = new.further_networks.as_slice() else {
        panic!("one more")
    };
    assert_eq!(
        (name.as_str(), address(settings).as_str()),
        ("back", "10.0.2.9")
    );
    assert_eq!(settings.aliases, None);
}

#[test]
fn sysctls_for_one_network_interface_are_passed_to_the_engine() {
    let sysctls = "net.ipv6.conf.IFNAME.disable_ipv6=1";
    let new = convert(TaskSpec {
        networks: vec![NetworkAttachmentConfig {
            target: NetworkId::from_random(2),
            aliases: Vec::new(),
            driver_options: pairs(&[(INTERFACE_SYSCTLS, sysctls), ("other", "1")]),
        }],
        ..TaskSpec::default()
    });
    let new = new.unwrap();
    let first = new
        .body
        .networking_config
        .unwrap()
        .endpoints_config
        .unwrap();
    assert_eq!(first["front"].driver_opts, None);
    let expected = HashMap::from([(INTERFACE_SYSCTLS.to_owned(), sysctls.to_owned())]);
    assert_eq!(new.further_networks[0].1.driver_opts, Some(expected));
}

#[tokio::test]
async fn start_error_of_a_container_has_the_engines_message_and_exit_code() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("engine.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    let engine = axum::Router::new().fallback(async |uri: axum::http::Uri| {
        if uri.path().ends_with("/start") {
            let words = serde_json::json!({ "message": "exec: \"nope\": not found" });
            return (axum::http::StatusCode::BAD_REQUEST, axum::Json(words));
        }
        let state = serde_json::json!({ "Status": "created", "ExitCode": 127 });
        let container = serde_json::json!({ "Id": "c", "State": state });
        (axum::http::StatusCode::OK, axum::Json(container))
    });
    let serving = tokio::spawn(async move { axum::serve(listener, engine).await });
    let refused = Engine::new(&socket).start_container("c").await;
    serving.abort();
    let error = refused.unwrap_err();
    assert_eq!(error.to_string(), "exec: \"nope\": not found");
    assert_eq!(error.exit_code(), Some(127));
}

#[test]
fn empty_spec_leaves_process_and_resource_settings_to_the_image_and_the_engine() {
    let new = of_container(ContainerSpec {
        image: "busybox".to_owned(),
        ..Default::default()
    });
    let body = new.unwrap().body;
    assert_eq!(body.image.as_deref(), Some("busybox"));
    let host = body.host_config.unwrap();
    assert_eq!(
        host.restart_policy.unwrap().name,
        Some(RestartPolicyNameEnum::NO)
    );
    assert_eq!((body.entrypoint, body.cmd, body.env), (None, None, None));
    assert_eq!(
        (body.user, body.working_dir, body.hostname),
        (None, None, None)
    );
    assert_eq!(
        (body.healthcheck, body.stop_signal, body.stop_timeout),
        (None, None, None)
    );
    assert_eq!(
        (host.init, host.mounts, host.log_config),
        (None, None, None)
    );
    // The default name server is the gateway of the container's first network.
    assert_eq!(host.dns, Some(vec!["10.0.1.1".to_owned()]));
    assert_eq!(
        (host.nano_cpus, host.memory, host.pids_limit),
        (None, None, None)
    );
}

#[test]
fn process_settings_are_passed_to_the_engine() {
    let spec = ContainerSpec {
        command: strings(&["/entry"]),
        args: strings(&["-v"]),
        hostname: Some("h".to_owned()),
        env: strings(&["A=1"]),
        dir: Some("/srv".to_owned()),
        user: Some("1000:1000".to_owned()),
        groups: strings(&["audio"]),
        tty: true,
        open_stdin: true,
        read_only: true,
        init: Some(true),
        stop_signal: Some("SIGINT".to_owned()),
        stop_grace_period: Some(Duration::from_millis(1500)),
        ..ContainerSpec::default()
    };
    let body = of_container(spec).unwrap().body;
    assert_eq!(body.entrypoint, Some(strings(&["/entry"])));
    assert_eq!(body.cmd, Some(strings(&["-v"])));
    assert_eq!(body.hostname.as_deref(), Some("h"));
    assert_eq!(body.env, Some(strings(&["A=1"])));
    assert_eq!(body.working_dir.as_deref(), Some("/srv"));
    assert_eq!(body.user.as_deref(), Some("1000:1000"));
    assert_eq!((body.tty, body.open_stdin), (Some(true), Some(true)));
    assert_eq!(body.stop_signal.as_deref(), Some("SIGINT"));
    assert_eq!(body.stop_timeout, Some(2));
    let host = body.host_config.unwrap();
    assert_eq!(host.group_add, Some(strings(&["audio"])));
    assert_eq!((host.readonly_rootfs, host.init), (Some(true), Some(true)));
}

#[test]
fn health_check_dns_and_kernel_settings_are_passed_to_the_engine() {
    let spec = ContainerSpec {
        healthcheck: Some(Healthcheck {
            test: strings(&["CMD-SHELL", "true"]),
            interval: Some(Duration::from_secs(1)),
            timeout: Some(Duration::from_millis(20)),
            retries: 3,
            start_period: Some(Duration::from_secs(2)),
            start_interval: Some(Duration::from_millis(1)),
        }),
        hosts: strings(&["10.1.1.1 db database", "::1 six"]),
        dns: DnsConfig {
            nameservers: vec!["9.9.9.9".parse().unwrap()],
            search: strings(&["example.org"]),
            options: strings(&["ndots:2"]),
        },
        sysctls: pairs(&[("net.core.somaxconn", "99")]),
        capability_add: strings(&["NET_ADMIN"]),
        capability_drop: strings(&["ALL"]),
        ulimits: vec![Ulimit {
            name: "nofile".to_owned(),
            soft: 1,
            hard: -1,
        }],
        ..ContainerSpec::default()
    };
    let body = of_container(spec).unwrap().body;
    let health = HealthConfig {
        test: Some(strings(&["CMD-SHELL", "true"])),
        interval: Some(1_000_000_000),
        timeout: Some(20_000_000),
        retries: Some(3),
        start_period: Some(2_000_000_000),
        start_interval: Some(1_000_000),
    };
    assert_eq!(body.healthcheck, Some(health));
    let host = body.host_config.unwrap();
    let hosts = strings(&["db:10.1.1.1", "database:10.1.1.1", "six:::1"]);
    assert_eq!(host.extra_hosts, Some(hosts));
    assert_eq!(host.dns, Some(strings(&["9.9.9.9"])));
    assert_eq!(host.dns_search, Some(strings(&["example.org"])));
    assert_eq!(host.dns_options, Some(strings(&["ndots:2"])));
    assert_eq!(host.sysctls.unwrap()["net.core.somaxconn"], "99");
    assert_eq!(host.cap_add, Some(strings(&["NET_ADMIN"])));
    assert_eq!(host.cap_drop, Some(strings(&["ALL"])));
    let limit = &host.ulimits.unwrap()[0];
    assert_eq!(
        (limit.name.as_deref(), limit.soft, limit.hard),
        (Some("nofile"), Some(1), Some(-1))
    );
}

#[test]
fn option_systempaths_unconfined_leaves_proc_and_sys_open() {
    let open = |said: &str| {
        let spec = ContainerSpec {
            labels: pairs(&[("orch.security-opt", said)]).into(),
            ..ContainerSpec::default()
        };
        let host = of_container(spec).unwrap().body.host_config.unwrap();
        (host.masked_paths, host.readonly_paths, host.security_opt)
    };
    let none = Some(Vec::new());
    assert_eq!(open("systempaths=unconfined"), (none.clone(), none, None));
    let other = Some(strings(&["label=disable"]));
    assert_eq!(open("label=disable"), (None, None, other));
}

#[test]
fn resource_limits_and_log_driver_are_passed_to_the_engine() {
    let spec = TaskSpec {
        resources: Resources {
            limits: ResourceAmounts {
                nano_cpus: 500_000_000,
                memory_bytes: 1 << 20,
                pids: 9,
            },
            reservations: ResourceAmounts {
                nano_cpus: 1,
                memory_bytes: 1 << 19,
                pids: 0,
            },
            generic: GenericAmounts::new(),
            swap_bytes: Some(1 << 10),
            memory_swappiness: Some(0),
        },
        log_driver: Some(LogDriver {
            name: "json-file".to_owned(),
            options: pairs(&[("max-size", "1m")]),
        }),
        ..TaskSpec::default()
    };
    let host = convert(spec).unwrap().body.host_config.unwrap();
    assert_eq!(host.nano_cpus, Some(500_000_000));
    assert_eq!(host.memory, Some(1 << 20));
    assert_eq!(host.pids_limit, Some(9));
    assert_eq!(host.memory_swap, Some((1 << 20) + (1 << 10)));
    assert_eq!(host.memory_swappiness, Some(0));
    assert_eq!(host.memory_reservation, None);
    let log = host.log_config.unwrap();
    assert_eq!(log.typ.as_deref(), Some("json-file"));
    assert_eq!(log.config.unwrap()["max-size"], "1m");
}

#[test]
fn invalid_host_entries_and_unknown_networks_are_refused() {
    for line in ["", "10.0.0.1"] {
        let spec = ContainerSpec {
            hosts: strings(&[line]),
            ..ContainerSpec::default()
        };
        assert_eq!(of_container(spec), Err(SpecError::Hosts(line.to_owned())));
    }
    let unknown = new_container(
        &task(TaskSpec::default()),
        &NodeId::from_random(2),
        &BTreeMap::new(),
    );
    assert_eq!(
        unknown,
        Err(SpecError::UnknownNetwork(NetworkId::from_random(1)))
    );
}

#[test]
fn dns_server_of_a_task_is_its_gateway_unless_others_are_given() {
    let servers = |nameservers: &[&str]| {
        let mut spec = TaskSpec::default();
        let given = nameservers.iter().map(|server| server.parse().unwrap());
        spec.container.dns.nameservers = given.collect();
        convert(spec).unwrap().body.host_config.unwrap().dns
    };
    assert_eq!(servers(&[]), Some(strings(&["10.0.1.1"])));
    assert_eq!(servers(&["9.9.9.9"]), Some(strings(&["9.9.9.9"])));
}

#[test]
fn own_names_lead_to_the_first_address_unless_the_spec_has_an_entry() {
    let container = ContainerSpec {
        labels: pairs(&[("orch.own-names", "cache,db")]).into(),
        hosts: strings(&["192.0.2.1 db"]),
        ..ContainerSpec::default()
    };
    let host_config = of_container(container).unwrap().body.host_config.unwrap();
    assert_eq!(
        host_config.extra_hosts.unwrap(),
        ["db:192.0.2.1", "cache:10.0.1.5"]
    );
}

#[test]
fn runtime_options_reach_the_engine_and_hooks_do_not() {
    let labels = [
        ("orch.runtime", "runsc"),
        ("orch.domainname", "example.org"),
        ("orch.cpu-shares", "512"),
        ("orch.pre-stop", r#"[{"command": ["secret"]}]"#),
    ];
    let container = ContainerSpec {
        labels: labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        ..ContainerSpec::default()
    };
    let body = of_container(container).unwrap().body;
    assert!(!format!("{body:?}").contains("secret"));
    assert_eq!(body.domainname.unwrap(), "example.org");
    let host = body.host_config.unwrap();
    assert_eq!(
        (host.runtime.as_deref(), host.cpu_shares),
        (Some("runsc"), Some(512))
    );
}
