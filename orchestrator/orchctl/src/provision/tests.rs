//! Tables of hosts and clusters, with their plans and refusals.

use super::*;

const EMPTY: &str = "Welcome!\nuid=0\narchitecture=amd64\nkernel=6.1.0-18-amd64";

/// The hosts `n1`, `n2` and so on, which commas separate. A host's words are lines of its
/// survey, its role if it is a node, and its troubles. An `unnamed` node is only in the cluster.
fn survey(scene: &str) -> (Vec<Host>, Cluster) {
    let mut hosts = Vec::new();
    let mut cluster = Cluster {
        nodes: Vec::new(),
        is_unfinished: scene.contains("unfinished"),
        encrypts: (scene.contains("encrypted") || scene.contains("accepted"))
            .then(|| scene.contains("encrypted")),
        plain_networks: Vec::from_iter(scene.contains("plain").then(|| "back".to_owned())),
        pools: vec!["10.0.0.0/8".parse().unwrap()],
        ..Cluster::default()
    };
    if scene.contains("hiding") {
        let subnet = "10.0.0.2/31".parse().unwrap();
        cluster.subnets.insert(subnet, "shop_default".to_owned());
    }
    for (number, words) in (1..).zip(scene.split(',')) {
        let name = format!("n{number}");
        let roles = [
            ("leader", Role::Leader),
            ("follower", Role::Follower),
            ("worker", Role::Worker),
        ];
        let role = roles.into_iter().find(|(word, _)| words.contains(word));
        let survey = format!("{EMPTY}\nhostname={name}\n{}", words.replace(' ', "\n"));
        let mut host = Host::parse(&name, &survey);
        let public = IpAddr::from([203, 0, 113, number]);
        let own = if words.contains("public") {
            public
        } else {
            [10, 0, 0, number].into()
        };
        host.address = (!words.contains("offline")).then_some(own);
        host.own_addresses
            .extend((!words.contains("mistyped")).then_some(own));
        host.public_address = (words.contains("public") || words.contains("nat")).then_some(public);
        host.firewall = words.split(' ').find_map(firewall);
        if let Some((_, role)) = role {
            let minors = [("old", 9), ("ancient", 5), ("future", 11)];
            let minor = minors.into_iter().find(|(word, _)| words.contains(word));
            let version = Version(0, minor.map_or(10, |(_, minor)| minor), 0);
            host.installed.get_or_insert(version);
            cluster.nodes.push(Member {
                id: name.clone(),
                hostname: name.clone(),
                role,
                is_up: !words.contains("down"),
                fault: words.contains("unfit").then(|| "no tunnel".to_owned()),
                version,
                listener: None,
                address: host.address,
                public_address: words.contains("recorded").then_some(public),
            });
        }
        if words.contains("locked") {
            host.membership = Membership::Locked;
        } else if role.is_some() || words.contains("foreign") {
            host.membership = Membership::Node(name);
        }
        hosts.extend((!words.contains("unnamed")).then_some(host));
    }
    (hosts, cluster)
}

fn firewall(word: &str) -> Option<Firewall> {
    Firewall::parse(match word {
        "ufw" => "ufw eth0",
        "oracle" => "iptables ens3 /etc/iptables/rules.v4",
        "ip6tables" => "ip6tables eth0 ",
        "nftables" => "nftables eth0 inet filter input",
        _ => return None,
    })
}

fn request(flags: &str) -> Request {
    Request {
        orchctl: Version(0, 10, 0),
        packages: vec!["out/orchd_0.10.0_amd64.deb".parse().unwrap()],
        upgrade: flags == "--upgrade",
        as_managers: flags == "--manager",
        completes_managers: flags == "agreed",
        encrypt_networks: flags
            .strip_prefix("--encrypt-networks=")
            .map(|value| value == "true"),
        pools: Vec::from_iter(
            flags
                .strip_prefix("--default-addr-pool=")
                .map(|pool| pool.parse().unwrap()),
        ),
        open_firewall: flags == "--open-firewall",
        is_interactive: flags == "terminal",
    }
}

