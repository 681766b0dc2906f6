//! Reads every frame that passes the lab's switch, as an eavesdropper would.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::sys::socket::sockopt::RcvBufForce;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket};
use orch_dataplane::ENCRYPTION_PORT;

use crate::cluster::PORT;
use crate::lab::{Lab, Namespace, underlay, underlay_v6};

/// The text that tests send, and that must not be seen.
pub const SECRET: &str = "TOP-SECRET";

/// Numbers of frames, without those of the lab's client.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Frames with [`SECRET`] in them.
    pub readable: usize,
    /// Frames to the port of the encrypted tunnel.
    pub encrypted: usize,
    /// IPv4 fragments.
    pub fragments: usize,
    /// Bytes of the largest frame to the port of the tests' servers.
    pub largest_to_server: usize,
}

/// A running capture.
pub struct Capture {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Seen>,
}

impl Capture {
    /// Begins to read on the switch.
    pub fn start(lab: &Lab) -> Self {
        Self::start_in(&lab.switch)
    }

    /// Begins to read on all devices of a namespace.
    pub fn start_in(namespace: &Namespace) -> Self {
        let (family, flags) = (AddressFamily::Packet, SockFlag::SOCK_CLOEXEC);
        let open = || socket(family, SockType::Raw, flags, SockProtocol::EthAll);
        let socket = UdpSocket::from(namespace.run(open).unwrap());
        setsockopt(&socket, RcvBufForce, &(256 << 20)).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_millis(20)))
            .unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let (mut seen, mut frame) = (Seen::default(), vec![0; 1 << 17]);
            loop {
                let is_last = stopped.load(Ordering::Relaxed);
                match socket.recv(&mut frame) {
                    Ok(length) => seen.add(&frame[..length]),
                    Err(_) if is_last || Arc::strong_count(&stopped) == 1 => return seen,
                    Err(_) => {}
                }
            }
        });
        Self { stop, thread }
    }

    /// Reads the frames that have passed so far, and ends.
    pub fn end(self) -> Seen {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }

    /// Ends, and asserts that there were encrypted packets and no readable ones.
    pub fn expect_encrypted(self) -> Seen {
        let seen = self.end();
        assert!(seen.readable == 0 && seen.encrypted > 0, "{seen:?}");
        seen
    }
}

impl Seen {
    fn add(&mut self, frame: &[u8]) {
        let is_v4 = frame.get(12..14) == Some(&[8, 0]);
        let (addresses, udp) = if is_v4 { (26..34, 34) } else { (22..54, 54) };
        let client = match if is_v4 {
            underlay(100)
        } else {
            underlay_v6(100)
        } {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        let ends = frame.get(addresses).unwrap_or_default();
        if ends.chunks(client.len()).any(|end| end == client) {
            return;
        }
        // Tests repeat the text, so it is near the beginning of every packet that has it.
        let beginning = &frame[..frame.len().min(256)];
        self.readable += usize::from(String::from_utf8_lossy(beginning).contains(SECRET));
        let port = frame.get(udp + 2..udp + 4);
        self.encrypted += usize::from(port == Some(&ENCRYPTION_PORT.to_be_bytes()));
        if port == Some(&PORT.to_be_bytes()) {
            self.largest_to_server = self.largest_to_server.max(frame.len());
        }
        self.fragments += usize::from(is_v4 && (frame[20] & 0x3f != 0 || frame[21] != 0));
    }
}
