//! Listens for the API over TLS while this node is a manager and the cluster has it enabled.
//!
//! Each manager makes its own key and certificate, and keeps them only in memory.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, SystemTime};
use std::{future, io};

use nix::sys::socket::{setsockopt, sockopt};
use orch_core::base::ids::NodeId;
use orch_core::objects::token::RemoteApi;
use orch_core::store::State;
use orchd_trust::pki;
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::sync::CancellationToken;

use crate::accept::Server;
use crate::context::Api;
use crate::server::listener::{Listener, acceptor_of_cluster};

/// Pause before a port that is taken is tried again.
const PAUSE: Duration = Duration::from_secs(2);
const BACKLOG: u32 = 1024;

/// The settings, and this manager's addresses.
type Wanted = Option<(RemoteApi, Vec<IpAddr>)>;

/// Follows the settings. Open connections outlast a change of them, until `shutdown`.
pub async fn serve(api: Api, server: Server, shutdown: CancellationToken) {
    loop {
        let current = wanted(&api);
        let listening = async {
            match &current {
                Some(settings) => listen(&api, settings, &server, &shutdown).await,
                None => drop(api.remote_listener.send_replace(None)),
            }
            future::pending::<()>().await;
        };
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = listening => {}
            () = changed(&api, &current) => {}
        }
    }
}

fn wanted(api: &Api) -> Wanted {
    let (member, manager) = api.managing_member().ok()?;
    wanted_in(&manager.state(), &member.node_id, member.node_address)
}

fn wanted_in(state: &State, id: &NodeId, advertised: IpAddr) -> Wanted {
    let settings = state.remote_api()?.clone();
    let mut addresses = vec![advertised];
    addresses.extend(state.node(id).and_then(|node| node.public_address()));
    Some((settings, addresses))
}

async fn changed(api: &Api, current: &Wanted) {
    let mut membership = api.daemon.follow();
    loop {
        membership.mark_unchanged();
        if wanted(api) != *current {
            return;
        }
        let watched = api.managing_member().ok().map(|(member, manager)| {
            (
                member.node_id.clone(),
                member.node_address,
                manager.manager().watch(),
            )
        });
        let settings = async {
            let Some((id, address, mut states)) = watched else {
                return future::pending().await;
            };
            let has_stopped = states
                .wait_for(|state| wanted_in(state, &id, address) != *current)
                .await
                .is_err();
            if has_stopped {
                future::pending().await
            }
        };
        tokio::select! {
            Ok(()) = membership.changed() => {}
            () = settings => {}
        }
    }
}

async fn listen(
    api: &Api,
    (settings, addresses): &(RemoteApi, Vec<IpAddr>),
    server: &Server,
    shutdown: &CancellationToken,
) {
    let port = settings.port;
    loop {
        let opened = open(settings, addresses)
            .map_err(|error| format!("cannot listen on port {port}: {error:#}"));
        let status = Some((
            settings.clone(),
            opened.as_ref().map(drop).map_err(String::clone),
        ));
        let is_new = api.remote_listener.send_replace(status.clone()) != status;
        match opened {
            Ok(listener) => {
                tracing::info!(port, "listening for the API over TLS");
                return server.listen(listener, shutdown.clone()).await;
            }
            Err(error) if is_new => tracing::error!(error, "the API over TLS is not available"),
            Err(_) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn open(settings: &RemoteApi, addresses: &[IpAddr]) -> anyhow::Result<Listener> {
    let listener = bind(settings.port)?;
    let own = [orchd_node::host::name()]
        .into_iter()
        .chain(addresses.iter().map(IpAddr::to_string));
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let names = settings.names.iter().cloned().chain(own).chain(local);
    let names = names
        .filter(|name| name.is_ascii() && !name.is_empty())
        .collect();
    let issued = pki::api::for_server(&settings.ca, names, SystemTime::now())?;
    let acceptor = acceptor_of_cluster(&settings.ca.certificate_pem, issued)?;
    Ok(Listener::Tls(listener, acceptor))
}

/// Listens on all addresses of both families, or of IPv4 on a host without IPv6.
fn bind(port: u16) -> io::Result<TcpListener> {
    let (socket, any) = match TcpSocket::new_v6() {
        Ok(socket) => {
            setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
            (socket, IpAddr::from(Ipv6Addr::UNSPECIFIED))
        }
        Err(_) => (TcpSocket::new_v4()?, Ipv4Addr::UNSPECIFIED.into()),
    };
    socket.set_reuseaddr(true)?;
    socket.bind((any, port).into())?;
    socket.listen(BACKLOG)
}
