//! `orchd-wireguard DEVICE SOCKET`: a WireGuard device for kernels without the module.
//!
//! orchd starts this program, see [`orchd_wireguard::protocol`]. It ends when its device
//! is removed.
//!
//! | Module | Subject |
//! |---|---|
//! | `tunnel` | the loop that moves packets between the others |
//! | `tun`, `merging` | the device, which has the plain packets |
//! | `queues` | keeps a flood apart from other packets |
//! | `udp` | the socket, which has the encrypted packets |
//! | `sessions` | encrypts and decrypts, with the library gotatun |
//! | `backlog` | decrypted packets that wait for the device |
//! | `updates` | the daemon's messages |

mod backlog;
mod merging;
mod queues;
mod sessions;
mod tun;
mod tunnel;
mod udp;
mod updates;

use std::env;
use std::error::Error;
use std::io::{self, Write as _};
use std::process::ExitCode;

use orchd_wireguard::protocol::Identity;

use sessions::Sessions;
use tun::Tun;
use tunnel::Tunnel;
use udp::Socket;
use updates::Updates;

fn main() -> ExitCode {
    let opened = open().map_err(|error| error.to_string());
    let answer = opened.as_ref().map(drop).map_err(Clone::clone);
    let (Ok(()), Ok(tunnel)) = (updates::answer(io::stdout(), &answer), opened) else {
        return ExitCode::FAILURE;
    };
    match tunnel.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            warn(&format!("orchd-wireguard ends: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn open() -> Result<Tunnel, Box<dyn Error>> {
    let arguments: Vec<_> = env::args_os().collect();
    let [_, name, path] = arguments.as_slice() else {
        return Err("orchd starts this program, with a device and a socket".into());
    };
    let mut identity = String::new();
    io::stdin().read_line(&mut identity)?;
    let Identity { key, port } = serde_json::from_str(&identity)?;
    // The port comes first: if it is in use, no device appears only to disappear again.
    let socket = Socket::open(port).map_err(|error| {
        format!("cannot open UDP port {port}: {error}; choose another with --encryption-port")
    })?;
    let tun = Tun::open(name).map_err(|error| {
        format!("the kernel has no WireGuard, and /dev/net/tun cannot create a device: {error}")
    })?;
    if let Err(error) = merging::allow(name) {
        let effect = "encrypted streams are slower, because their segments are not merged";
        warn(&format!("{effect}: cannot write to sysfs: {error}"));
    }
    let updates = Updates::listen(path.as_ref())?;
    Ok(Tunnel::new(tun, socket, updates, Sessions::new(key)))
}

/// Writes to the daemon's log. The message is lost if orchd has no standard error.
fn warn(message: &str) {
    _ = writeln!(io::stderr(), "{message}");
}
