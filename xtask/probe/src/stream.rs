//! Sends datagrams at a steady rate and counts those without an answer.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::ask::{LIMIT, connected};

/// Pause between two requests of `probe hold` over UDP or ICMP echo. TCP has a longer pause.
pub const PAUSE: Duration = Duration::from_millis(1);
/// Time limit of one read, after which the receiver checks whether the conversation is over.
const GLANCE: Duration = Duration::from_millis(50);

/// Sends datagrams until `over` is set, and returns the number of answers. A missing answer is an
/// error.
pub fn keep(address: SocketAddr, over: &AtomicBool) -> Result<u64> {
    let socket = connected(address)?;
    socket.set_read_timeout(Some(GLANCE))?;
    let sent = AtomicU64::new(0);
    let all_sent = AtomicBool::new(false);
    let received = thread::scope(|scope| {
        let receiver = scope.spawn(|| receive(&socket, &sent, &all_sent));
        while !over.load(Ordering::Relaxed) {
            // Counted before it is sent, so that `received` never exceeds `sent`.
            sent.fetch_add(1, Ordering::Relaxed);
            // Ignores the error, which may be that of an earlier datagram. A datagram that is lost
            // gets no answer, and so fails the final count.
            socket.send(b"?\n").ok();
            thread::sleep(PAUSE);
        }
        all_sent.store(true, Ordering::Release);
        receiver.join().unwrap_or(Ok(0))
    })?;
    let sent = sent.into_inner();
    ensure!(received == sent, "{sent} datagrams got {received} answers");
    Ok(received)
}

/// Returns the number of answers received. Returns only after `all_sent` is set: when all datagrams
/// are answered, or when the last answer is older than `LIMIT`.
fn receive(socket: &UdpSocket, sent: &AtomicU64, all_sent: &AtomicBool) -> Result<u64> {
    let (mut received, mut last) = (0, Instant::now());
    loop {
        let is_over = all_sent.load(Ordering::Acquire);
        if is_over && (received >= sent.load(Ordering::Relaxed) || last.elapsed() > LIMIT) {
            return Ok(received);
        }
        match socket.recv(&mut [0; 256]) {
            Ok(_) => {
                received += 1;
                last = Instant::now();
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
            Err(error) => return Err(error).context("cannot receive"),
        }
    }
}
