//! A veth device that stands in for the VXLAN device, so that tests can read the frames which the
//! programs pass to it.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::process::Command;

use nix::net::if_::if_nametoindex;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, socket};

use super::World;

/// A packet socket that reads the frames which the programs pass to the tunnel's device.
pub struct Tunnel(OwnedFd);

impl World {
    /// Creates a veth device, and configures the programs to use it as their VXLAN device. Returns
    /// a socket that reads the frames which the programs pass to that device.
    pub fn plug_tunnel(&mut self) -> Tunnel {
        for words in [
            "link add orch-vx type veth peer name other",
            "link set orch-vx up",
        ] {
            let done = Command::new("ip").args(words.split(' ')).status();
            assert!(done.unwrap().success(), "ip {words}");
        }
        let index = if_nametoindex("orch-vx").unwrap();
        self.change_config(|config| config.vxlan_ifindex = index);
        let (kind, flags) = (SockType::Raw, SockFlag::SOCK_NONBLOCK);
        Tunnel(socket(AddressFamily::Packet, kind, flags, SockProtocol::EthAll).unwrap())
    }
}

impl Tunnel {
    /// The next frame that the device has received. Does not wait, and panics if there is none.
    pub fn receive(&self) -> Vec<u8> {
        let mut frame = vec![0; 4096];
        let len = recv(self.0.as_raw_fd(), &mut frame, MsgFlags::empty()).unwrap();
        frame.truncate(len);
        frame
    }
}
