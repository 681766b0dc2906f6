//! The ends of a trace, and what is known of the cluster.

use orch_core::base::ids::NodeId;
use orch_core::objects::node::{Availability, NodeSpec, NodeState, NodeStatus, Role};
use orch_core::objects::{Meta, Node};
use orch_core::store::Change;

use super::*;

fn known() -> Known {
    let node = |last| IpAddr::from([192, 0, 2, last]);
    let address = |last| IpAddr::from([10, 0, 10, last]);
    let vni = Vni(4096);
    let subnet = network::Subnet {
        range: "10.0.10.0/24".parse().unwrap(),
        gateway: address(1),
    };
    let overlay = network::OverlayNetwork {
        id: orch_core::base::ids::NetworkId::from_random(1),
        name: "sandbox".to_owned(),
        subnets: vec![subnet],
        internal: false,
        gateway_is_host: false,
        encryption: Default::default(),
    };
    let desired = DesiredNetwork {
        peers: BTreeSet::from([node(2)]),
        networks: [(vni, overlay)].into_iter().collect(),
        endpoints: [((vni, address(7)), node(1)), ((vni, address(8)), node(2))]
            .into_iter()
            .collect(),
        names: [
            ((vni, "web".to_owned()), BTreeSet::from([address(2)])),
            ((vni, "web.1".to_owned()), BTreeSet::from([address(7)])),
            ((vni, "web.2".to_owned()), BTreeSet::from([address(8)])),
        ]
        .into_iter()
        .collect(),
        ..DesiredNetwork::default()
    };
    let local = Host {
        private_address: None,
        ejections: None,
        timers: None,
        desired: Arc::new(desired),
        published: BTreeMap::new(),
        addresses: BTreeSet::from([node(1)]),
        tunnel_port: 4789,
        attached: Some(BTreeSet::from([(vni, address(7))])),
    };
    Known::new((node(1), local), None)
}

fn asked(from: &str, to: &str) -> Result<(String, Sender, String), ApiError> {
    let question = known().question(from, &Target::parse(to)?, "")?;
    let packet = question.packet.to_string();
    Ok((question.node.to_string(), question.sender, packet))
}

#[test]
fn ends_of_a_trace_are_found_by_name_or_address() {
    let task = Sender::Task(Vni(4096));
    for (from, to, node, sender, packet) in [
        (
            "web.1",
            "WEB:80",
            "192.0.2.1",
            task,
            "tcp 10.0.10.7 -> 10.0.10.2:80",
        ),
        (
            "10.0.10.8",
            "web.1",
            "192.0.2.2",
            task,
            "ping 10.0.10.8 -> 10.0.10.7",
        ),
        (
            "web.2",
            "1.1.1.1",
            "192.0.2.2",
            task,
            "ping 10.0.10.8 -> 1.1.1.1",
        ),
        (
            "192.0.2.1",
            "192.0.2.2:80",
            "192.0.2.1",
            Sender::Process,
            "tcp 192.0.2.1 -> 192.0.2.2:80",
        ),
        (
            "198.51.100.5",
            "192.0.2.2:80",
            "192.0.2.2",
            Sender::Outside,
            "tcp 198.51.100.5 -> 192.0.2.2:80",
        ),
    ] {
        let expected = (node.to_owned(), sender, packet.to_owned());
        assert_eq!(asked(from, to).unwrap(), expected, "{from} {to}");
    }
}

#[test]
fn unknown_ends_of_a_trace_are_named_in_the_error() {
    for (from, to, word) in [
        ("nobody", "web:80", "nobody"),
        ("nobody", "10.0.10.2", "nobody"),
        ("web.1", "nothing", "nothing"),
        ("198.51.100.5", "203.0.113.1:80", "203.0.113.1"),
        ("192.0.2.1", "web:80", "service names"),
    ] {
        let error = format!("{:?}", asked(from, to).unwrap_err());
        assert!(error.contains(word), "{from} {to}: {error}");
    }
}

#[test]
fn hosts_in_a_trace_share_one_copy_of_the_desired_state() {
    let node = |last: u8| Node {
        id: NodeId::from_random(last.into()),
        meta: Meta::default(),
        spec: NodeSpec {
            name: None,
            labels: Default::default(),
            role: Role::Worker,
            availability: Availability::Active,
        },
        description: None,
        status: NodeStatus {
            state: NodeState::Ready,
            message: String::new(),
            address: Some(IpAddr::from([192, 0, 2, last])),
        },
        manager: None,
        taken_ports: Default::default(),
        rules: Default::default(),
        floating: Default::default(),
        certificate_refusal: None,
        unfit: None,
        outage: None,
        isolated: false,
        encryption: None,
    };
    let mut state = orchd_cluster::fixtures::state();
    let nodes = [1, 2].map(|last| Change::Put(node(last).into()));
    state.apply(100, nodes).unwrap();
    let mut cluster = Cluster::default();
    add_cluster(&mut cluster, &state);
    let desired: Vec<_> = cluster.hosts.values().map(|host| &host.desired).collect();
    assert_eq!(desired.len(), 2);
    assert!(Arc::ptr_eq(desired[0], desired[1]));
    assert_eq!(desired[0].peers.len(), 2);
}
