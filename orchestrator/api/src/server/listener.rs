//! The listeners: a socket of this host, and TCP with or without TLS.

use std::io;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use nix::sys::socket::{setsockopt, sockopt};
use orchd_node::options::TlsFiles;
use orchd_node::sockets::Socket;
use orchd_trust::pki::api::KeyedCertificate;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{WantsServerCert, WebPkiClientVerifier};
use rustls::{ConfigBuilder, RootCertStore, ServerConfig};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::server::client::Client;

/// First byte of every TLS connection (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 22;
/// Docker's message, which its clients show to users who forgot `--tlsverify`.
const NO_TLS: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\n\
    Client sent an HTTP request to an HTTPS server.\n";

pub enum Listener {
    /// A socket of this host.
    Local(Socket),
    /// TCP with TLS.
    Tls(TcpListener, TlsAcceptor),
    /// TCP without TLS.
    Plain(TcpListener),
}

/// A new connection.
pub enum Caller {
    /// A process of this host that may write to the socket.
    Local(UnixStream),
    /// A client whose certificate [`shake_hands`] has yet to check.
    Tls(TcpStream, TlsAcceptor),
    /// An anonymous client without TLS.
    Plain(TcpStream),
}

impl Listener {
    /// Binds `ADDRESS:PORT`, with TLS if there is an acceptor.
    pub async fn tcp(address: &str, tls: Option<TlsAcceptor>) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        Ok(match tls {
            Some(acceptor) => Self::Tls(listener, acceptor),
            None => Self::Plain(listener),
        })
    }

    /// The next connection, and its client.
    pub async fn accept(&self) -> io::Result<(Caller, Client)> {
        match self {
            Self::Local(socket) => {
                let (stream, _) = socket.listener.accept().await?;
                let client = Client::local(&stream)?;
                Ok((Caller::Local(stream), client))
            }
            Self::Tls(listener, acceptor) => {
                let (stream, address) = listener.accept().await?;
                let caller = Caller::Tls(stream, acceptor.clone());
                Ok((caller, Client::remote(address)))
            }
            Self::Plain(listener) => {
                let (stream, address) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok((Caller::Plain(stream), Client::remote(address)))
            }
        }
    }
}

/// Seconds of silence before a client's kernel is asked whether the connection still exists.
const PROBE_SECONDS: u32 = 45;

/// Does the TLS handshake, which checks the client's certificate.
pub async fn shake_hands(
    mut stream: TcpStream,
    acceptor: TlsAcceptor,
) -> io::Result<TlsStream<TcpStream>> {
    // Detects that the client or its host is gone, even if the stream is silent for days.
    setsockopt(&stream, sockopt::KeepAlive, &true)?;
    setsockopt(&stream, sockopt::TcpKeepIdle, &PROBE_SECONDS)?;
    stream.set_nodelay(true)?;
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first != [HANDSHAKE] {
        stream.write_all(NO_TLS).await?;
        stream.shutdown().await?;
        // If the socket were closed with the request unread, the client would not get the message.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
        return Err(io::Error::other("the client does not use TLS"));
    }
    acceptor.accept(stream).await
}

/// The server's side of TLS. Clients need a certificate from the authority in `files`, unless there
/// is none or `admits_anonymous` is set.
pub fn acceptor(files: &TlsFiles, admits_anonymous: bool) -> anyhow::Result<TlsAcceptor> {
    let clients = files.ca.as_deref().map(roots).transpose()?;
    let config = verifying(clients, admits_anonymous).context("--tlscacert")?;
    let key = PrivateKeyDer::from_pem_file(&files.key)
        .with_context(|| format!("--tlskey: {} has no readable key", files.key.display()))?;
    let config = config
        .with_single_cert(certificates("--tlscert", &files.certificate)?, key)
        .context("--tlscert and --tlskey do not match")?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// The same with the cluster's API CA. A client without a certificate has to send a token.
pub fn acceptor_of_cluster(ca: &str, own: KeyedCertificate) -> anyhow::Result<TlsAcceptor> {
    let mut clients = RootCertStore::empty();
    clients.add(CertificateDer::from_pem_slice(ca.as_bytes())?)?;
    let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes())?;
    let config = verifying(Some(Arc::new(clients)), true)?.with_single_cert(vec![own.der], key)?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

fn verifying(
    clients: Option<Arc<RootCertStore>>,
    admits_anonymous: bool,
) -> anyhow::Result<ConfigBuilder<ServerConfig, WantsServerCert>> {
    let provider = orchd_trust::https::provider();
    let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let config = config.with_safe_default_protocol_versions()?;
    let Some(clients) = clients else {
        return Ok(config.with_no_client_auth());
    };
    let mut clients = WebPkiClientVerifier::builder_with_provider(clients, provider);
    if admits_anonymous {
        clients = clients.allow_unauthenticated();
    }
    Ok(config.with_client_cert_verifier(clients.build()?))
}

fn roots(file: &Path) -> anyhow::Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for root in certificates("--tlscacert", file)? {
        let unusable = || {
            format!(
                "--tlscacert: {} contains an unusable certificate",
                file.display()
            )
        };
        roots.add(root).with_context(unusable)?;
    }
    Ok(Arc::new(roots))
}

fn certificates(option: &str, file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let unreadable = || format!("{option}: cannot read certificates from {}", file.display());
    let found: Vec<_> = CertificateDer::pem_file_iter(file)
        .with_context(unreadable)?
        .collect::<Result<_, _>>()
        .with_context(unreadable)?;
    ensure!(
        !found.is_empty(),
        "{option}: {} has no certificate",
        file.display()
    );
    Ok(found)
}