fn planned(scene: &str, flags: &str) -> String {
    let ((hosts, cluster), request) = (survey(scene), request(flags));
    let short = |(index, action): Step| {
        let verb = match action {
            Action::Prepare => "apt",
            Action::Install(_) => "deb",
            Action::Create { pools, .. } if !pools.is_empty() => "pool",
            Action::Create { encrypts, .. } => match encrypts {
                None => "init",
                Some(true) => "encrypt",
                Some(false) => "plain",
            },
            Action::OpenFirewall(_) => "open",
            Action::AdmitUser(_) => "group",
            Action::RecordAddress(_) => "record",
            Action::Join(_) => "join",
            Action::Promote => "promote",
            Action::Upgrade(_) if Pace::of(&cluster) == Pace::Together => "all",
            Action::Upgrade(_) => "up",
        };
        hosts[index].login.replace('n', verb)
    };
    let steps = plan(&hosts, &cluster, &request);
    steps.map_or_else(
        |refusals| refusals.join("\n"),
        |steps| Vec::from_iter(steps.into_iter().map(short)).join(" "),
    )
}

#[test]
fn plan_has_what_is_left_to_do() {
    #[rustfmt::skip]
    let cases = [
        ("missing=dockerd", "", "apt1 deb1 init1"),
        (",", "", "deb1 init1 deb2 join2"),
        (",,,", "", "deb1 init1 deb2 join2 deb3 join3 deb4 join4 promote2 promote3"),
        ("leader unfinished, worker, orchd=0.10.0", "", "join3 promote2 promote3"),
        ("leader unfinished, follower, worker, worker", "", "promote3"),
        ("leader, follower, follower", "", ""),
        ("leader unnamed,,", "", "deb2 join2 deb3 join3"),
        ("leader, follower down unnamed, worker,", "--manager", "deb4 join4 promote3 promote4"),
        ("leader, orchd=0.10.1", "", "join2"),
        ("leader old, worker old", "", ""),
        ("orchd=0.9.0, leader old", "--upgrade", "up2 deb1 join1"),
        ("worker old, leader old, follower old, follower old", "--upgrade", "up3 up4 up2 up1"),
        ("leader old, follower, follower old", "--upgrade", "up3 up1"),
        ("leader old, worker ancient down unnamed", "--upgrade", "up1"),
        ("leader, follower, follower old down unnamed, worker old", "--upgrade", "up4"),
        ("leader old, follower old, follower old down", "--upgrade", "up3 up2 up1"),
        ("leader old, follower, follower, follower, follower down unnamed", "--upgrade", "up1"),
        ("leader ancient, worker ancient, worker ancient down unnamed", "--upgrade", "all1 all2"),
        ("leader, follower ancient down, worker ancient down", "--upgrade", "up2 up3"),
        ("leader unnamed, worker ancient", "--upgrade", "all2"),
        ("leader old orchd=0.10.0", "--upgrade", "up1"),
        ("leader", "--upgrade", ""),
        ("leader, worker,,", "agreed", "deb3 join3 deb4 join4 promote2 promote3"),
        ("ufw ungrouped=me", "", "deb1 init1 group1"),
        (", ufw", "--open-firewall", "open2 deb1 init1 deb2 join2"),
        ("oracle", "--open-firewall", "open1 deb1 init1"),
        ("nftables", "", "deb1 init1"),
        ("public", "terminal", "deb1 encrypt1"),
        ("public", "", "deb1 encrypt1"),
        ("public", "--encrypt-networks=false", "deb1 plain1"),
        ("", "--default-addr-pool=172.28.0.0/14", "deb1 pool1"),
        ("leader,", "--default-addr-pool=10.0.0.0/8", "deb2 join2"),
        ("leader nat recorded, nat", "", "deb2 join2 record2"),
        ("leader old nat", "--upgrade", "up1"),
    ];
    for (scene, flags, expected) in cases {
        assert_eq!(planned(scene, flags), expected, "{scene} {flags}");
    }
}

