//! The unix sockets that orchd serves.
//!
//! systemd holds the API's (`orchd.socket`). So while orchd is down, clients wait for it instead of
//! being refused, and containers that have the socket mounted keep it over a restart. The engine
//! must not wait: its socket belongs to the stand-in ([`orchd_standin`]), which calls orchd at
//! another one. Without systemd and without a stand-in, orchd makes all of them itself.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::net::UnixListener as HeldListener;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use listenfd::ListenFd;
use nix::unistd::Group;
use orch_core::objects::token::Role;
use orchd_standin::socket::{SocketFile, bind, is_open};
use tokio::net::UnixListener;

use crate::options::Options;

/// The group whose members control the engine, and so this host.
const ENGINE_GROUP: &str = "docker";

/// The sockets that systemd holds and orchd does not serve yet.
#[derive(Debug, Default)]
pub struct Sockets {
    held: Vec<HeldListener>,
}

/// A socket that is served.
#[derive(Debug)]
pub struct Socket {
    /// Accepts the clients.
    pub listener: UnixListener,
    /// Its file, if orchd must remove that.
    pub file: Option<SocketFile>,
}

impl Sockets {
    /// Takes the sockets that systemd has passed on, if any (sd_listen_fds(3)). Must be called
    /// before there are threads, because it removes what it read from the environment.
    pub fn from_systemd() -> io::Result<Self> {
        let mut passed = ListenFd::from_env();
        let numbers = 0..passed.len();
        let held = numbers.filter_map(|number| passed.take_unix_listener(number).transpose());
        Ok(Self {
            held: held.collect::<io::Result<_>>()?,
        })
    }

    /// Serves `path`: with systemd's socket, or with a new one that replaces a leftover file.
    pub fn listen(&mut self, path: &Path) -> anyhow::Result<Socket> {
        match self.take(path) {
            Some(held) => serve_held(held),
            None => bind(path).map(|(listener, file)| Socket {
                listener,
                file: Some(file),
            }),
        }
        .with_context(|| format!("cannot listen on {}", path.display()))
    }

