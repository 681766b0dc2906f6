//! Tests whether the host's own programs reach published ports.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener as StdListener};
use std::path::Path;
use std::time::Duration;

use orch_dataplane::{Check, Firewall, Trial};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{Port, names};

/// Longer than the first two retransmissions of a segment take.
const PATIENCE: Duration = Duration::from_secs(4);
/// What a client reads that has reached the container.
const CONTAINER: u8 = b'c';
/// What a client reads that was not redirected, and has reached the host's own socket.
const HOST: u8 = b'h';
/// This file is missing if the kernel runs without IPv6.
const IPV6: &str = "/proc/net/if_inet6";

/// Why a published port is not reached.
enum Obstacle {
    /// Answers do not come back: a firewall drops them.
    Silence(IpAddr),
    /// The data plane did not redirect the socket.
    Elsewhere(IpAddr),
    /// The test itself failed.
    Failed(io::Error),
}

/// Connects to a published port of this host by its loopback addresses.
pub async fn check(trial: &Trial, port: &Port, firewall: Firewall) -> Check {
    let found = match listeners(trial, port) {
        Ok((container, host)) => tokio::select! {
            found = connect_all(port.number) => found,
            Err(error) = greet(container, CONTAINER) => Err(Obstacle::Failed(error)),
            Err(error) = greet(host, HOST) => Err(Obstacle::Failed(error)),
        },
        Err(error) => Err(Obstacle::Failed(error)),
    };
    let fix = match &found {
        Ok(_) => String::new(),
        Err(Obstacle::Silence(_)) => {
            let allow = firewall.allow_device(Firewall::HOST_LINK);
            let link = Firewall::HOST_LINK;
            format!(
                "if the check \"routing rules\" passes, allow incoming traffic on {link}: {allow}"
            )
        }
        Err(Obstacle::Elsewhere(_)) => names::HOOKS.to_owned(),
        Err(Obstacle::Failed(_)) => "see `journalctl -u orchd`".to_owned(),
    };
    let found = found.map_err(|obstacle| match obstacle {
        Obstacle::Silence(address) => format!("no answer at {address}"),
        Obstacle::Elsewhere(address) => format!("not reachable at {address}"),
        Obstacle::Failed(error) => error.to_string(),
    });
    Check::new("published ports, from this host", found, &fix)
}

fn listeners(trial: &Trial, port: &Port) -> io::Result<(TcpListener, TcpListener)> {
    let bind = || StdListener::bind((Ipv4Addr::UNSPECIFIED, port.number));
    let container = trial.namespace.within(bind)?;
    container.set_nonblocking(true)?;
    let host = TcpListener::from_std(port.holder.try_clone()?)?;
    Ok((TcpListener::from_std(container)?, host))
}

/// Sends `greeting` to every client that connects.
async fn greet(listener: TcpListener, greeting: u8) -> io::Result<Infallible> {
    loop {
        let (mut client, _) = listener.accept().await?;
        client.write_u8(greeting).await?;
    }
}

async fn connect_all(port: u16) -> Result<String, Obstacle> {
    let mut addresses = vec![IpAddr::V4(Ipv4Addr::LOCALHOST)];
    if Path::new(IPV6).exists() {
        addresses.push(Ipv6Addr::LOCALHOST.into());
    }
    for &address in &addresses {
        let connecting = connect(SocketAddr::new(address, port));
        match timeout(PATIENCE, connecting).await {
            Ok(Ok(CONTAINER)) => {}
            // Without the redirection, packets cannot leave the loopback device.
            Ok(_) => return Err(Obstacle::Elsewhere(address)),
            Err(_) => return Err(Obstacle::Silence(address)),
        }
    }
    let shown: Vec<_> = addresses.iter().map(IpAddr::to_string).collect();
    Ok(format!("reachable at {}", shown.join(" and ")))
}

async fn connect(target: SocketAddr) -> io::Result<u8> {
    TcpStream::connect(target).await?.read_u8().await
}
