//! Ports that containers ask for, and those that they have.

use orch_core::base::ids::NetworkId;
use orch_core::networking::network::Vni;
use orch_core::objects::network::NetworkSpec;

use super::super::protocol::Call;
use super::*;

/// Two containers on one network, the first of which has addresses of both families.
fn records() -> Records {
    let network = NetworkId::from_random(1);
    let endpoint = |address: &str, address_v6: Option<&str>, name: &str| Endpoint {
        network: network.clone(),
        address: address.parse().unwrap(),
        address_v6: address_v6.map(|text| text.parse().unwrap()),
        unused_v6: None,
        mac: [0; 6],
        ports: Vec::new(),
        container: Some(name.to_owned()),
        of_swarm: false,
    };
    let mut records = Records::default();
    let described = Network::new(
        network.clone(),
        NetworkSpec {
            name: "sandbox".to_owned(),
            attachable: true,
            ..NetworkSpec::default()
        },
        Vni::MIN,
        Vec::new(),
    );
    records.described.insert(network.clone(), described);
    let both = endpoint("10.0.0.5/24", Some("fd00::5/64"), "both");
    records.endpoints.insert("a".to_owned(), both);
    let one = endpoint("10.0.0.6/24", None, "one");
    records.endpoints.insert("b".to_owned(), one);
    records
}

#[test]
fn published_ports_that_route_to_a_task_belong_to_its_endpoint() {
    let records = records();
    let networks: Vec<_> = records.described.values().cloned().map(Arc::new).collect();
    let backend = |address: &str, vni| Backend {
        vni,
        address: address.parse().unwrap(),
        port: Some(80),
    };
    let published = |port, address: &str, backend| {
        let frontend = Frontend::Published {
            protocol: Protocol::Tcp,
            port,
            address: address.parse().unwrap(),
        };
        let pool = Pool {
            backends: BTreeSet::from([backend]),
            ..Pool::default()
        };
        (frontend, pool)
    };
    let assignment = Assignment {
        networks: networks.into(),
        published: Published::from([
            published(8080, "0.0.0.0", backend("10.0.0.5", Vni::MIN)),
            published(8080, "::", backend("fd00::5", Vni::MIN)),
            published(8081, "0.0.0.0", backend("10.0.0.5", Vni(9999))),
        ]),
        ..Assignment::default()
    };
    let port = Port {
        protocol: Protocol::Tcp,
        address: None,
        port: 8080,
        target: 80,
    };
    let expected = BTreeMap::from([("a".to_owned(), vec![port])]);
    assert_eq!(of_endpoints(&records, &assignment), expected);
}

/// The request of `docker run -p` as engines send it.
fn asked(host_ip: &str, ports: (u16, u16), proto: u8, target: u16) -> Vec<Wanted> {
    let body = json!({
        "NetworkID": "n", "EndpointID": "a",
        "Options": {
            "com.docker.network.endpoint.exposedports": [{"Proto": proto, "Port": target}],
            "com.docker.network.portmap": [{
                "Proto": proto, "IP": "", "Port": target,
                "HostIP": host_ip, "HostPort": ports.0, "HostPortEnd": ports.1,
            }],
        },
    });
    let path = "/NetworkDriver.ProgramExternalConnectivity";
    let call = Call::parse(path, body.to_string().as_bytes());
    let Some(Ok(Call::Publish(request))) = call else {
        panic!("another call: {call:?}")
    };
    let bindings = request.options.unwrap().ports.unwrap();
    bindings
        .iter()
        .map(|binding| read(binding).unwrap())
        .collect()
}

fn behind(records: &Records, address: &str, port: u16) -> Option<String> {
    let frontend = |protocol| Frontend::Published {
        protocol,
        port,
        address: address.parse().unwrap(),
    };
    let published = published(records);
    let found = [Protocol::Tcp, Protocol::Sctp].map(|protocol| published.get(&frontend(protocol)));
    let pool = found.into_iter().flatten().next()?;
    let backend = pool.backends.first()?;
    Some(format!("{} {}", backend.address, backend.port?))
}

