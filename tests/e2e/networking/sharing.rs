//! A container that sends too many DNS queries does not disturb another one. A UDP client that
//! begins to send before its port is published reaches the service later.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_dataplane::Namespace;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::names;
use orch_lab::story::stage::Stage;
use xtask_base::wait::patient;

use crate::networking::names::Resolver;
use crate::support::harness::{in_swarm, in_watched_lab};

/// The address of the DNS resolver, as each container sees it.
const RESOLVER: &str = "127.0.0.11:53";
/// Time limit for the answer to a DNS query of a container that does not send too many.
const SOON: Duration = Duration::from_secs(2);
/// The code of `SERVFAIL`, in the fourth byte of a DNS message.
const FAILED: u8 = 2;

/// A DNS query for the IPv4 address of a name.
fn question(id: u16, name: &str) -> Vec<u8> {
    let mut message = id.to_be_bytes().to_vec();
    message.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.split('.') {
        message.extend(u8::try_from(label.len()));
        message.extend(label.as_bytes());
    }
    message.extend([0, 0, 1, 0, 1]);
    message
}

fn ask_udp() -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(RESOLVER)?;
    socket.set_read_timeout(Some(patient(SOON)))?;
    socket.send(&question(1, "outside.example"))?;
    let mut reply = vec![0; 512];
    let length = socket.recv(&mut reply)?;
    reply.truncate(length);
    Ok(reply)
}

/// Sends a DNS query over TCP, and returns the reply. Asks for a name that orchd itself knows,
/// because the test's resolver on the host supports only UDP.
fn ask_tcp() -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(RESOLVER)?;
    stream.set_read_timeout(Some(patient(SOON)))?;
    let question = question(2, "heavy");
    let length = u16::try_from(question.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), question.as_slice()].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut reply = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut reply)?;
    Ok(reply)
}

/// Starts a container with the host's own engine, and returns the container's network namespace.
fn run(stage: &Stage, host: Host, name: &str, options: &str) -> Result<Namespace> {
    let words = format!("run --detach --name {name} {options} redis:7");
    let words: Vec<&str> = words.split_whitespace().collect();
    let started = stage.engine(host, &words)?;
    ensure!(started.success(), "{}", started.shown());
    Ok(Namespace::at(&Place::container(host, name)?.network()?)?)
}

/// Sends DNS queries from the container `heavy` until orchd refuses them because of its limit, and
/// opens many TCP connections to the resolver. More queries follow in the background, until the
/// returned value is dropped.
fn ask_too_much(heavy: &Namespace) -> Result<Flood> {
    let socket = heavy.within(|| {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(RESOLVER)?;
        socket.set_read_timeout(Some(Duration::from_millis(1)))?;
        Ok(socket)
    })?;
    let mut sent_at = Vec::new();
    let is_refused = (0..5000).any(|id| {
        let mut reply = [0; 512];
        sent_at.push(Instant::now());
        let sent = socket.send(&question(id, "outside.example")).is_ok();
        let has_failed = sent && socket.recv(&mut reply).is_ok() && reply[3] & 0xf == FAILED;
        // A `SERVFAIL` within 3 s of its own query comes from orchd's limit on queries. The silent
        // name server causes one too, but only after 4 s, however slow the machine is.
        let query = usize::from(u16::from_be_bytes([reply[0], reply[1]]));
        has_failed && sent_at[query].elapsed() < Duration::from_secs(3)
    });
    ensure!(is_refused, "none of 5,000 queries was refused at once");
    let connect = || TcpStream::connect(RESOLVER);
    let connections = heavy.within(|| (0..100).map(|_| connect()).collect())?;
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    thread::spawn(move || {
        for id in (0..=u16::MAX).cycle() {
            if stopped.load(Ordering::Relaxed) {
                return;
            }
            // Sends a query, and waits up to 1 ms for an answer, only as a pause before the next
            // query. Answers and errors are ignored.
            drop(socket.send(&question(id, "outside.example")));
            drop(socket.recv(&mut [0; 512]));
        }
    });
    Ok(Flood {
        stop,
        _connections: connections,
    })
}

