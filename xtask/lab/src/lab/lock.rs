//! The lock for this machine's lab, of which there can be only one. The process that makes a lab
//! holds the lock until it has ended the lab or leaves it running. `lab down` also takes the lock.
//!
//! An isolated scenario has its own network namespace, and with that its own lock and its own lab.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

use anyhow::{Context, Result};

/// The lock that lets only one process at a time make or remove this machine's lab. It is held
/// until this value is dropped. The lock is the name of an abstract unix socket, so it leaves no
/// file behind. The kernel releases the name when the process ends, even if the process is killed.
#[derive(Debug)]
pub struct Lock {
    _socket: UnixListener,
}

impl Lock {
    /// Takes the lock. Fails if another process holds it.
    pub fn take() -> Result<Self> {
        let name = SocketAddr::from_abstract_name("orchd-lab")?;
        let socket = UnixListener::bind_addr(&name).context(
            "another xtask is working with the lab on this machine: wait for it or end it",
        )?;
        Ok(Self { _socket: socket })
    }
}
