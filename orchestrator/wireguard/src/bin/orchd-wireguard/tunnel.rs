//! Moves packets between the device and the socket, in rounds. Each source gets a limited turn in a
//! round, so none can keep the others waiting.
//!
//! One thread does this: handing each packet to another one would take longer than encrypting it.

use std::io;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};

use crate::backlog::Backlog;
use crate::queues::{QUEUES, queue_of};
use crate::sessions::Sessions;
use crate::tun::Tun;
use crate::udp::Socket;
use crate::updates::Updates;

/// Packets that a round reads from the device, and the most that it writes to it.
const TURN: usize = 64;
/// Packets after which a round stops reading from the socket. The sender of a packet is known only
/// after decrypting, which takes less time than writing. So the socket gets the longer turn, and a
/// flood piles up in the backlog, where senders take turns.
const SOCKET_TURN: usize = 8 * TURN;
/// Time between two checks of WireGuard's timers, as in the library's own device.
const TICK: Duration = Duration::from_millis(250);
/// Bytes of the largest IP packet.
const LARGEST: usize = 65_535;

/// Numbers of the sources of events, after those of the device's queues.
const SOCKET: usize = QUEUES;
const UPDATES: usize = QUEUES + 1;

/// All parts of the program.
pub struct Tunnel {
    tun: Tun,
    socket: Socket,
    updates: Updates,
    sessions: Sessions,
    backlog: Backlog,
    buffer: Vec<u8>,
}

impl Tunnel {
    pub fn new(tun: Tun, socket: Socket, updates: Updates, sessions: Sessions) -> Self {
        Self {
            tun,
            socket,
            updates,
            sessions,
            backlog: Backlog::default(),
            buffer: vec![0; LARGEST],
        }
    }

    /// Carries packets until the device is removed.
    pub fn run(mut self) -> io::Result<()> {
        let sources = self.sources()?;
        let mut events = [EpollEvent::empty(); UPDATES + 1];
        let mut next_tick = Instant::now() + TICK;
        loop {
            let patience = match self.backlog.is_empty() {
                true => {
                    next_tick
                        .saturating_duration_since(Instant::now())
                        .as_millis() as u16
                        + 1
                }
                false => 0,
            };
            let ready = match sources.wait(&mut events, patience) {
                Err(Errno::EINTR) => 0,
                ready => ready?,
            };
            if Instant::now() >= next_tick {
                self.sessions.check_timers();
                next_tick = Instant::now() + TICK;
            }
            match self.round(&events[..ready]) {
                Err(error) if Tun::is_removed(&error) => return Ok(()),
                result => result?,
            }
        }
    }

    fn sources(&self) -> io::Result<Epoll> {
        let sources = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let readable = |source: usize| EpollEvent::new(EpollFlags::EPOLLIN, source as u64);
        for (number, queue) in self.tun.queues().enumerate() {
            sources.add(queue, readable(number))?;
        }
        sources.add(&self.socket, readable(SOCKET))?;
        sources.add(&self.updates, readable(UPDATES))?;
        Ok(sources)
    }

    fn round(&mut self, events: &[EpollEvent]) -> io::Result<()> {
        let sources = events.iter().map(|event| event.data() as usize);
        let queues = sources.clone().filter(|source| *source < QUEUES).count();
        for source in sources {
            match source {
                SOCKET => self.decrypt_from_socket(),
                UPDATES => self.updates.apply(|update| self.sessions.update(update))?,
                queue => self.encrypt_from(queue, TURN.div_ceil(queues))?,
            }
        }
        self.socket.send(self.sessions.outbox());
        for packet in self.backlog.by_ref().take(TURN) {
            self.tun.write(&packet);
        }
        Ok(())
    }

    fn encrypt_from(&mut self, queue: usize, most: usize) -> io::Result<()> {
        for _ in 0..most {
            match self.tun.read(queue, &mut self.buffer)? {
                Some(packet) => self.sessions.encrypt(packet),
                None => break,
            }
        }
        Ok(())
    }

    fn decrypt_from_socket(&mut self) {
        let mut count = 0;
        while count < SOCKET_TURN
            && let Some((datagrams, source)) = self.socket.receive(&mut self.buffer)
        {
            // An empty datagram counts too.
            count += datagrams.len().max(1);
            for datagram in datagrams {
                if let Some(packet) = self.sessions.decrypt(datagram, source) {
                    self.backlog.push(queue_of(&packet), packet);
                }
            }
        }
    }
}
