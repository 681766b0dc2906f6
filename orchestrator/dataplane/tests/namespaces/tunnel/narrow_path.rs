//! A router between two hosts takes smaller packets than their links, and only its ICMP errors show
//! that. The hosts' firewalls drop errors about packets that they have not seen, as ufw does.

use std::thread;
use std::time::Instant;

use orch_dataplane::{Prober, Reached};

use crate::cluster::{Cluster, PORT};
use crate::lab::{Lab, underlay, underlay_v6};
use crate::sizes::mtu_of;
use crate::sockets::{Server, connect, greeting, patience, talk};

const FIREWALL: &str = "table inet firewall { chain input { type filter hook input priority 0; \
                        ct state invalid drop; }; }";

/// Makes the lab's client a router with an MTU of 1400, and leads the hosts' packets through it.
fn narrow(lab: &Lab) {
    let forward = "cd /proc/sys/net && echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding && \
                   echo 0 | tee ipv4/conf/*/send_redirects";
    lab.client.shell(&["sh", "-c", forward]);
    for (host, other) in lab.hosts.iter().zip(lab.hosts.iter().rev()) {
        let to = other.address;
        let router = [underlay_v6(100), underlay(100)][usize::from(to.is_ipv4())];
        lab.client
            .ip(&format!("route add {to} dev eth0 mtu lock 1400"));
        let no_redirects = "echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_redirects";
        host.namespace.shell(&["sh", "-c", no_redirects]);
        host.namespace.shell(&["nft", FIREWALL]);
        host.namespace.ip(&format!("route add {to} via {router}"));
        host.refresh();
    }
}

#[test]
fn stream_between_tasks_continues_with_smaller_packets_behind_a_firewall() {
    for (lab, mtu) in [(Lab::new(2), "1350"), (Lab::over_ipv6(2), "1330")] {
        let (one, two) = (&lab.hosts[0], &lab.hosts[1]);
        let (asker, task) = (one.container(2), two.container(3));
        let mut cluster = Cluster::with_tasks(&lab, &[&asker, &task]);
        cluster.apply();
        let _server = Server::start(&task.namespace, "task", PORT);
        let stream = connect(&asker.namespace, task.address, PORT).unwrap();
        stream.set_write_timeout(Some(patience())).unwrap();
        greeting(&stream);
        narrow(&lab);
        let began = Instant::now();
        thread::scope(|scope| {
            let talking = scope.spawn(|| talk(&stream, &"x".repeat(100_000)));
            // A daemon looks at the routes regularly, because the kernel does not announce this.
            while !talking.is_finished() && began.elapsed() < 2 * patience() {
                lab.hosts.iter().for_each(|host| host.refresh());
            }
        });
        one.refresh();
        assert_eq!(mtu_of(&asker), mtu);
    }
}

#[test]
fn probes_find_the_smaller_size_behind_a_firewall_and_survive_its_change() {
    let lab = Lab::new(2);
    Cluster::new(&lab).apply();
    narrow(&lab);
    let (one, two) = (&lab.hosts[0], &lab.hosts[1]);
    let prober = || one.run(|_, plane| plane.as_ref().unwrap().prober());
    let before = prober();
    let run = |prober: &Prober| one.namespace.run(|| prober.run(7)).unwrap()[&two.address];
    assert_eq!(run(&before), Reached::OnlySmall(1450));
    one.refresh();
    assert_eq!(run(&prober()), Reached::Whole(1350));
    // The host link refuses the large questions of a test that began before the change.
    assert_eq!(run(&before), Reached::OnlySmall(1450));
}