#[test]
fn unsuitable_hosts_are_all_refused_before_any_step() {
    #[rustfmt::skip]
    let cases = [
        (", foreign", "", "n2: it is a node of another cluster"),
        (", foreign, foreign", "", "name one of its managers first"),
        ("leader, foreign", "--upgrade", "n2: it is a node of another cluster"),
        ("member=yes", "", "n1: /var/lib/orchd belongs to a node"),
        ("swarm=active", "", "swarm adopt"),
        ("architecture=arm64", "", "is arm64, but out/orchd_0.10.0_amd64.deb is for amd64"),
        ("uid=1000, kernel=5.15.0-1", "", "without a password\nn2: Linux 5.15.0 is older"),
        (", hostname=n1", "", "n2: n1 has the hostname n1 too"),
        ("leader unnamed, hostname=n1", "", "orchctl node rm n1"),
        ("unsupported=snap", "", "n1: its Docker is a snap"),
        ("mistyped", "", "10.0.0.1 is neither its own address"),
        ("leader plain, public", "terminal", "network update --encrypted back &&"),
        ("leader,", "--default-addr-pool=172.28.0.0/14", "is not one of its pools"),
        ("leader hiding,", "", "n2: network shop_default uses 10.0.0.2/31"),
        ("offline", "", "--advertise-addr"),
        ("ufw, nftables", "--open-firewall", "n2 has nftables with rules of your own: run `nft"),
        ("ip6tables", "--open-firewall", "ip6tables -I $rule; done` there as root, add the same"),
        ("leader, follower locked", "--upgrade", "n2: it is a locked manager"),
        ("leader old, follower down unnamed", "--upgrade", "manager n2 is unreachable"),
        ("leader old, follower, follower down unnamed", "--upgrade", "quorum while n1 restarts"),
        ("leader ancient, worker ancient unnamed", "--upgrade", "together: also name n2"),
        ("leader future", "--upgrade", "downgrades are not supported"),
        ("leader, orchd=0.11.0", "--upgrade", "n2: it has orchd 0.11.0, and the package only"),
        ("leader, orchd=0.9.0", "", "n2: it has orchd 0.9.0, but this is orchctl 0.10.0: pass"),
        ("leader old,", "", "manager n1: orchd 0.9 is older than orchctl 0.10: upgrade the"),
        ("leader old unnamed,", "--upgrade", "upgrade the cluster"),
        ("leader future,", "", "upgrade orchctl to 0.11"),
    ];
    for (scene, flags, expected) in cases {
        let refusals = planned(scene, flags);
        assert!(refusals.contains(expected), "{scene} {flags}: {refusals}");
    }
}

#[test]
fn public_addresses_mean_encryption_or_a_decision() {
    #[rustfmt::skip]
    let cases = [
        (",", "terminal", "Unchanged"),
        (",", "--encrypt-networks=true", "Enable"),
        (", public", "terminal", "Enable"),
        (", public", "", "Enable"),
        (", public", "--encrypt-networks=false", "Decline"),
        ("leader plain public,", "terminal", "Refuse"),
        ("leader plain public,", "", "Refuse"),
        ("leader plain public old, worker old", "--upgrade", "Refuse"),
        ("leader plain public old", "--upgrade", "Unchanged"),
        ("leader plain old, worker old", "--upgrade", "Unchanged"),
        ("leader plain public,", "--encrypt-networks=true", "Refuse"),
        ("leader plain public, worker", "terminal", "Unchanged"),
        ("leader plain accepted, public", "terminal", "Unchanged"),
        ("leader encrypted, public", "--encrypt-networks=true", "Unchanged"),
        ("leader encrypted plain, public", "--encrypt-networks=false", "Decline"),
    ];
    for (scene, flags, expected) in cases {
        let (hosts, cluster) = survey(scene);
        let decision = format!(
            "{:?}",
            Encryption::decide(&hosts, &cluster, &request(flags))
        );
        assert!(
            decision.starts_with(expected),
            "{scene} {flags}: {decision}"
        );
    }
}

