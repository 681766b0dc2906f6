//! Reads every frame that passes the lab's switch, and looks for a known text in it.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{mem, thread};

use anyhow::{Result, anyhow, ensure};
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::sockopt::RcvBufForce;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket};
use orch_lab::lab::place::Place;
use orch_lab::lab::{SWITCH, client_address};
use orch_lab::story::stage::Stage;

/// The text that the scenarios send through their networks.
pub const SECRET: &str = "TOP-SECRET";
/// The UDP port of the encrypted tunnel.
const PORT: u16 = 2377;
/// Time between two readings of the socket. Its buffer has room for the frames of many seconds.
const PERIOD: Duration = Duration::from_millis(20);
const BUFFER_BYTES: usize = 128 << 20;

/// Counts of captured frames. IPv4 frames from and to the lab's client are left out, because orchd
/// does not encrypt between clients and the cluster.
#[derive(Debug, Default)]
pub struct Frames {
    /// Frames with [`SECRET`] in them.
    pub readable: usize,
    /// Frames to the port of the encrypted tunnel.
    pub encrypted: usize,
}

/// A running capture. It ends when it is dropped.
pub struct Capture(Arc<Mutex<Reader>>);

struct Reader {
    /// A packet socket. The standard library has no type for it, but `UdpSocket` can read it.
    socket: UdpSocket,
    client: Ipv4Addr,
    room: Vec<u8>,
    frames: Frames,
}

impl Capture {
    /// Begins to read on all ports of the switch, also on those that are added later.
    pub fn begin() -> Result<Self> {
        let switch = File::open(Place::Namespace(SWITCH.to_owned()).network()?)?;
        // Opens the socket in a thread of its own, because that thread stays in the switch's
        // network namespace.
        let opening = thread::spawn(move || {
            setns(switch, CloneFlags::CLONE_NEWNET)?;
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let family = AddressFamily::Packet;
            socket(family, SockType::Raw, flags, SockProtocol::EthAll)
        });
        let opened = opening.join();
        let socket = opened.map_err(|_| anyhow!("the capture has panicked"))??;
        setsockopt(&socket, RcvBufForce, &BUFFER_BYTES)?;
        let reader = Arc::new(Mutex::new(Reader {
            socket: socket.into(),
            client: client_address().parse()?,
            room: vec![0; 1 << 17],
            frames: Frames::default(),
        }));
        let shared = Arc::downgrade(&reader);
        thread::spawn(move || {
            while let Some(reader) = shared.upgrade() {
                // A panic poisons the lock, so that `take` fails.
                let mut reader = reader.lock().expect("no reading has panicked");
                reader.read().expect("the capture can be read");
                drop(reader);
                thread::sleep(PERIOD);
            }
        });
        Ok(Self(reader))
    }

    /// Returns the counts of frames, and resets them to zero. The capture goes on without a gap.
    pub fn take(&self) -> Result<Frames> {
        let reader = self.0.lock();
        let mut reader = reader.map_err(|_| anyhow!("the capture has panicked"))?;
        reader.read()?;
        Ok(mem::take(&mut reader.frames))
    }

    /// Checks that some frames were encrypted, and that none had `SECRET` in plain text, since the
    /// counts were last reset. Resets the counts.
    pub fn expect_encrypted(&self, stage: &Stage, when: &str) -> Result<()> {
        let checked = self.take().and_then(Frames::are_encrypted);
        let claim = format!("the switch has encrypted frames and no readable one {when}");
        stage.holds(&claim, checked)
    }
}

impl Reader {
    /// Counts the frames that wait in the socket.
    fn read(&mut self) -> io::Result<()> {
        loop {
            match self.socket.recv(&mut self.room) {
                Ok(length) => self.frames.count(&self.room[..length], self.client),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

impl Frames {
    /// Fails unless some frames were encrypted, and none had [`SECRET`] in plain text.
    pub fn are_encrypted(self) -> Result<()> {
        ensure!(self.readable == 0 && self.encrypted > 0, "{self:?}");
        Ok(())
    }

    fn count(&mut self, frame: &[u8], client: Ipv4Addr) {
        const UDP: u8 = 17;
        let has = |offset: usize, bytes: &[u8]| {
            let rest = frame.get(offset..);
            rest.is_some_and(|rest| rest.starts_with(bytes))
        };
        // The offsets are those of Ethernet, IPv4 without options, and UDP.
        let (is_v4, client) = (has(12, &[8, 0]), client.octets());
        if is_v4 && (has(26, &client) || has(30, &client)) {
            return;
        }
        self.readable += usize::from(String::from_utf8_lossy(frame).contains(SECRET));
        self.encrypted += usize::from(is_v4 && has(23, &[UDP]) && has(36, &PORT.to_be_bytes()));
    }
}
