//! Takes the daemon's updates from a Unix socket. A thread of its own reads them, so that a slow
//! daemon holds up no packet.

use std::io::{self, BufRead as _, BufReader, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fs, thread};

use nix::sys::eventfd::EventFd;
use nix::sys::socket::{getsockopt, sockopt};
use orchd_wireguard::protocol::{Answer, Update};

/// Time for which a connection may be silent before its update is complete. The next one waits
/// meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

/// The updates that have been read. Its descriptor is readable while one waits.
pub struct Updates {
    read: mpsc::Receiver<io::Result<(Update, UnixStream)>>,
    signal: Arc<EventFd>,
}

impl Updates {
    /// Makes the socket, and starts the thread.
    pub fn listen(path: &Path) -> io::Result<Self> {
        // The file of an earlier program may be left.
        _ = fs::remove_file(path);
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        let signal = Arc::new(EventFd::new()?);
        let (sender, read) = mpsc::channel();
        let signaller = Arc::clone(&signal);
        thread::Builder::new().spawn(move || {
            for accepted in listener.incoming() {
                // The daemon notices an update that gets no answer, and replaces this program.
                if let Some(update) = accepted.map(read_update).transpose() {
                    _ = sender.send(update);
                    _ = signaller.write(1);
                }
            }
        })?;
        Ok(Self { read, signal })
    }

    /// Applies and answers the waiting updates. Fails if the socket takes no more connections.
    pub fn apply(&self, mut apply: impl FnMut(Update)) -> io::Result<()> {
        self.signal.read()?;
        for waiting in self.read.try_iter() {
            let (update, connection) = waiting?;
            apply(update);
            // The daemon may have ended meanwhile.
            _ = answer(connection, &Ok(()));
        }
        Ok(())
    }
}

impl AsFd for Updates {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.signal.as_fd()
    }
}

fn read_update(connection: UnixStream) -> Option<(Update, UnixStream)> {
    let peer = getsockopt(&connection, sockopt::PeerCredentials).ok()?;
    if peer.uid() != nix::unistd::geteuid().as_raw() {
        return None;
    }
    connection.set_read_timeout(Some(PATIENCE)).ok()?;
    let mut line = String::new();
    BufReader::new(&connection).read_line(&mut line).ok()?;
    Some((serde_json::from_str(&line).ok()?, connection))
}

/// Writes an answer for the daemon, as one line.
pub fn answer(mut output: impl Write, answer: &Answer) -> io::Result<()> {
    output.write_all((serde_json::to_string(answer)? + "\n").as_bytes())
}
