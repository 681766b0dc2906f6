//! Opens byte streams to a daemon: a socket file, tcp with or without TLS, or `ssh`.

use std::{io, process::Stdio};

use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream},
    net::{TcpStream, UnixStream},
    process::{ChildStdin, Command},
};
use tokio_rustls::TlsConnector;

use super::{Error, Host, endpoint::Endpoint, host::Remote, tls};

/// docker's ports, without and with TLS.
const PORTS: (u16, u16) = (2375, 2376);

/// Both directions of a connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens connections to one daemon.
#[derive(Clone)]
pub struct Transport {
    endpoint: Endpoint,
    tls: Option<TlsConnector>,
}

impl Transport {
    /// Reads certificates; nothing is sent yet.
    pub fn new(endpoint: Endpoint) -> Result<Self, Error> {
        let files = endpoint.tls.as_ref();
        let tls = files.map(tls::connector).transpose()?;
        Ok(Self { endpoint, tls })
    }

    /// Opens a connection.
    pub async fn open(&self) -> Result<Box<dyn Stream>, Error> {
        self.open_with(|remote| ssh(ssh_arguments(remote))).await
    }

    /// Opens a connection beside another one, for which ssh may be asking the user for a password
    /// at this moment.
    pub async fn open_without_questions(&self) -> Result<Box<dyn Stream>, Error> {
        let quiet = ["-q", "-oBatchMode=yes"].map(str::to_owned).into_iter();
        self.open_with(|remote| ssh(quiet.chain(ssh_arguments(remote)).collect()))
            .await
    }

    async fn open_with(
        &self,
        ssh: impl FnOnce(&Remote) -> io::Result<Box<dyn Stream>>,
    ) -> Result<Box<dyn Stream>, Error> {
        let opened = match &self.endpoint.host {
            Host::Unix(path) => UnixStream::connect(path).await.map(boxed),
            Host::Tcp(host, port) => self.tcp(host, *port).await,
            Host::Ssh(remote) => ssh(remote),
        };
        opened.map_err(|source| Error::Connect {
            host: self.shown(),
            source,
        })
    }

    /// The daemon's address for errors, with the context that it comes from.
    pub fn shown(&self) -> String {
        let Endpoint { host, context, .. } = &self.endpoint;
        match context {
            Some(context) => format!("{host} (context \"{context}\")"),
            None => host.to_string(),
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
    pub fn advice(&self) -> &'static str {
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

    async fn tcp(&self, host: &str, port: Option<u16>) -> io::Result<Box<dyn Stream>> {
        let (plain, secured) = PORTS;
        let port = port.unwrap_or(if self.tls.is_some() { secured } else { plain });
        let socket = TcpStream::connect(format!("{host}:{port}")).await?;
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

/// Runs docker on that host, which passes bytes between ssh and the socket, as docker's CLI does.
fn ssh(arguments: Vec<String>) -> io::Result<Box<dyn Stream>> {
    let mut child = Command::new("ssh")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| io::Error::other(format!("cannot run ssh: {error}")))?;
    match (child.stdout.take(), child.stdin.take()) {
        // ssh ends when its input does, so nothing has to wait for it.
        (Some(output), Some(input)) => Ok(boxed(tokio::io::join(output, closable(input)))),
        _ => Err(io::Error::other("ssh has no input or output")),
    }
}

/// A pipe that `shutdown` closes, so that the end of a shell's input reaches the other host.
fn closable(mut pipe: ChildStdin) -> DuplexStream {
    let (near, mut far) = tokio::io::duplex(64 << 10);
    tokio::spawn(async move { tokio::io::copy(&mut far, &mut pipe).await });
    near
}

fn ssh_arguments(remote: &Remote) -> Vec<String> {
    let mut arguments = vec!["-T".to_owned(), "-oConnectTimeout=30".to_owned()];
    arguments.extend(remote.port.map(|port| format!("-p{port}")));
    arguments.extend(["--".to_owned(), remote.destination.clone()]);
    // That host's shell reads this.
    let socket = format!("unix://{}", remote.socket);
    let command = ["docker", "--host", &socket, "system", "dial-stdio"];
    arguments.extend(shlex::try_join(command));
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_arguments_for_the_remote_shell_are_quoted() {
        let Host::Ssh(remote) = Host::parse("ssh://me@n1:2222/run/a b;c").unwrap() else {
            panic!("no ssh");
        };
        let arguments = ssh_arguments(&remote);
        assert_eq!(arguments[2..5], ["-p2222", "--", "me@n1"]);
        let command = "docker --host 'unix:///run/a b;c' system dial-stdio";
        assert_eq!(arguments[5..], [command]);
    }
}