    /// Serves the sockets with limited roles. Every user of a task that has one mounted may use it,
    /// so that a proxy need not run as root. On the host, their directory keeps users out.
    pub fn listen_for_roles(&mut self, options: &Options) -> anyhow::Result<Vec<(Role, Socket)>> {
        let set_mode = |path: &Path, mode| {
            fs::set_permissions(path, Permissions::from_mode(mode))
                .with_context(|| format!("cannot set the permissions of {}", path.display()))
        };
        let directory = options.role_socket_dir();
        fs::create_dir_all(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        set_mode(&directory, 0o700)?;
        let listen = |(role, path): (Role, PathBuf)| {
            let socket = self.listen(&path)?;
            set_mode(&path, 0o666)?;
            Ok((role, socket))
        };
        options.role_sockets().into_iter().map(listen).collect()
    }

    /// Serves the engine: through the stand-in, and directly if there is none. A stand-in that
    /// starts later takes the engine's socket over.
    pub fn listen_to_engine(&mut self, options: &Options) -> anyhow::Result<Vec<Socket>> {
        let direct = options.plugin_socket();
        let mut sockets = vec![self.listen(&options.standin_socket())?];
        match self.take(&direct) {
            // The unit file of an earlier orchd names this one too.
            Some(held) => sockets.push(serve_held(held)?),
            None if !is_open(&direct) => sockets.push(self.listen(&direct)?),
            None => {}
        }
        Ok(sockets)
    }

    /// systemd's socket at `path`.
    fn take(&mut self, path: &Path) -> Option<HeldListener> {
        let held = self.held.iter().position(|held| is_at(held, path));
        held.map(|place| self.held.swap_remove(place))
    }
}

/// Clients of a socket that is not served would wait for ever.
impl Drop for Sockets {
    fn drop(&mut self) {
        for held in &self.held {
            let address = held.local_addr();
            let path = address.as_ref().ok().and_then(|a| a.as_pathname());
            tracing::warn!(
                ?path,
                "systemd holds a socket that orchd does not serve. If another program replaced \
                 its file: systemctl restart orchd.socket. Otherwise point orchd.socket at the \
                 directory given by --run-dir"
            );
        }
    }
}

/// Lets the engine's group use a socket too, if the host has that group.
pub fn admit_engine_group(path: &Path) -> anyhow::Result<()> {
    let group = Group::from_name(ENGINE_GROUP);
    if let Some(group) = group.with_context(|| format!("cannot look up group {ENGINE_GROUP}"))? {
        chown(path, None, Some(group.gid.as_raw()))
            .with_context(|| format!("cannot give {} to a group", path.display()))?;
    }
    Ok(())
}

/// Whether a client that connects to `path` reaches this socket. If its file was removed or
/// replaced, the socket is useless.
fn is_at(held: &HeldListener, path: &Path) -> bool {
    let address = held.local_addr();
    let known = address.as_ref().ok().and_then(|a| a.as_pathname());
    let known = known.and_then(|known| fs::canonicalize(known).ok());
    known.is_some() && known == fs::canonicalize(path).ok() && is_open(path)
}

fn serve_held(held: HeldListener) -> io::Result<Socket> {
    held.set_nonblocking(true)?;
    Ok(Socket {
        listener: UnixListener::from_std(held)?,
        file: None,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use nix::sys::socket::{Backlog, listen};
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn leftover_socket_file_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("run/docker.sock");
        fs::create_dir(path.parent().unwrap()).unwrap();
        drop(HeldListener::bind(&path).unwrap());
        let socket = Sockets::default().listen(&path).unwrap();
        UnixStream::connect(&path).await.unwrap();
        drop(socket);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn clients_of_systemds_socket_wait_for_the_daemon() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("docker.sock");
        let systemd = HeldListener::bind(&path).unwrap();
        let _early = UnixStream::connect(&path).await.unwrap();
        let mut sockets = Sockets {
            held: vec![systemd.try_clone().unwrap()],
        };
        let other = sockets.listen(&folder.path().join("other.sock")).unwrap();
        assert!(other.file.is_some());
        let socket = sockets.listen(&path).unwrap();
        socket.listener.accept().await.unwrap();
        drop(socket);
        assert!(path.exists(), "systemd's socket stays");
        UnixStream::connect(&path).await.unwrap();
    }

    #[tokio::test]
    async fn systemds_socket_is_not_used_if_its_file_is_gone_or_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("docker.sock");
        for is_replaced in [false, true] {
            let held = HeldListener::bind(&path).unwrap();
            fs::remove_file(&path).unwrap();
            if is_replaced {
                drop(HeldListener::bind(&path).unwrap());
            }
            let mut sockets = Sockets { held: vec![held] };
            let _socket = sockets.listen(&path).unwrap();
            UnixStream::connect(&path).await.unwrap();
        }
    }

    #[tokio::test]
    async fn systemds_socket_is_used_even_if_its_queue_is_full() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("docker.sock");
        let held = HeldListener::bind(&path).unwrap();
        listen(&held, Backlog::new(0).unwrap()).unwrap();
        let _waiting = UnixStream::connect(&path).await.unwrap();
        let mut sockets = Sockets { held: vec![held] };
        assert!(sockets.listen(&path).unwrap().file.is_none());
    }

    #[tokio::test]
    async fn plugin_socket_is_left_to_a_stand_in_that_already_listens_there() {
        let folder = tempfile::tempdir().unwrap();
        let plugins = folder.path().to_str().unwrap();
        let options = Options::try_parse_from(["orchd", "--plugin-dir", plugins]).unwrap();
        let alone = Sockets::default().listen_to_engine(&options).unwrap();
        assert_eq!(alone.len(), 2);
        drop(alone);
        let _standin = HeldListener::bind(options.plugin_socket()).unwrap();
        let behind_it = Sockets::default().listen_to_engine(&options).unwrap();
        assert_eq!(behind_it.len(), 1);
        UnixStream::connect(options.standin_socket()).await.unwrap();
    }
}
