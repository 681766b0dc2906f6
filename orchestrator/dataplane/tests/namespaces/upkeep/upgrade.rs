//! Upgrades under traffic: no datagram lost, no connection reset.

use std::collections::VecDeque;
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use aya::maps::MapInfo;
use aya::programs::links::{FdLink, PinnedLink};
use orch_core::networking::network::Protocol;
use orch_core::volumes::lease::{Fence, Fences};
use orch_dataplane::{DropReason, TableSizes, lease_clock};
use orch_ebpf_common::LAYOUT_VERSION;
use orch_ebpf_common::flow::FLOW_ENTRIES;

use crate::cluster::{Cluster, PORT, PUBLISHED, VIP};
use crate::lab::{Container, Host, Lab, Namespace, VNI, overlay};
use crate::sockets::{Server, UdpServer, connect, greeting, patience, talk};
use crate::tunnel::tunnel_port::dropped;

/// Two hosts with a client on the first and a server on the second one. Connections of every kind
/// run between them and with an outside client.
struct Traffic {
    streams: Vec<TcpStream>,
    datagrams: Vec<Datagrams>,
    _servers: (Server, UdpServer),
}

impl Traffic {
    fn start(lab: &Lab, client: &Container, task: &Container) -> Self {
        let one = &lab.hosts[0];
        let servers = (
            Server::start(&task.namespace, "task", PORT),
            UdpServer::start(&task.namespace, "task", PORT),
        );
        let ways = [
            (&client.namespace, task.address, PORT),
            (&client.namespace, overlay(VIP), PORT),
            (&lab.client, one.address, PUBLISHED),
        ];
        let streams = ways.map(|(from, address, port)| connect(from, address, port).unwrap());
        for stream in &streams {
            assert!(greeting(stream).starts_with("task "));
        }
        let datagrams = ways.map(|(from, address, port)| Datagrams::start(from, address, port));
        Self {
            streams: streams.into(),
            datagrams: datagrams.into(),
            _servers: servers,
        }
    }

    /// Uses each TCP connection, and waits until each UDP client has sent some more questions. So
    /// each stage of an upgrade has datagrams, however short it is.
    fn talk(&self, when: &str) {
        for stream in &self.streams {
            talk(stream, when);
        }
        for datagrams in &self.datagrams {
            assert_eq!(datagrams.sending.iter().take(10).count(), 10, "{when}");
        }
    }

    /// Ends the traffic, and asserts that none of it was lost.
    fn finish(self) {
        self.talk("in the end");
        for datagrams in self.datagrams {
            let (sent, answered) = datagrams.finish();
            assert_eq!(sent, answered, "datagrams were lost");
        }
    }
}

/// Sends a question to a server each millisecond, and counts the answers.
struct Datagrams {
    stop: Arc<AtomicBool>,
    /// Gives a value for each question that is sent while the test waits for one.
    sending: mpsc::Receiver<()>,
    thread: JoinHandle<(u32, u32)>,
}

impl Datagrams {
    fn start(from: &Namespace, address: IpAddr, port: u16) -> Self {
        let socket = from.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.connect((address, port)).unwrap();
        let pace = Duration::from_millis(1);
        socket.set_read_timeout(Some(pace)).unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let (progress, sending) = mpsc::sync_channel(0);
        let thread = thread::spawn(move || {
            let (mut sent, mut answered) = (0, 0);
            while !stopped.load(Ordering::Relaxed) {
                socket.send(b"?").unwrap();
                sent += 1;
                _ = progress.try_send(());
                let next = Instant::now() + pace;
                while Instant::now() < next {
                    answered += u32::from(is_answered(&socket));
                }
            }
            let deadline = Instant::now() + patience();
            while answered < sent && Instant::now() < deadline {
                answered += u32::from(is_answered(&socket));
            }
            (sent, answered)
        });
        Self {
            stop,
            sending,
            thread,
        }
    }

