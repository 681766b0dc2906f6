//! `orchd-wireguard DEVICE SOCKET`: a WireGuard device for kernels without the module.
//!
//! orchd starts this program, see [`orch_dataplane::wireguard::protocol`]. The library gotatun
//! implements WireGuard; this program gives it a TUN device and a UDP socket. It ends when its
//! device is removed.

mod merging;
mod tun;
mod udp;

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use gotatun::device::{self, Device};
use gotatun::x25519::{PublicKey, StaticSecret};
use orch_dataplane::wireguard::protocol::{Answer, Identity, KEEPALIVE, Peer, Peers, Update};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use tun::Tun;
use udp::Sockets;

/// Time limit for a connection to bring its update. The next one waits meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

struct Tunnel {
    device: Device<(Sockets, Tun, Tun)>,
    listener: UnixListener,
    mtu: watch::Sender<u16>,
    peers: Peers,
}

// One thread: handing each packet to another one would take longer than encrypting it.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let opened = Tunnel::open().await.map_err(|error| error.to_string());
    let answer: Answer = opened.as_ref().map(drop).map_err(Clone::clone);
    let answered = line(&answer).and_then(|line| io::stdout().write_all(line.as_bytes()));
    let (Ok(mut tunnel), Ok(())) = (opened, answered) else {
        return ExitCode::FAILURE;
    };
    loop {
        tokio::select! {
            () = tunnel.device.wait() => return ExitCode::SUCCESS,
            accepted = tunnel.listener.accept() => match accepted {
                // The daemon notices an update that fails, and replaces this program.
                Ok((connection, _)) => _ = tunnel.serve(connection).await,
                Err(_) => return ExitCode::FAILURE,
            },
        }
    }
}

fn line(answer: &Answer) -> io::Result<String> {
    Ok(serde_json::to_string(answer)? + "\n")
}

impl Tunnel {
    async fn open() -> Result<Self, Box<dyn Error>> {
        let arguments: Vec<_> = env::args_os().collect();
        let [_, name, socket] = arguments.as_slice() else {
            return Err("orchd starts this program, with a device and a socket".into());
        };
        let mut identity = String::new();
        io::stdin().read_line(&mut identity)?;
        let Identity { key, port } = serde_json::from_str(&identity)?;
        // Without padding until the first update.
        let mtu = watch::Sender::new(0);
        // The port comes first: if it is in use, no device appears only to disappear again.
        let sockets = Sockets::open(port).await.map_err(|error| {
            format!("cannot open UDP port {port}: {error}; choose another with --encryption-port")
        })?;
        let tun = Tun::open(name, mtu.subscribe()).map_err(|error| {
            format!("the kernel has no WireGuard, and /dev/net/tun gives no device: {error}")
        })?;
        if let Err(error) = merging::allow(name) {
            let effect = "encrypted streams are slower, because their segments are not merged";
            // The message is lost if orchd has no standard error.
            _ = writeln!(io::stderr(), "{effect}: cannot write to sysfs: {error}");
        }
        let device = device::build()
            .with_udp(sockets)
            .with_ip(tun)
            .build()
            .await?;
        device
            .set_private_key(StaticSecret::from(key.expose()))
            .await?;
        // The file of an earlier program may be left.
        _ = fs::remove_file(socket);
        let listener = UnixListener::bind(socket)?;
        fs::set_permissions(socket, fs::Permissions::from_mode(0o600))?;
        Ok(Self {
            device,
            listener,
            mtu,
            peers: Peers::new(),
        })
    }

    async fn serve(&mut self, mut connection: UnixStream) -> io::Result<()> {
        if connection.peer_cred()?.uid() != nix::unistd::geteuid().as_raw() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let mut update = String::new();
        let mut reader = BufReader::new(&mut connection);
        tokio::time::timeout(PATIENCE, reader.read_line(&mut update)).await??;
        let answer = self.update(serde_json::from_str(&update)?).await;
        connection.write_all(line(&answer)?.as_bytes()).await
    }

    async fn update(&mut self, Update { mtu, peers }: Update) -> Answer {
        self.mtu
            .send_replace(u16::try_from(mtu).unwrap_or(u16::MAX));
        if peers == self.peers {
            return Ok(());
        }
        let kept: BTreeSet<_> = peers.iter().map(|peer| peer.key).collect();
        let removed = self.peers.iter().filter(|peer| !kept.contains(&peer.key));
        let removed: Vec<PublicKey> = removed.map(|peer| peer.key.0.into()).collect();
        let changed: Vec<_> = peers.difference(&self.peers).map(convert).collect();
        let written = self.device.write(async move |device| {
            for key in removed {
                device.remove_peer(&key).await;
            }
            device.add_or_update_peers(changed).await;
        });
        written.await.map_err(|error| error.to_string())?;
        self.peers = peers;
        Ok(())
    }
}

fn convert(peer: &Peer) -> device::Peer {
    let address = peer.address.map(|address| IpAddr::from(address).into());
    let mut converted = device::Peer::new(peer.key.0.into()).with_allowed_ips(address);
    converted.endpoint = peer.endpoint;
    converted.keepalive = peer.is_greeted.then_some(KEEPALIVE);
    converted
}
