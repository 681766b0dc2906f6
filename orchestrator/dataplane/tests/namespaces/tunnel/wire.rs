//! A device whose other end the test has, so that it sees packets as they are on the wire.
#![expect(
    unsafe_code,
    reason = "a tun device is set up by system calls of its own"
)]

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::lab::Namespace;
use crate::sockets::patience;

nix::ioctl_write_int!(set_device, b'T', 202);

/// The beginning of a device's packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// The IP header.
    Ip,
    /// A virtio header, by which the sender of a packet can leave its checksum to the kernel, and
    /// then the Ethernet header.
    VirtioAndEthernet,
}

/// The far end of a device.
pub struct Wire(File);

impl Wire {
    /// Makes the device `name` in `namespace`.
    pub fn plug(namespace: &Namespace, name: &str, header: Header) -> Self {
        let flags = match header {
            Header::Ip => libc::IFF_TUN | libc::IFF_NO_PI,
            Header::VirtioAndEthernet => libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR,
        };
        let file = namespace.run(|| {
            let file = OpenOptions::new()
                .read(true)
                .write(true)
                .open("/dev/net/tun")
                .unwrap();
            // `struct ifreq`: the name, and the flags behind it.
            let mut request = [0_u8; 40];
            request[..name.len()].copy_from_slice(name.as_bytes());
            request[16..18].copy_from_slice(&(flags as u16).to_ne_bytes());
            // SAFETY: the file is a tun device's, and the request has the size that the kernel
            // reads.
            unsafe { set_device(file.as_raw_fd(), request.as_ptr() as u64) }.unwrap();
            file
        });
        Self(file)
    }

    /// Lets the device receive a packet.
    pub fn send(&self, packet: &[u8]) {
        (&self.0).write_all(packet).unwrap();
    }

    /// The next packet that the device sends and `is_wanted` accepts.
    pub fn expect(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        self.receive(patience(), is_wanted)
            .expect("a packet in time")
    }

    fn receive(&self, time: Duration, is_wanted: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
        let deadline = Instant::now() + time;
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            let mut files = [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)];
            let left = PollTimeout::try_from(left).unwrap();
            if poll(&mut files, left).unwrap() == 0 {
                return None;
            }
            let mut packet = vec![0; 1 << 16];
            let len = (&self.0).read(&mut packet).unwrap();
            packet.truncate(len);
            if is_wanted(&packet) {
                return Some(packet);
            }
        }
        None
    }
}

/// Two threads that pass packets between two devices, each in one direction.
pub struct Cable {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Cable {
    /// Connects two devices without Ethernet headers, as a VPN does.
    pub fn between(ends: [(&Namespace, &str); 2]) -> Self {
        let ends = ends.map(|(namespace, name)| Arc::new(Wire::plug(namespace, name, Header::Ip)));
        let stop = Arc::new(AtomicBool::new(false));
        let carry = |from: usize, to: usize| {
            let (from, to) = (Arc::clone(&ends[from]), Arc::clone(&ends[to]));
            let stop = Arc::clone(&stop);
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    if let Some(packet) = from.receive(Duration::from_millis(20), |_| true) {
                        // Writing fails while the device is down. Its packets are lost then.
                        _ = (&to.0).write(&packet);
                    }
                }
            })
        };
        let threads = vec![carry(0, 1), carry(1, 0)];
        Self { stop, threads }
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic of the thread was reported already.
            thread.join().unwrap_or_default();
        }
    }
}