#[test]
fn published_port_of_a_container_answers_at_every_host_address_or_the_given_one() {
    let mut records = records();
    publish(&mut records, "a", &asked("", (8080, 8080), 6, 80), &[]).unwrap();
    publish(&mut records, "b", &asked("", (8081, 0), 6, 80), &[]).unwrap();
    let written = serde_json::to_vec(&records).unwrap();
    assert_eq!(
        serde_json::from_slice::<Records>(&written).unwrap(),
        records
    );
    let behind_8080 = |address| behind(&records, address, 8080);
    assert_eq!(behind_8080("0.0.0.0").unwrap(), "10.0.0.5 80");
    assert_eq!(behind_8080("::").unwrap(), "fd00::5 80");
    assert_eq!(behind(&records, "::", 8081).unwrap(), "10.0.0.6 80");
    publish(
        &mut records,
        "b",
        &asked("127.0.0.1", (8081, 0), 6, 80),
        &[],
    )
    .unwrap();
    assert_eq!(behind(&records, "127.0.0.1", 8081).unwrap(), "10.0.0.6 80");
    assert_eq!(behind(&records, "0.0.0.0", 8081), None);
    publish(&mut records, "b", &asked("", (8082, 0), 132, 80), &[]).unwrap();
    assert_eq!(behind(&records, "0.0.0.0", 8082).unwrap(), "10.0.0.6 80");
    assert_eq!(
        behind(&records, "::", 8082),
        None,
        "SCTP stays in its family"
    );
}

#[test]
fn taken_port_is_refused_with_its_owner_and_skipped_in_a_range() {
    let mut records = records();
    let service = Taken {
        protocol: Protocol::Tcp,
        address: "0.0.0.0".parse().unwrap(),
        port: 80,
        owner: "service web".to_owned(),
    };
    let taken = [service];
    publish(&mut records, "b", &asked("", (8080, 0), 6, 80), &taken).unwrap();
    let mut ask = |ports, proto, host_ip| {
        let asked = publish(&mut records, "a", &asked(host_ip, ports, proto, 80), &taken);
        let ports = &records.endpoints["a"].ports;
        asked.map(|()| ports[0].port).map_err(|e| e.to_string())
    };
    let refused = ask((80, 80), 6, "127.0.0.1").unwrap_err();
    assert_eq!(refused, "port 80/tcp of this host is taken by service web");
    let refused = ask((8080, 8080), 6, "").unwrap_err();
    assert!(refused.ends_with("taken by container one"), "{refused}");
    assert_eq!(ask((8080, 8080), 17, ""), Ok(8080));
    assert_eq!(ask((8080, 8082), 6, ""), Ok(8081));
    assert_eq!(ask((0, 0), 6, ""), Ok(*FREE_PORTS.start()));
    assert_eq!(ask((80, 80), 6, "::1"), Ok(80), "the other family is free");
}

#[test]
fn free_ports_chosen_for_one_container_differ() {
    let mut records = records();
    let twice = [asked("", (0, 0), 6, 80), asked("", (0, 0), 6, 81)].concat();
    publish(&mut records, "a", &twice, &[]).unwrap();
    let ports: Vec<u16> = records.endpoints["a"]
        .ports
        .iter()
        .map(|p| p.port)
        .collect();
    assert_eq!(ports, [20000, 20001]);
}

#[test]
fn ports_of_an_image_that_exposes_thousands_are_all_different() {
    let mut records = records();
    let exposed = 1..=9999;
    let wanted: Vec<Wanted> = exposed
        .flat_map(|target| asked("", (0, 0), 17, target))
        .collect();
    publish(&mut records, "a", &wanted, &[]).unwrap();
    let ports = records.endpoints["a"].ports.iter().map(|port| port.port);
    assert!(ports.eq(20000..=29998));
}

#[test]
fn endpoint_counts_as_ended_if_the_engine_no_longer_lists_its_started_container() {
    let mut records = records();
    for (id, port) in [("a", 8080), ("b", 8081)] {
        publish(&mut records, id, &asked("", (port, 0), 6, 80), &[]).unwrap();
    }
    let used = |id: &str| UsedEndpoint {
        id: id.to_owned(),
        network: "n".to_owned(),
        addresses: Vec::new(),
    };
    assert_eq!(
        ended(&records, &[used("a"), used("b")]),
        Vec::<String>::new()
    );
    assert_eq!(ended(&records, &[used("a")]), ["b"]);
    let starting = records.endpoints.get_mut("b").unwrap();
    starting.container = None;
    assert_eq!(ended(&records, &[used("a")]), Vec::<String>::new());
}
