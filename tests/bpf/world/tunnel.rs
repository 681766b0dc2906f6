//! A veth device that stands in for the VXLAN device, so that tests can read the frames which the
//! programs pass to it. Also a real VXLAN device, for frames that need a tunnel key.

use std::net::UdpSocket;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::process::Command;

use aya::programs::{SchedClassifier, TcAttachType};
use nix::net::if_::if_nametoindex;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, socket};

use super::{NODE, OTHER_NODE, World};

/// A packet socket that reads the frames which the programs pass to the tunnel's device.
pub struct Tunnel(OwnedFd);

impl World {
    /// Creates a veth device, and configures the programs to use it as their VXLAN device. Returns
    /// a socket that reads the frames which the programs pass to that device.
    pub fn plug_tunnel(&mut self) -> Tunnel {
        ip("link add orch-vx type veth peer name other");
        ip("link set orch-vx up");
        let index = if_nametoindex("orch-vx").unwrap();
        self.change_config(|config| config.vxlan_ifindex = index);
        let (kind, flags) = (SockType::Raw, SockFlag::SOCK_NONBLOCK);
        Tunnel(socket(AddressFamily::Packet, kind, flags, SockProtocol::EthAll).unwrap())
    }

    /// Creates a VXLAN device with `overlay_ingress` on it. Returns a socket that sends to this
    /// device from the other host's address. Both addresses are on the world's own loopback device.
    pub fn plug_vxlan_device(&mut self) -> UdpSocket {
        ip("link set lo up");
        ip(&format!("address add {NODE}/32 dev lo"));
        ip(&format!("address add {OTHER_NODE}/32 dev lo"));
        ip("link add orch-vx type vxlan external dstport 4789");
        ip("link set orch-vx up");
        self.ebpf.never_return();
        // Loads the program.
        self.program("overlay_ingress");
        let program = self.ebpf.program_mut("overlay_ingress").unwrap();
        let program: &mut SchedClassifier = program.try_into().unwrap();
        program.attach(c"orch-vx", TcAttachType::Ingress).unwrap();
        let socket = UdpSocket::bind((OTHER_NODE, 0)).unwrap();
        socket.connect((NODE, 4789)).unwrap();
        socket
    }
}

fn ip(words: &str) {
    let done = Command::new("ip").args(words.split(' ')).status();
    assert!(done.unwrap().success(), "ip {words}");
}

impl Tunnel {
    /// The next frame that the programs have passed to the tunnel's device. Does not wait, and
    /// panics if there is none.
    pub fn receive(&self) -> Vec<u8> {
        let mut frame = vec![0; 4096];
        let len = recv(self.0.as_raw_fd(), &mut frame, MsgFlags::empty()).unwrap();
        frame.truncate(len);
        frame
    }
}
