//! The addresses at which orchd answers, with the routes and the limits of each.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use futures_util::future::join_all;
use orchd_node::options::TlsFiles;
use orchd_node::sockets::Socket;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::connections::Limits;
use crate::listener::{Listener, acceptor};
use crate::server::Server;
use crate::token::Token;
use crate::{Api, metrics, page, read_only, routes};

/// Pause before an address of the metrics or the page is tried again.
const PAUSE: Duration = Duration::from_secs(5);

/// The limits of the metrics and of the page. Each has its own connections, so that their clients
/// cannot keep those of the API out.
fn side_limits() -> Limits {
    Limits {
        connections: 256,
        stalled: Duration::from_secs(60),
        ..Limits::default()
    }
}

/// Everything that orchd serves.
pub struct Listening {
    server: Server,
    listeners: Vec<Listener>,
    sides: Vec<Side>,
}

/// The metrics or the page.
struct Side {
    option: &'static str,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    router: Router,
}

impl Listening {
    /// Reads the files that the options name, and binds the API's address.
    pub async fn open(api: &Api, socket: Socket) -> anyhow::Result<Self> {
        let options = api.daemon.options();
        let router = routes::router(api.clone());
        let mut server = Server::new(router.clone(), api.places.clone(), Limits::default());
        let mut listeners = vec![Listener::Local(socket)];
        if let Some((address, files)) = options.remote() {
            let token = Token::read("--read-token-file", options.read_token_file.as_deref())?;
            let tls = acceptor(&files, token.is_some())?;
            let bound = Listener::tcp(address, Some(tls)).await;
            listeners.push(bound.with_context(|| format!("--host: cannot listen on {address}"))?);
            if let Some(token) = token {
                server = server.with_anonymous(read_only::router(router, token));
            }
        }
        // Browsers would ask their users for a certificate if the server named an authority.
        let files = options
            .tls_files()
            .map(|files| TlsFiles { ca: None, ..files });
        let tls = files.map(|files| acceptor(&files, true)).transpose()?;
        let side = |option, address, router| Side {
            option,
            address,
            tls: tls.clone(),
            router,
        };
        let mut sides = Vec::new();
        if let Some(address) = options.metrics_addr {
            let token = Token::read(
                "--metrics-token-file",
                options.metrics_token_file.as_deref(),
            )?;
            sides.push(side(
                "--metrics-addr",
                address,
                metrics::router(api.clone(), token),
            ));
        }
        if let Some(address) = options.page_addr {
            sides.push(side("--page-addr", address, page::router(api.clone())));
        }
        Ok(Self {
            server,
            listeners,
            sides,
        })
    }

    /// Answers clients until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let listen = |listener| self.server.listen(listener, shutdown.clone());
        let serve = |side: Side| shutdown.run_until_cancelled(side.serve(shutdown.clone()));
        tokio::join!(
            join_all(self.listeners.into_iter().map(listen)),
            join_all(self.sides.into_iter().map(serve)),
        );
    }
}

impl Side {
    /// Waits until the address can be bound: a taken port of a dashboard must not stop the host.
    async fn serve(self, shutdown: CancellationToken) {
        let (option, address) = (self.option, self.address.to_string());
        let mut is_logged = false;
        let listener = loop {
            match Listener::tcp(&address, self.tls.clone()).await {
                Ok(listener) => break listener,
                Err(error) if !std::mem::replace(&mut is_logged, true) => {
                    tracing::error!(option, address, %error, "cannot listen; trying again");
                }
                Err(_) => {}
            }
            tokio::time::sleep(PAUSE).await;
        };
        tracing::info!(option, address, "listening");
        let server = Server::anonymous(self.router, side_limits());
        server.listen(listener, shutdown).await;
    }
}
