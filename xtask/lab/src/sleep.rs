//! Clients of stacks that fall asleep, for scenarios and the benchmark.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use xtask_base::wait::{self, secs};

use crate::lab::place::Place;
use crate::lab::{self, CLIENT, Daemon, Host};

/// The connections of each round of [`race`].
pub const RACERS: u32 = 20;

/// Creates a stack whose service `STACK_web` publishes a web server.
pub fn create(manager: Host, stack: &str, port: u16) -> Result<()> {
    let create = format!(
        "service create -q --update-monitor 1ms --name {stack}_web -p {port}:80 --stop-signal KILL \
         -l com.docker.stack.namespace={stack} -l orch.sleep.after=1h busybox:1.35 httpd -f -h /etc"
    );
    lab::orchctl(manager).words(&create).ok().map(drop)
}

/// Connects once from the machine `client`, with the patience for a waking stack.
pub fn connect(address: &str, port: u16) -> Result<TcpStream> {
    let (server, patience) = (SocketAddr::new(address.parse()?, port), secs(120));
    let connect = || Ok(TcpStream::connect_timeout(&server, patience)?);
    let stream = Place::Namespace(CLIENT.into()).within(connect);
    let stream = stream.with_context(|| format!("cannot connect to {server}"))?;
    stream.set_read_timeout(Some(patience))?;
    Ok(stream)
}

/// Sends one request, and returns the body of a successful response.
pub fn get(mut stream: TcpStream, path: &str) -> Result<String> {
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let response = response.replace('\r', "");
    let (head, body) = response.split_once("\n\n").unwrap_or_default();
    ensure!(head.contains(" 200 "), "GET {path}: {response:?}");
    Ok(body.trim().to_owned())
}

/// Waits until no engine runs a container of the stack.
pub fn await_stopped(hosts: &[Host], stack: &str) -> Result<()> {
    wait::until(&format!("{stack} to stop"), secs(90), || {
        hosts.iter().try_for_each(|host| {
            let list = format!("ps --format {{{{.Names}}}} --filter name=^{stack}_");
            let running = lab::docker(*host, Daemon::Engine).words(&list).ok()?;
            ensure!(running.is_empty(), "{running}");
            Ok(())
        })
    })
}

/// In each of `rounds`, asks a stack of [`create`] to sleep, and a little later than in the last
/// round sends it [`RACERS`] requests through all hosts. Returns the containers that responded.
pub fn race(
    hosts: &[Host],
    (stack, port): (&str, u16),
    rounds: u32,
) -> Result<Vec<Result<String>>> {
    /// By then, the stack has usually stopped.
    const LATEST: Duration = Duration::from_millis(600);
    let order = |verb| lab::orchctl(hosts[0]).args(["stack", verb, stack]);
    let mut responses = Vec::new();
    for round in 0..rounds {
        order("wake").ok()?;
        thread::scope(|scope| {
            let racers = (0..RACERS).zip(hosts.iter().cycle()).map(|(number, host)| {
                scope.spawn(move || {
                    thread::sleep(LATEST * round / rounds + Duration::from_millis(5) * number);
                    get(connect(&host.address(), port)?, "/hostname")
                })
            });
            let racers = Vec::from_iter(racers);
            // This fails if a client is faster.
            order("sleep").output()?;
            for racer in racers {
                responses.push(racer.join().ok().context("a client has panicked")?);
            }
            anyhow::Ok(())
        })?;
    }
    Ok(responses)
}
