//! Relays frames between two TAP devices, each after a fixed delay, and loses some at random.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::libc;

/// Frames in flight in each direction. Beyond that, the device queues them, and then drops them.
const QUEUE: usize = 16_384;

struct Frame {
    due: Instant,
    bytes: Vec<u8>,
}

/// Runs until a device fails.
pub fn relay(first: &str, second: &str, round_trip: Duration, loss_per_mille: u32) -> Result<()> {
    let (first, second) = (open(first)?, open(second)?);
    let (ended, end) = mpsc::channel();
    for (from, to) in [(first.try_clone()?, second.try_clone()?), (second, first)] {
        let (queue, frames) = mpsc::sync_channel(QUEUE);
        let (read, written) = (ended.clone(), ended.clone());
        thread::spawn(move || read.send(receive(from, &queue, round_trip / 2, loss_per_mille)));
        thread::spawn(move || written.send(deliver(to, frames)));
    }
    end.recv()?
}

fn receive(
    mut device: File,
    queue: &SyncSender<Frame>,
    delay: Duration,
    loss_per_mille: u32,
) -> Result<()> {
    let mut buffer = vec![0; 1 << 17];
    loop {
        let length = device.read(&mut buffer)?;
        if rand::random_ratio(loss_per_mille, 1000) {
            continue;
        }
        queue.send(Frame {
            due: Instant::now() + delay,
            bytes: buffer[..length].to_vec(),
        })?;
    }
}

fn deliver(mut device: File, frames: Receiver<Frame>) -> Result<()> {
    for frame in frames {
        thread::sleep(frame.due.saturating_duration_since(Instant::now()));
        device.write_all(&frame.bytes)?;
    }
    Ok(())
}

#[expect(unsafe_code, reason = "only an ioctl attaches to a TAP device")]
fn open(name: &str) -> Result<File> {
    ensure!(
        name.len() < libc::IFNAMSIZ,
        "{name} is too long for a device"
    );
    let device = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    let flags = u16::try_from(libc::IFF_TAP | libc::IFF_NO_PI)?;
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&flags.to_ne_bytes());
    // SAFETY: the request has the size of `struct ifreq`, and lives until the call returns.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) };
    Errno::result(result).with_context(|| format!("cannot attach to the TAP device {name}"))?;
    Ok(device)
}