    /// The numbers of questions and of answers.
    fn finish(self) -> (u32, u32) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

/// Whether an answer came within the time that the socket waits.
fn is_answered(socket: &UdpSocket) -> bool {
    match socket.recv(&mut [0; 64]) {
        Ok(_) => true,
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => false,
        Err(error) => panic!("{error}"),
    }
}

/// The directories of all layouts in which a host has pins.
fn layouts(host: &Host) -> Vec<PathBuf> {
    let entries = fs::read_dir(&host.bpf_dir).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// The directory of this build's layout.
pub fn layout_dir(host: &Host) -> PathBuf {
    host.bpf_dir.join(format!("v{LAYOUT_VERSION}"))
}

/// The kernel's id of the program that handles a host's connecting sockets. Links of devices are
/// not of the same kind on all kernels.
fn program(host: &Host) -> u32 {
    let link = layout_dir(host).join("links/connect4");
    let link = FdLink::from(PinnedLink::from_pin(link).unwrap());
    link.info().unwrap().program_id()
}

/// Upgrades both hosts, one after the other, and asserts that the traffic survives. `before` runs
/// while no daemon does, and `after` starts the new one.
fn upgrade(before: impl Fn(&Host), after: impl Fn(&Host)) {
    let lab = Lab::new(2);
    let [one, two] = lab.hosts();
    let (client, task) = (one.container(2), two.container(3));
    let mut cluster = Cluster::with_tasks(&lab, &[&client, &task]);
    cluster
        .vip(&[&task])
        .publish(Protocol::Tcp, &[&task])
        .publish(Protocol::Udp, &[&task])
        .apply();
    let traffic = Traffic::start(&lab, &client, &task);

    for host in &lab.hosts {
        host.die();
        before(host);
        traffic.talk("while no daemon runs");
        after(host);
        traffic.talk("before the desired state is known");
        cluster.apply_on(host);
        traffic.talk("after the desired state is known");
        assert_eq!(layouts(host).len(), 1, "what was there before is swept");
    }

    traffic.finish();
}

#[test]
fn upgrade_to_another_build_loses_no_packet_and_no_connection() {
    // Each start loads the programs again.
    upgrade(
        |_| {},
        |host| {
            let old = program(host);
            host.open();
            assert_ne!(old, program(host));
        },
    );
}

#[test]
fn connections_survive_a_change_of_the_table_size() {
    let entries = |host: &Host| {
        let map = layout_dir(host).join("maps/FLOWS");
        MapInfo::from_pin(map).unwrap().max_entries()
    };
    let flows = FLOW_ENTRIES;
    upgrade(
        |host| assert_eq!(entries(host), flows),
        |host| {
            host.open_with(TableSizes {
                flows: Some(flows / 2),
                ..TableSizes::default()
            });
            assert_eq!(entries(host), flows / 2);
        },
    );
}

/// Unlike a flag, this also resizes maps that the daemon fills, and those that are not pinned.
#[test]
fn connections_survive_when_the_tables_shrink_to_a_small_node() {
    let small = TableSizes {
        memory: Some(1 << 30),
        ..TableSizes::default()
    };
    let backends = |host: &Host| {
        let map = layout_dir(host).join("maps/BACKENDS");
        MapInfo::from_pin(map).unwrap().max_entries()
    };
    upgrade(
        |host| assert_eq!(backends(host), 262_144),
        |host| {
            host.open_with(small);
            assert_eq!(backends(host), 65_536);
        },
    );
}

/// The old programs continue with their maps, while the pins look like those of a daemon with
/// another layout. So the new maps can only get the connections from there.
#[test]
fn connections_survive_a_change_of_the_map_layout() {
    upgrade(
        |host| fs::rename(layout_dir(host), host.bpf_dir.join("v1")).unwrap(),
        Host::open,
    );
}

/// A connection that begins while tables are copied would lose its flow with the old programs.
#[test]
fn connections_that_begin_during_a_change_of_the_map_layout_survive() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let (client, task) = (host.container(2), host.container(3));
    let mut cluster = Cluster::with_tasks(&lab, &[&client, &task]);
    cluster.vip(&[&task]).apply();
    let _server = Server::start(&task.namespace, "task", PORT);
    let open = || {
        let stream = connect(&client.namespace, overlay(VIP), PORT).unwrap();
        greeting(&stream);
        stream
    };
    // These make copying take a while.
    (0..2000).for_each(|_| drop(open()));
    host.die();
    fs::rename(layout_dir(host), host.bpf_dir.join("v1")).unwrap();
    host.open();
    thread::scope(|scope| {
        let switching = scope.spawn(|| cluster.apply_on(host));
        let mut latest = VecDeque::new();
        while !switching.is_finished() {
            latest.push_front(open());
            latest.truncate(10);
            latest.iter().for_each(|stream| talk(stream, "meanwhile"));
        }
    });
}

#[test]
fn leases_keep_their_deadlines_through_a_change_of_the_map_layout() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let [client, leased, replaced] = [2, 3, 4].map(|last| host.container(last));
    let mut cluster = Cluster::with_tasks(&lab, &[&client, &leased, &replaced]);
    cluster.desired().leased.insert((VNI, leased.address));
    cluster.apply();
    let later = lease_clock() + Duration::from_hours(1);
    let fences = Fences::from([
        ((VNI, leased.address), Fence::Until(later)),
        ((VNI, replaced.address), Fence::Until(lease_clock())),
    ]);
    host.run(|_, plane| plane.as_mut().unwrap().set_fences(fences).unwrap());
    let _server = Server::start(&leased.namespace, "task", PORT);

    host.die();
    fs::rename(layout_dir(host), host.bpf_dir.join("v1")).unwrap();
    host.open();
    cluster.apply_on(host);

    let socket = replaced.namespace.run(|| UdpSocket::bind("0.0.0.0:0"));
    socket.unwrap().send_to(b"!", (client.address, 9)).unwrap();
    let stream = connect(&client.namespace, leased.address, PORT).unwrap();
    assert!(greeting(&stream).starts_with("task "));
    assert_eq!(dropped(host, DropReason::LeaseExpired), 1);
}
