//! A floating IP or a lost node returns, and the flows of earlier connections are still there.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use aya::maps::{HashMap, Map, MapData};
use nix::sys::socket::{setsockopt, sockopt::Linger};
use orch_core::networking::network::Protocol;
use orch_ebpf_common::{Floating, Flow, FlowKey};

use super::{Pair, announce, assert_alive, listen};
use crate::cluster::{Cluster, PORT, PUBLISHED};
use crate::lab::{Host, Lab, underlay};
use crate::sockets::{Server, connect_from, greeting, patience, talk};
use crate::upkeep::upgrade::layout_dir;

/// Makes a host's connections older.
pub(super) fn age_flows(host: &Host, seconds: u32) {
    for table in ["maps/FLOWS", "maps/OPENING"] {
        let map = MapData::from_pin(layout_dir(host).join(table)).unwrap();
        let mut flows = HashMap::<_, FlowKey, Flow>::try_from(Map::LruHashMap(map)).unwrap();
        for (key, mut flow) in Vec::from_iter(flows.iter().flatten()) {
            (flow.opened, flow.last_seen) = (flow.opened - seconds, flow.last_seen - seconds);
            flows.insert(&key, &flow, 0).unwrap();
        }
    }
}

/// Makes the last move of the first floating IP older.
pub(super) fn age_move(host: &Host, seconds: u32) {
    let map = MapData::from_pin(layout_dir(host).join("maps/FLOATING")).unwrap();
    let mut entries = HashMap::<_, u32, Floating>::try_from(Map::HashMap(map)).unwrap();
    let mut entry = entries.get(&1, 0).unwrap();
    entry.learning_until -= seconds;
    entries.insert(&1, &entry, 0).unwrap();
}

/// Removes a host's connections, as the loss of their tasks' node does.
fn forget_flows(host: &Host) {
    for table in ["maps/FLOWS", "maps/OPENING"] {
        let map = MapData::from_pin(layout_dir(host).join(table)).unwrap();
        let mut flows = HashMap::<_, FlowKey, Flow>::try_from(Map::LruHashMap(map)).unwrap();
        for key in Vec::from_iter(flows.keys().flatten()) {
            flows.remove(&key).unwrap();
        }
    }
}

/// Closes a connection with a reset, so that its port is free at once.
fn abort(stream: TcpStream) {
    let immediately = nix::libc::linger {
        l_onoff: 1,
        l_linger: 0,
    };
    setsockopt(&stream, Linger, &immediately).unwrap();
}

#[test]
fn returning_holder_resets_no_connection_from_the_port_of_one_that_it_once_had() {
    for is_first_task_gone in [false, true] {
        let (lab, address) = (Lab::new(3), underlay(50));
        let [one, two, three] = lab.hosts();
        let (first, second) = (two.container(2), three.container(3));
        let _servers = [&first, &second].map(|task| Server::start(&task.namespace, "task", PORT));
        let mut cluster = Cluster::with_tasks(&lab, &[&first, &second]);
        cluster.publish(Protocol::Tcp, &[&first]);
        announce(
            cluster.float(address, one, None),
            &[one, two, three],
            address,
        );
        let open = || {
            let stream = connect_from(&lab.client, 40123, address, PUBLISHED).unwrap();
            greeting(&stream);
            talk(&stream, "opened");
            stream
        };

        // The first holder does not see the end of the first connection.
        let earlier = open();
        cluster.float(address, two, Some(one));
        announce(&cluster, &[two, one, three], address);
        abort(earlier);
        cluster.publish(Protocol::Tcp, &[&second]);
        if is_first_task_gone {
            cluster.remove_endpoint(&first);
        }
        cluster.apply();
        let mut stream = open();
        age_flows(one, 10);

        // The client sends before the task's node knows of the move.
        announce(cluster.float(address, one, Some(two)), &[one], address);
        stream.write_all(b"moved\n").unwrap();
        announce(&cluster, &[one, two, three], address);
        let mut echo = [0; 6];
        let read = stream.read_exact(&mut echo);
        assert!(read.is_ok(), "task gone: {is_first_task_gone}: {read:?}");
    }
}

#[test]
fn task_that_was_cut_off_takes_no_client_port_from_a_later_connection() {
    let (lab, address) = (Lab::new(3), underlay(50));
    let [one, two, three] = lab.hosts();
    let (lost, successor) = (two.container(2), three.container(3));
    let arrivals = listen(&[&lost, &successor]);
    let mut cluster = Cluster::with_tasks(&lab, &[&lost, &successor]);
    cluster.publish(Protocol::Tcp, &[&lost]);
    cluster.float(address, one, None);
    announce(&cluster, &[one, two, three], address);
    let open = || {
        let client = connect_from(&lab.client, 40123, address, PUBLISHED).unwrap();
        let (task, server) = arrivals.recv_timeout(patience()).unwrap();
        server.set_read_timeout(Some(patience())).unwrap();
        Pair {
            client,
            server,
            task,
        }
    };

    // The first task does not see the end of its connection.
    let mut earlier = open();
    cluster.publish(Protocol::Tcp, &[&successor]);
    cluster.apply();
    forget_flows(one);
    abort(earlier.client);
    let later = [open()];
    assert_eq!((earlier.task, later[0].task), (0, 1));
    assert_alive("before the return", &later, false);
    age_move(one, Floating::LEARNING_SECONDS + 1);

    earlier.server.write_all(b"late").unwrap();
    assert_alive("after the return", &later, false);
}
