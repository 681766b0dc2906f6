//! Tests of names.

use super::*;
use crate::networking::network::names::Known;
use crate::networking::network::reverse_name;
use crate::objects::TaskSpec;
use crate::objects::task::{ContainerStatus, INTERFACE_SYSCTLS};
use crate::testing::fixture::dual_stack_spec;

#[test]
fn reverse_lookups_of_cluster_addresses_are_answered_and_not_forwarded() {
    let (bench, network, id) = world();
    let desired = at(&bench, 0);
    let vni = vni(&bench, &network);
    let of = |address| {
        desired
            .resolver(None, &[vni])
            .look_up(&reverse_name(address))
    };
    let named = |name: &str| Some(Known::Address(Some(format!("{name}.sandbox"))));
    for task in bench.wanted(&id) {
        let (slot, address) = (task.slot().unwrap(), task.addresses_in(&network).next());
        let name = format!("Web.{slot}.{}", task.id);
        assert_eq!(of(address.unwrap()), named(&name));
    }
    let vip = bench.service(&id).endpoint.vips[0].address.addr();
    assert_eq!(of(vip), named("Web"));
    let gateway = "10.0.10.1".parse().unwrap();
    assert_eq!(of(gateway), Some(Known::Address(None)));
    assert_eq!(of("10.0.11.1".parse().unwrap()), None);
}

#[test]
fn reverse_lookup_names_follow_the_dns_standards() {
    let name = |address: &str| reverse_name(address.parse().unwrap());
    assert_eq!(name("10.0.1.7"), "7.1.0.10.in-addr.arpa");
    assert_eq!(
        name("2001:db8::567:89ab"),
        "b.a.9.8.7.6.5.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa"
    );
}

#[test]
fn dns_name_may_end_with_the_name_of_its_network() {
    let (bench, network, id) = world();
    let desired = at(&bench, 0);
    let vni = vni(&bench, &network);
    let vip = bench.service(&id).endpoint.vips[0].address.addr();
    let service = Some(Known::Addresses(BTreeSet::from([vip])));
    for name in ["web", "WEB", "web.sandbox", "Alias.Sandbox"] {
        assert_eq!(
            desired.resolver(None, &[vni]).look_up(name),
            service,
            "{name}"
        );
    }
    let tasks = Some(Known::Addresses(task_ips(&bench, &id)));
    assert_eq!(
        desired.resolver(None, &[vni]).look_up("tasks.web.sandbox"),
        tasks
    );
    for name in ["web.other", "websandbox", "sandbox", "web.sandbox.sandbox"] {
        assert_eq!(desired.resolver(None, &[vni]).look_up(name), None, "{name}");
    }
    assert_eq!(desired.resolver(None, &[]).look_up("web"), None);
}

#[test]
fn container_has_its_host_name_and_short_id_as_names_from_its_start_on() {
    let (mut bench, network, id) = world();
    let tasks: Vec<Task> = bench.wanted(&id).iter().map(|t| Task::clone(t)).collect();
    let mut become_ = |task: &Task, state, hostname: &str| {
        let mut task = task.clone();
        task.status.state = state;
        task.status.container = Some(ContainerStatus {
            id: format!("c0ffee123456{}", task.id),
            hostname: hostname.to_owned(),
            ..ContainerStatus::default()
        });
        bench
            .write(|tx| {
                tx.put(task.clone());
                Ok(())
            })
            .unwrap();
        at(&bench, 0)
    };
    let own = |task: &Task| Some(Known::Addresses(task.addresses_in(&network).collect()));
    let of = |desired: &DesiredNetwork, name| {
        let vni = desired.networks.iter().find(|(_, n)| n.id == network);
        desired.resolver(None, &[*vni.unwrap().0]).look_up(name)
    };
    let prepared = become_(&tasks[0], TaskState::Ready, "rabbit");
    assert_eq!(of(&prepared, "rabbit"), None);
    let starting = become_(&tasks[0], TaskState::Starting, "rabbit");
    assert_eq!(of(&starting, "rabbit"), own(&tasks[0]));
    assert_eq!(of(&starting, "c0ffee123456"), own(&tasks[0]));
    // A task that serves keeps its name for itself, and so does a service.
    let serving = become_(&tasks[1], TaskState::Running, "rabbit");
    assert_eq!(of(&serving, "rabbit"), own(&tasks[1]));
    let same = become_(&tasks[1], TaskState::Running, "web");
    assert_eq!(of(&same, "web"), of(&starting, "web"));
}

#[test]
fn service_name_alias_and_task_names_resolve_in_lower_case() {
    let (bench, network, id) = world();
    let names = at(&bench, 0).names;
    let vni = vni(&bench, &network);
    let of = |name: &str| {
        names
            .get(&(vni, name.to_owned()))
            .cloned()
            .unwrap_or_default()
    };
    let address = bench.service(&id).endpoint.vips[0].address.addr();
    for name in ["web", "alias"] {
        assert_eq!(of(name), BTreeSet::from([address]), "{name}");
        assert_eq!(
            of(&format!("tasks.{name}")),
            task_ips(&bench, &id),
            "{name}"
        );
    }
    let first = bench.wanted(&id)[0].clone();
    let own = BTreeSet::from([first.attachments[0].addresses[0].addr()]);
    assert_eq!(of("web.1"), own);
    assert_eq!(of(&format!("web.1.{}", first.id)), own);
}