#[test]
fn host_behind_nat_advertises_its_public_address_only_to_a_public_manager() {
    let host = &survey("nat").0[0];
    let towards = |manager: [u8; 4]| Some(host.address_for(host.own_addresses[0], manager.into()));
    assert_eq!(towards([10, 0, 0, 9]), host.address);
    assert_eq!(towards([198, 51, 100, 9]), host.public_address);
}

#[test]
fn public_address_of_the_interface_replaces_an_anchor_address() {
    for (client, addresses, expected) in [
        ("192.0.2.9", "10.19.0.5 203.0.113.5", "203.0.113.5"),
        // One-to-one NAT, and a bastion in a private network on the public interface.
        ("192.0.2.9", "172.31.0.3 2001:db8::3", ""),
        ("192.168.128.9", "203.0.113.5 192.168.128.5", ""),
    ] {
        let arrival = Arrival::parse(&format!("Welcome!\nclient={client}\naddresses={addresses}"));
        let expected = expected.parse::<IpAddr>().ok();
        assert_eq!(arrival.beside_anchor(), expected, "{addresses}");
    }
}

#[test]
fn managers_port_is_not_blamed_for_a_node_with_a_known_fault() {
    let why = |scene| survey(scene).1.nodes[0].why_not_up();
    assert!(why("worker down unfit").starts_with("no tunnel"));
    assert!(why("follower down").contains("TCP port 2377"));
}

#[test]
fn new_node_with_an_untested_engine_gets_a_note() {
    let about = |scene| {
        let (hosts, cluster) = survey(scene);
        notes(&hosts[0], &cluster, &request("")).concat()
    };
    let ubuntu = about("engine=29.1.3-0ubuntu3~24.04.2");
    assert!(ubuntu.contains("Docker Engine 29.1.3."), "{ubuntu}");
    for scene in ["engine=28.5.2", "engine=(none)", "leader engine=29.1.3"] {
        assert_eq!(about(scene), "", "{scene}");
    }
}

#[test]
fn growing_cluster_is_offered_three_managers_and_never_two() {
    for (scene, count) in [
        ("leader,,", 2),
        ("leader,", 0),
        (",,", 0),
        ("leader, worker unnamed,", 0),
        ("leader, worker, worker", 0),
    ] {
        let (hosts, cluster) = survey(scene);
        assert_eq!(
            spare_managers(&hosts, &cluster, &request("")).len(),
            count,
            "{scene}"
        );
    }
    let advice = |after| next_steps(&survey("leader").1, &survey(after).1).concat();
    assert!(advice("leader, worker, worker").contains("n2 and n3 with --manager"));
    assert!(!advice("leader, worker").contains("--manager"));
    assert!(!advice("leader, worker").contains("token context"));
    assert!(advice("leader, follower, follower").contains("token context"));
}

#[test]
fn upgrade_to_the_installed_version_says_that_it_does_nothing() {
    let (hosts, cluster) = survey("leader, worker old");
    let about = |index: usize| notes(&hosts[index], &cluster, &request("--upgrade")).concat();
    assert!(about(0).contains("n1 already has orchd 0.10.0"));
    assert_eq!(about(1), "");
}

#[test]
fn package_of_another_release_than_orchctl_is_refused() {
    let mut request = request("--upgrade");
    request.orchctl = Version(0, 9, 0);
    let (hosts, cluster) = survey("leader old");
    let refusals = plan(&hosts, &cluster, &request).unwrap_err().concat();
    assert!(refusals.contains("use both from the same release"));
}

#[test]
fn backup_is_taken_only_while_no_running_manager_has_the_new_version() {
    let package = &request("").packages[0];
    for (scene, expected) in [
        ("leader old, worker", true),
        ("leader old, follower down", true),
        ("leader old, follower", false),
    ] {
        assert_eq!(can_back_up(&survey(scene).1, package), expected, "{scene}");
    }
}

#[test]
fn upgrade_is_unfinished_while_an_older_node_is_up() {
    let rest = |scene| unfinished_upgrade(&survey(scene).1, Version(0, 10, 0));
    assert_eq!(rest("leader, worker old down"), None);
    let left = rest("leader, worker old, worker old").unwrap();
    assert!(left.ends_with("next: n2, n3"), "{left}");
}
