//! Tables of hosts and clusters, with their plans and refusals.

use super::*;

const EMPTY: &str = "Welcome!\nuid=0\narchitecture=amd64\nkernel=6.1.0-18-amd64";

/// Plans for hosts `n1`, `n2` and so on, which commas separate. A host's words are lines of its
/// survey, its role if it is a node, and its troubles. An `unnamed` node is only in the cluster.
fn planned(scene: &str, flags: &str) -> String {
    let mut hosts = Vec::new();
    let mut cluster = Cluster {
        nodes: Vec::new(),
        is_unfinished: scene.contains("unfinished"),
    };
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
        host.address = (!words.contains("offline")).then(|| [10, 0, 0, number].into());
        if let Some((_, role)) = role {
            let version = Version(0, if words.contains("new") { 10 } else { 9 }, 0);
            host.installed.get_or_insert(version);
            cluster.nodes.push(Member {
                id: name.clone(),
                hostname: name.clone(),
                role,
                is_up: !words.contains("down"),
                version,
                listener: None,
            });
        }
        if words.contains("locked") {
            host.membership = Membership::Locked;
        } else if role.is_some() || words.contains("foreign") {
            host.membership = Membership::Node(name);
        }
        hosts.extend((!words.contains("unnamed")).then_some(host));
    }
    let request = Request {
        packages: vec!["out/orchd_0.10.0_amd64.deb".parse().unwrap()],
        upgrade: flags == "--upgrade",
        as_managers: flags == "--manager",
    };
    let short = |(index, action): Step| {
        let verb = match action {
            Action::Prepare => "apt",
            Action::Install(_) => "deb",
            Action::Create(_) => "init",
            Action::Join(_) => "join",
            Action::Promote => "promote",
            Action::Upgrade { is_last: false, .. } => "up",
            Action::Upgrade { is_last: true, .. } => "last",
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
        ("leader, orchd=0.9.0", "", "join2"),
        ("orchd=0.9.0, leader", "--upgrade", "last2 deb1 join1"),
        ("worker, leader, follower, follower", "--upgrade", "up3 up4 up2 last1"),
        ("leader, follower new, follower", "--upgrade", "up3 last1"),
        ("leader, worker down unnamed", "--upgrade", "up1"),
        ("leader orchd=0.10.0", "--upgrade", "last1"),
        ("leader new", "--upgrade", ""),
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
        ("uid=1000, kernel=5.15.0-1", "", "use root@HOST\nn2: Linux 5.15.0 is older"),
        (", hostname=n1", "", "n2: n1 has the hostname n1 too"),
        ("leader unnamed, hostname=n1", "", "orchctl node rm n1"),
        ("offline", "", "--advertise-addr"),
        ("leader, follower locked", "--upgrade", "n2: it is a locked manager"),
        ("leader, follower down unnamed", "--upgrade", "manager n2 is unreachable"),
        ("leader orchd=0.11.0", "--upgrade", "downgrade with apt"),
    ];
    for (scene, flags, expected) in cases {
        let refusals = planned(scene, flags);
        assert!(refusals.contains(expected), "{scene} {flags}: {refusals}");
    }
}