/// The address of a container that is attached to the network and has these names.
fn attached(bench: &mut Bench, network: &NetworkId, names: &[&str], of_swarm: bool) -> IpAddr {
    let node = bench.node(1);
    let request = control::AttachRequest {
        endpoint: "e".to_owned(),
        network: network.clone(),
        address: None,
        family: Family::V4,
    };
    let task = bench.write(|tx| control::attach(tx, &node, request));
    let reported = control::AttachmentNames {
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        of_swarm,
    };
    bench
        .write(|tx| {
            control::name_attachment(tx, &node, "e", &reported);
            Ok(())
        })
        .unwrap();
    task.unwrap().addresses_in(network).next().unwrap()
}

#[test]
fn service_takes_over_the_dns_name_of_a_docker_swarm_service_once_it_serves() {
    let mut bench = Bench::with_nodes(2);
    let network = bench.network("sandbox", Some("10.0.10.0/24"));
    let old = BTreeSet::from([attached(&mut bench, &network, &["Web", "tasks.Web"], true)]);
    let vni = vni(&bench, &network);
    let id = bench.create(on_network(service_spec("Web", 2), &network));
    let before = at(&bench, 0);
    // The Swarm's own containers ask their engine.
    assert_eq!(before.resolver(None, &[vni]).look_up("web"), None);
    let in_swarm = |name| before.resolver(None, &[vni]).look_up_in_swarm(name);
    for name in ["web", "tasks.WEB", "web.sandbox"] {
        assert_eq!(
            in_swarm(name),
            Some(Known::Addresses(old.clone())),
            "{name}"
        );
    }
    assert_eq!(in_swarm("db"), None);
    bench.simulate_nodes();
    let vip = bench.service(&id).endpoint.vips[0].address.addr();
    let new = Known::Addresses(BTreeSet::from([vip]));
    assert_eq!(
        at(&bench, 0).resolver(None, &[vni]).look_up("web"),
        Some(new)
    );
}

#[test]
fn attached_container_has_its_own_names_but_never_that_of_a_service() {
    let (mut bench, network, id) = world();
    let node = bench.node(1);
    let names = ["Tool", "c0ffee123456", "web", "no name"];
    let own = BTreeSet::from([attached(&mut bench, &network, &names, false)]);
    let vni = vni(&bench, &network);
    let of = |bench: &Bench, name: &str| at(bench, 0).names.get(&(vni, name.to_owned())).cloned();
    assert_eq!(of(&bench, "tool"), Some(own.clone()));
    assert_eq!(of(&bench, "c0ffee123456"), Some(own));
    let vip = bench.service(&id).endpoint.vips[0].address.addr();
    assert_eq!(of(&bench, "web"), Some(BTreeSet::from([vip])));
    assert_eq!(of(&bench, "no name"), None);
    bench
        .write(|tx| {
            control::detach(tx, &node, "e");
            Ok(())
        })
        .unwrap();
    assert_eq!(of(&bench, "tool"), None);
}

#[test]
fn service_without_ipv6_has_no_ipv6_addresses_under_its_name() {
    let mut bench = Bench::with_nodes(1);
    let spec = dual_stack_spec("both", &["10.0.20.0/24", "fd00:20::/64"]);
    let network = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    let vni = vni(&bench, &network);
    let switches: [fn(&mut TaskSpec); 4] = [
        |_| {},
        |task| {
            let name = "net.ipv6.conf.all.disable_ipv6".to_owned();
            task.container.sysctls.insert(name, "1".to_owned());
        },
        |task| {
            let name = "net.ipv6.conf.default.disable_ipv6".to_owned();
            task.container.sysctls.insert(name, "1".to_owned());
        },
        |task| {
            let sysctls = "net.ipv4.conf.IFNAME.log_martians=1,net.ipv6.conf.IFNAME.disable_ipv6=1";
            let options = &mut task.networks[0].driver_options;
            options.insert(INTERFACE_SYSCTLS.to_owned(), sysctls.to_owned());
        },
    ];
    for (index, switch) in switches.into_iter().enumerate() {
        let name = format!("s{index}");
        let mut spec = on_network(service_spec(&name, 1), &network);
        switch(&mut spec.task);
        bench.create(spec);
        bench.simulate_nodes();
        let desired = at(&bench, 0);
        for name in [name.clone(), format!("tasks.{name}"), format!("{name}.1")] {
            let Some(Known::Addresses(found)) = desired.resolver(None, &[vni]).look_up(&name)
            else {
                panic!("{name} has no addresses");
            };
            let has_ipv6 = found.iter().any(IpAddr::is_ipv6);
            assert_eq!(has_ipv6, index == 0, "{name}: {found:?}");
        }
    }
}

#[test]
fn replica_names_lead_to_their_tasks_and_that_of_a_single_replica_to_the_virtual_ip() {
    for replicas in [1, 2] {
        let (mut bench, network, _) = world();
        let mut spec = on_network(service_spec("shop_w", replicas), &network);
        spec.task.networks[0].aliases.push("shop-w-1".to_owned());
        let label = ("orch.replica-name".to_owned(), "shop-w".to_owned());
        spec.task.container.labels = crate::objects::Labels::from([label]).into();
        let id = bench.create(spec);
        bench.simulate_nodes();
        let (desired, vni) = (at(&bench, 0), vni(&bench, &network));
        for task in bench.wanted(&id) {
            let expected = match replicas {
                1 => desired.resolver(None, &[vni]).look_up("shop_w"),
                _ => Some(Known::Addresses(task.addresses_in(&network).collect())),
            };
            let name = format!("shop-w-{}", task.slot().unwrap());
            assert_eq!(
                desired.resolver(None, &[vni]).look_up(&name),
                expected,
                "{name}"
            );
        }
    }
}
