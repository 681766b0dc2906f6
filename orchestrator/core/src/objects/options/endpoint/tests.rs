//! Tests of an endpoint's options.

use super::*;
use crate::objects::ServiceOptions;
use crate::objects::options::Parsed;

fn parse(labels: &[(&str, &str)]) -> Result<EndpointOptions, OptionError> {
    let labels = labels
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    labels
        .collect::<Parsed<ServiceOptions>>()
        .check()
        .map(|all| all.endpoint.clone())
}

#[test]
fn endpoint_options_are_read_from_the_labels() {
    let options = parse(&[
        ("com.example.tier", "front"),
        ("orch.endpoint.affinity", "client-ip:600"),
        ("orch.endpoint.dsr", "true"),
        ("orch.endpoint.drain", "1m30s"),
        ("orch.endpoint.publish.80/tcp.address", "192.0.2.1"),
        (
            "orch.endpoint.publish.80/tcp.allow",
            "10.0.0.0/8, 2001:db8::/32",
        ),
        ("orch.endpoint.publish.53/udp.deny", "192.0.2.7"),
    ])
    .unwrap();
    assert_eq!(options.affinity, Some(600));
    assert!(options.direct_return);
    assert_eq!(options.drain, Duration::from_secs(90));
    let web = &options.ports[&(80, Protocol::Tcp)];
    assert_eq!(web.bindings.to_string(), "192.0.2.1");
    let allowed = ["10.0.0.0/8", "2001:db8::/32"].map(|range| range.parse().unwrap());
    assert_eq!(web.sources.allow, BTreeSet::from(allowed));
    let names = &options.ports[&(53, Protocol::Udp)];
    let denied = BTreeSet::from(["192.0.2.7/32".parse().unwrap()]);
    assert_eq!(names.sources.deny, denied);
    assert!(names.bindings.is_default());
}

#[test]
fn missing_endpoint_labels_give_default_options_and_affinity_lasts_three_hours_by_default() {
    assert_eq!(parse(&[]).unwrap(), EndpointOptions::default());
    let affinity = parse(&[("orch.endpoint.affinity", "client-ip")]).unwrap();
    assert_eq!(affinity.affinity, Some(10_800));
}

#[test]
fn unknown_orch_labels_are_refused_by_name() {
    for label in [
        "orch.endpoint.afinity",
        "orch.endpoint.",
        "orch.affinity",
        "orch.endpoint.publish.80/tcp.adress",
        "orch.endpoint.publish.80.allow",
        "orch.endpoint.publish.080/tcp.allow",
        "orch.endpoint.publish.0/tcp.allow",
        "orch.endpoint.publish.80/icmp.allow",
    ] {
        let error = parse(&[(label, "true")]).unwrap_err();
        let unknown = format!("label {label} is not known");
        assert!(error.to_string().starts_with(&unknown), "{error}");
        assert!(error.to_string().contains("publish.PORT/PROTOCOL.allow"));
    }
}

#[test]
fn unreadable_port_option_closes_only_its_own_port() {
    let port = |number, option| port_label(number, Protocol::Tcp, option);
    let labels = [
        ("orch.endpoint.drain", "30s"),
        ("orch.endpoint.newer", "x"),
        (&port(80, "allow"), "10.0.0.0/8"),
        (&port(81, "allow"), "10.0.0.0/8"),
        (&port(81, "countries"), "fr"),
        (&port(82, "deny"), "eu-west"),
    ];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let options = EndpointOptions::parse(&labels.into(), &mut Errors::default());
    assert_eq!(options.drain, Duration::from_secs(30));
    let sources = |number| &options.ports[&(number, Protocol::Tcp)].sources;
    let lan: BTreeSet<IpNet> = ["10.0.0.0/8".parse().unwrap()].into();
    assert_eq!((&sources(80).allow, sources(80).deny.len()), (&lan, 0));
    let all_sources = ["0.0.0.0/0", "::/0"].map(|range| range.parse().unwrap());
    for number in [81, 82] {
        assert!(sources(number).allow.is_empty(), "{number}");
        assert_eq!(sources(number).deny, all_sources.into(), "{number}");
    }
}

#[test]
fn invalid_values_of_a_services_endpoint_labels_are_refused_with_a_valid_example() {
    let port = "orch.endpoint.publish.80/tcp";
    for (label, value, right) in [
        ("orch.endpoint.affinity", "cookie", "client-ip"),
        ("orch.endpoint.affinity", "client-ip:0", "1 to 86400"),
        ("orch.endpoint.affinity", "client-ip:86401", "1 to 86400"),
        ("orch.endpoint.affinity", "client-ipx", "1 to 86400"),
        ("orch.endpoint.balance", "random", "least-connections"),
        ("orch.endpoint.prefer", "zone", "node.labels.zone"),
        ("orch.endpoint.prefer", "node.labels.", "node.labels.zone"),
        ("orch.update.canary", "10", "1% to 100%"),
        ("orch.update.canary", "0%", "1% to 100%"),
        ("orch.update.canary", "101%", "1% to 100%"),
        ("orch.update.canary", "2.5%", "1% to 100%"),
        ("orch.endpoint.dsr", "yes", "\"true\" or \"false\""),
        ("orch.endpoint.drain", "30", "such as 500ms"),
        ("orch.endpoint.drain", "", "such as 500ms"),
        ("orch.endpoint.drain", "25h", "24h at most"),
        ("orch.endpoint.drain", "99999999999999999999h", "24h"),
        (
            &format!("{port}.address"),
            "224.0.0.1",
            "a valid host address",
        ),
        (
            &format!("{port}.address"),
            "127.0.0.2",
            "a valid host address",
        ),
        (&format!("{port}.address"), "n1", "a valid host address"),
        (&format!("{port}.allow"), "10.0.0.1/8", "no host bits set"),
        (&format!("{port}.allow"), "", "a list such as"),
        (&format!("{port}.deny"), "10.0.0.0/33", "a list such as"),
    ] {
        let error = parse(&[(label, value)]).unwrap_err().to_string();
        for part in [label, &format!("\"{value}\""), right] {
            assert!(error.contains(part), "{error} lacks {part}");
        }
    }
}

#[test]
fn private_allowlist_has_the_nodes_and_the_users_list_replaces_a_default_one() {
    let (own, default) = (
        "orch.endpoint.publish.80/tcp.allow",
        "orch.endpoint.publish.80/tcp.default-allow",
    );
    let port = |labels: &[(&str, &str)]| {
        let port = parse(labels).unwrap().ports[&(80, Protocol::Tcp)].clone();
        let sources = port.sources;
        (
            sources.allow.len(),
            sources.allows_nodes,
            port.has_own_allowlist,
        )
    };
    assert_eq!(port(&[(default, "private")]), (5, true, false));
    assert_eq!(port(&[(own, "192.0.2.7, private")]), (6, true, true));
    let both = [(default, "private"), (own, "192.0.2.7")];
    assert_eq!(port(&both), (1, false, true));
}

#[test]
fn range_cannot_be_both_allowed_and_denied() {
    let error = parse(&[
        ("orch.endpoint.publish.80/tcp.allow", "10.0.0.0/8"),
        ("orch.endpoint.publish.80/tcp.deny", "10.0.0.0/8"),
    ]);
    assert!(matches!(error, Err(OptionError::Contradiction { .. })));
}
