//! Opens byte streams to a daemon: a socket file, tcp with or without TLS, or `ssh`.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use hyper::{HeaderMap, header};
use orch_api_types::release::{Mismatch, Release};
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream, lookup_host},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::ssh::{Prompts, Ssh};
use super::{Error, Host, endpoint::Endpoint, tls};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Ends a silent connection a minute after its daemon has become unreachable, as `ssh` does.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(15))
    .with_retries(3);
/// docker's ports, without and with TLS.
const PORTS: (u16, u16) = (2375, 2376);

/// Both directions of a connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The program that has sent the latest response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Program {
    /// Nothing has responded yet.
    #[default]
    Unknown,
    Orchd(Release),
    /// Such as Docker Engine.
    Other,
}

impl Program {
    /// The difference, if it is an orchd of another release than this orchctl.
    pub fn mismatch(self) -> Option<Mismatch> {
        match self {
            Self::Orchd(release) => Mismatch::between(Release::OWN, release),
            Self::Unknown | Self::Other => None,
        }
    }
}

/// Opens connections to one daemon.
#[derive(Clone)]
pub struct Transport {
    endpoint: Endpoint,
    tls: Option<TlsConnector>,
    /// The address to use, if the host's name has several.
    address: Option<SocketAddr>,
    ssh: Arc<OnceLock<Ssh>>,
    program: Arc<Mutex<Program>>,
}

impl Transport {
    /// Reads certificates; nothing is sent yet.
    pub fn new(endpoint: Endpoint) -> Result<Self, Error> {
        let files = endpoint.tls.as_ref();
        let tls = files.map(tls::connector).transpose()?;
        Ok(Self {
            endpoint,
            tls,
            address: None,
            ssh: Arc::default(),
            program: Arc::default(),
        })
    }

    /// The same credentials for another manager.
    pub fn towards(&self, host: Host) -> Self {
        let endpoint = Endpoint {
            host,
            ..self.endpoint.clone()
        };
        Self {
            endpoint,
            tls: self.tls.clone(),
            address: None,
            ssh: Arc::default(),
            program: Arc::default(),
        }
    }

    /// One transport for each address of the host. [`Self::open`] reports a name without any.
    pub async fn by_address(&self) -> Vec<Self> {
        let mut all = Vec::new();
        if let Host::Tcp(host, port) = &self.endpoint.host
            && let Ok(addresses) = lookup_host(self.authority(host, *port)).await
        {
            all.extend(addresses.map(|address| Self {
                address: Some(address),
                program: Arc::default(),
                ..self.clone()
            }));
        }
        if all.len() > 1 {
            all
        } else {
            vec![self.clone()]
        }
    }

    /// Whether the host has other addresses.
    pub fn is_one_of_several(&self) -> bool {
        self.address.is_some()
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    pub fn program(&self) -> Program {
        *self.program.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Learns the program from the headers of a response. It changes during an upgrade.
    pub fn note_program(&self, headers: &HeaderMap) {
        let server = headers.get(header::SERVER);
        let release = server.and_then(|text| Release::of_program("orchd", text.to_str().ok()?));
        *self.program.lock().unwrap_or_else(PoisonError::into_inner) =
            release.map_or(Program::Other, Program::Orchd);
    }

    /// Fails if the latest response came from an orchd of another release.
    pub fn check_release(&self) -> Result<(), Error> {
        match self.program().mismatch() {
            Some(mismatch) => Err(Error::OtherRelease {
                host: self.shown(),
                mismatch,
            }),
            None => Ok(()),
        }
    }

    /// Opens a connection.
    pub async fn open(&self, prompts: Prompts) -> Result<Box<dyn Stream>, Error> {
        let opened = match &self.endpoint.host {
            Host::Unix(path) => UnixStream::connect(path).await.map(boxed),
            Host::Tcp(host, port) => self.tcp(host, *port).await,
            Host::Ssh(remote) => {
                let ssh = self.ssh.get_or_init(|| Ssh::new(remote.clone()));
                ssh.dial(prompts).await.map(boxed)
            }
        };
        opened.map_err(|source| Error::Connect {
            host: self.shown(),
            source,
        })
    }

    /// The error for a host that has not responded at all.
    pub fn timed_out(&self, waited: Duration) -> Error {
        Error::Connect {
            host: self.shown(),
            source: no_response(waited),
        }
    }

    /// The error for a connection that ended without a proper response.
    pub fn broken(&self, source: hyper::Error) -> Error {
        Error::Exchange {
            host: self.shown(),
            advice: self.advice(),
            source,
        }
    }

    /// The daemon's address.
    pub fn name(&self) -> String {
        match self.address {
            Some(address) => format!("{} at {}", self.endpoint.host, address.ip()),
            None => self.endpoint.host.to_string(),
        }
    }

    /// The daemon's address for errors, with the context that it comes from.
    pub fn shown(&self) -> String {
        match &self.endpoint.context {
            Some(context) => format!("{} (context \"{context}\")", self.name()),
            None => self.name(),
        }
    }

    /// Where to look after the daemon, as the end of a sentence.
    pub fn place(&self) -> &'static str {
        match &self.endpoint.host {
            Host::Unix(_) => "",
            Host::Tcp(..) | Host::Ssh(_) => " on that host",
        }
    }

    /// What users can do if the program at the address does not answer as expected.
    fn advice(&self) -> &'static str {
        match (&self.endpoint.host, &self.tls) {
            (Host::Unix(_), _) => "",
            (Host::Tcp(..), None) => "; if the daemon requires TLS, add --tlsverify",
            (Host::Tcp(..), Some(_)) => {
                "; the daemon may require a different certificate: see --tlscert and --tlskey"
            }
            (Host::Ssh(_), _) => {
                "; see any output from ssh or docker above. The remote user needs access to the \
                 socket"
            }
        }
    }

    fn authority(&self, host: &str, port: Option<u16>) -> String {
        let (plain, secured) = PORTS;
        let port = port.unwrap_or(if self.tls.is_some() { secured } else { plain });
        format!("{host}:{port}")
    }

    async fn tcp(&self, host: &str, port: Option<u16>) -> io::Result<Box<dyn Stream>> {
        let address = self
            .address
            .map_or_else(|| self.authority(host, port), |address| address.to_string());
        let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let socket = socket.map_err(|_| no_response(CONNECT_TIMEOUT))??;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
        let Some(tls) = &self.tls else {
            return Ok(boxed(socket));
        };
        let name = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        tls.connect(name, socket).await.map(boxed)
    }
}

fn boxed(stream: impl Stream + 'static) -> Box<dyn Stream> {
    Box::new(stream)
}

fn no_response(waited: Duration) -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        format!("no response within {} s", waited.as_secs()),
    )
}