/// The queries and connections of a container that sends too many. The queries end when this value
/// is dropped.
struct Flood {
    stop: Arc<AtomicBool>,
    _connections: Vec<TcpStream>,
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

#[test]
fn dns_flood_of_a_container_with_a_silent_name_server_does_not_block_others() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        fs::write(n1.path("/etc/resolv.conf")?, "nameserver 127.0.0.1\n")?;
        let _resolver = Resolver::start(n1)?;
        let on_host = Namespace::at(&Place::Host(n1).network()?)?;
        let address = n1.address();
        let _silent = on_host.within(|| UdpSocket::bind((address.as_str(), 53)))?;
        stage.orchctl(n1, "network create --driver overlay --attachable shop")?;
        let light = run(stage, n1, "light", "--network shop")?;
        let heavy = run(
            stage,
            n1,
            "heavy",
            &format!("--network shop --dns {address}"),
        )?;
        stage.holds(
            "names resolve over UDP",
            light.within(ask_udp).map_err(Into::into),
        )?;

        let _flood = ask_too_much(&heavy)?;

        for (transport, ask) in [
            ("UDP", ask_udp as fn() -> io::Result<Vec<u8>>),
            ("TCP", ask_tcp),
        ] {
            let claim = format!("another container still resolves names over {transport}");
            let reply = light.within(ask).with_context(|| claim.clone());
            let found = reply.and_then(|reply| {
                ensure!(reply[3] & 0xf == 0, "{reply:?}");
                Ok(())
            });
            stage.holds(&claim, found)?;
        }
        finds_names_of_the_ninth_network(stage, n1)
    })
}

fn finds_names_of_the_ninth_network(stage: &Stage, host: Host) -> Result<()> {
    stage.orchctl(
        host,
        "service create --detach --network shop --name rabbit redis:7",
    )?;
    stage.running("rabbit", 1)?;
    for number in 1..=8 {
        let words = format!("network create --driver overlay --attachable net{number}");
        stage.orchctl(host, &words)?;
    }
    run(stage, host, "proxy", "--network net1")?;
    for network in [
        "net2", "net3", "net4", "net5", "net6", "net7", "net8", "shop",
    ] {
        let connected = stage.engine(host, &["network", "connect", network, "proxy"])?;
        ensure!(connected.success(), "{}", connected.shown());
    }
    let ask = || Ok(lab::docker(host, Daemon::Engine).words("exec proxy nslookup -type=a rabbit"));
    let claim = "a container resolves services of its ninth network";
    let found = stage.until(&host.name(), claim, ask, |output| {
        ensure!(
            names::addresses(&output.stdout).len() == 1,
            "{}",
            output.shown()
        );
        Ok(())
    });
    found.map(drop)
}

#[test]
fn udp_client_on_the_host_reaches_a_port_that_is_published_later() -> Result<()> {
    const SEND: &str = "exec 3<>/dev/udp/127.0.0.1/8125
        while :; do echo hello >&3; sleep 0.1; done 2>/dev/null";
    in_watched_lab(orch_lab::lab::Options::swarm(1), |stage, watch| {
        watch.expect_limited_refusals();
        let n1 = stage.host(1)?;
        let _client = n1.cmd("bash")?.args(["-c", SEND]).background()?;
        stage.orchctl(
            n1,
            "service create --detach --name statsd --publish 8125:8125/udp redis:7",
        )?;
        stage.running("statsd", 1)?;
        let task = stage.cluster.only("statsd")?;
        let inside = Namespace::at(&Place::container(n1, &task.container)?.network()?)?;
        let server = inside.within(|| UdpSocket::bind("0.0.0.0:8125"))?;
        server.set_read_timeout(Some(patient(Duration::from_secs(20))))?;
        let mut buffer = [0; 16];
        let received = server.recv(&mut buffer).map_err(Into::into);
        let claim = "datagrams of a socket that was connected earlier arrive";
        let length = stage.holds(claim, received)?;
        ensure!(buffer[..length] == *b"hello\n", "{:?}", &buffer[..length]);
        Ok(())
    })
}
