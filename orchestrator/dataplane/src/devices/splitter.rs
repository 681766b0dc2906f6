//! The splitter: a veth pair without offloads. The kernel splits merged packets that pass it, and
//! fills in their checksums. The programs send those packets of encrypted networks through it that
//! they cannot handle as a whole.

use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd as _;

use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVeth};

use super::{SPLITTER, Sysctl};
use crate::error::Error;
use crate::netlink::{Device, Netlink};

/// The largest MTU of a veth: packets are limited elsewhere.
const MTU: u32 = 65_535;
/// Link-layer addresses of the ends. udev would replace random ones.
const ADDRESSES: [[u8; 6]; 2] = [*b"\x02orch\x05", *b"\x02orch\x06"];
/// The command that switches checksums on or off (`include/uapi/linux/ethtool.h`).
const ETHTOOL_STXCSUM: u32 = 0x17;

/// Makes the pair, or restores its settings. Returns both ends.
pub(crate) async fn ensure(netlink: &Netlink) -> Result<[Device; 2], Error> {
    let [name, peer] = SPLITTER;
    if netlink.device(name).await?.is_none() {
        let other_end = LinkMessageBuilder::<LinkUnspec>::new()
            .name(peer.to_owned())
            .address(ADDRESSES[1].to_vec());
        let pair = LinkMessageBuilder::<LinkVeth>::new(name, "")
            .address(ADDRESSES[0].to_vec())
            .set_info_data(InfoData::Veth(InfoVeth::Peer(other_end.build())));
        netlink.add(name, pair.build()).await?;
    }
    Ok([prepare(netlink, name).await?, prepare(netlink, peer).await?])
}

async fn prepare(netlink: &Netlink, name: &'static str) -> Result<Device, Error> {
    let device = netlink.expect_device(name).await?;
    Sysctl::without_ipv6(name).set()?;
    let action = format!("switch off the offloads of device {name}");
    switch_off_checksums(name).map_err(Error::io(action))?;
    if device.mtu != MTU || !device.up {
        let settings = LinkUnspec::new_with_index(device.index).mtu(MTU).up();
        netlink.change(name, settings.build()).await?;
    }
    Ok(device)
}

/// A device that cannot fill in checksums gets no merged packets either (`harmonize_features` in
/// `net/core/dev.c`).
#[expect(unsafe_code, reason = "offloads are switched by an ioctl")]
fn switch_off_checksums(name: &str) -> io::Result<()> {
    // Any socket of the device's network namespace will do.
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // `struct ethtool_value`: the command and its argument.
    let mut value = [ETHTOOL_STXCSUM, 0];
    // SAFETY: integers and pointers, for which all zeros is a value.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_data = value.as_mut_ptr().cast();
    // SAFETY: the kernel reads `request` and `value`, which live until the call returns.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL, &raw mut request) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
