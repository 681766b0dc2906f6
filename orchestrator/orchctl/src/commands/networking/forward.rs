//! `forward`: each local connection becomes one upgraded request. So the command outlasts tasks
//! and managers, and only their open connections end.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::args::{Forward, PortPair};
use crate::client::{Client, segment, with_causes};
use crate::output;

/// The pause after a failed accept, which usually means that no file descriptor is free.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub async fn run(client: &Client, args: &Forward) -> Result<()> {
    let ports = args
        .ports
        .iter()
        .map(|ports| (args.service.clone(), *ports));
    serve(client, args.address, ports.collect()).await
}

/// Forwards ports, each to a `SERVICE[.SLOT]`, until Ctrl-C or until the caller loses its rights.
pub async fn serve(client: &Client, address: IpAddr, ports: Vec<(String, PortPair)>) -> Result<()> {
    let (mut listeners, mut lines) = (Vec::new(), Vec::new());
    for (name, PortPair { local, target }) in ports {
        let (service, slot) = name.split_once('.').unwrap_or((&name, ""));
        let (service, slot) = (segment(service), segment(slot));
        let path = format!("/services/{service}/connect?port={target}&slot={slot}");
        client.get_orch(&path).done().await?;
        let local = SocketAddr::new(address, local);
        let listener = TcpListener::bind(local).await.with_context(|| {
            format!("cannot listen on {local} (for a free port: orchctl forward {name} 0:{target})")
        })?;
        lines.push(format!(
            "Forwarding {} to {name}:{target}",
            listener.local_addr()?
        ));
        listeners.push(accept(client, listener, path));
    }
    output::line(&lines.join("\n"))?;
    tokio::select! {
        ended = try_join_all(listeners) => ended.map(drop),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

async fn accept(client: &Client, listener: TcpListener, path: String) -> Result<()> {
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((local, _)) => open.push(relay(client, local, &path)),
                Err(error) => {
                    output::warn_once(&format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            },
            Some(ended) = open.next() => ended?,
        }
    }
}

/// Fails only if no later connection can succeed either.
async fn relay(client: &Client, mut local: TcpStream, path: &str) -> Result<()> {
    match client.post_orch(path).upgrade().await {
        Ok(mut remote) => {
            let copied = async {
                local.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut local, &mut remote).await
            };
            match copied.await {
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                    output::diagnostic("closed a connection: the manager does not respond");
                }
                Err(error) => output::debug(&format!("a connection broke off: {error}")),
            }
        }
        Err(error) if error.is_unauthorized() || error.is_forbidden() => return Err(error.into()),
        Err(error) => output::diagnostic(&with_causes(&error)),
    }
    Ok(())
}
