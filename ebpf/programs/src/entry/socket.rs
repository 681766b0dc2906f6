//! Redirects the sockets of processes that address a published port of their own host, or Docker's
//! resolver. Otherwise, their packets would not reach the programs that handle packets.
//!
//! A packet to a local address never leaves the loopback device, and no program sees it there. So
//! the socket hooks change the address when a process connects a socket or sends a datagram. If the
//! process later asks for the socket's peer, the hooks show it the original address.
//!
//! On the host, this concerns published ports. Processes reach these at the mesh address instead:
//! [`Address::MESH`] or [`Address::MESH_V6`], a fixed address that the host routes into the data
//! plane. In containers, it concerns the address of Docker's resolver. The gateway of a cluster
//! network answers in its place.

use aya_ebpf::bindings::bpf_sock_addr;
use aya_ebpf::helpers::generated::{bpf_get_netns_cookie, bpf_get_socket_cookie};
use aya_ebpf::programs::SockAddrContext;
use orch_ebpf_common::headers::{TCP, UDP};
use orch_ebpf_common::{
    Address, Be16, Be32, Config, EndpointKey, FrontendKey, OriginalDestination, SocketKey, Vni, dns,
};

use crate::lb::frontend;
use crate::state::maps;

/// A system call of a process that gives an address to a socket, or asks for one, such as `connect`
/// or `getpeername`.
pub struct Socket(*mut bpf_sock_addr);

impl Socket {
    /// Wraps the context of the system call for which the kernel runs the program.
    #[inline(always)]
    pub fn new(ctx: &SockAddrContext) -> Self {
        Self(ctx.sock_addr)
    }

    /// Whether a process of this host connects a UDP socket to the tunnel's port of a cluster host,
    /// or sends a datagram to that port. The process has given an IPv4 address.
    #[inline(always)]
    pub fn asks_tunnel4(&self) -> bool {
        self.is_for_tunnel_port() && is_tunnel_of_host(self.address4())
    }

    /// Whether a process of this host connects a UDP socket to the tunnel's port of a cluster host,
    /// or sends a datagram to that port. The process has given an IPv6 address, which may be an
    /// IPv4 address in its mapped form.
    #[inline(always)]
    pub fn asks_tunnel6(&self) -> bool {
        self.is_for_tunnel_port() && is_tunnel_of_host(self.address6())
    }

    #[inline(always)]
    fn is_for_tunnel_port(&self) -> bool {
        let is_port = |config: &Config| self.port().get() == config.tunnel_port;
        maps::config().is_ok_and(is_port) && self.protocol() == UDP && self.is_of_this_host()
    }

    /// Changes the IPv4 destination that a process gives to a socket, if needed. If a process of
    /// the host addresses a published port of this host, the address becomes [`Address::MESH`], a
    /// fixed address that the host routes into the data plane. In a container on a cluster network,
    /// the address and port of Docker's resolver become the gateway of that network and
    /// [`dns::LED_PORT`].
    #[inline(always)]
    pub fn translate4(&self) {
        let address = self.address4();
        if let Some(gateway) = self.gateway_for(address) {
            self.set_address4(gateway);
            self.set_port(dns::LED_PORT);
            return;
        }
        if self.is_of_this_host() && self.is_published(&address) && is_local(address) {
            self.remember(address);
            self.set_address4(Address::MESH);
        }
    }

    /// Changes the destination that a process gives to an IPv6 socket, if needed. If a process of
    /// the host addresses a published port of this host, the address becomes [`Address::MESH_V6`],
    /// a fixed address that the host routes into the data plane. An IPv4 address in its mapped form
    /// becomes [`Address::MESH`] instead. In a container on a cluster network, the address and port
    /// of Docker's resolver become the gateway of that network and [`dns::LED_PORT`], the port for
    /// such redirected queries.
    #[inline(always)]
    pub fn translate6(&self) {
        let address = self.address6();
        if let Some(gateway) = self.gateway_for(address) {
            self.set_address6(gateway);
            self.set_port(dns::LED_PORT);
            return;
        }
        if self.is_of_this_host() && self.is_published(&address) && is_local(address) {
            self.remember(address);
            self.set_address6(Address::mesh(address.is_v4()));
        }
    }

    /// Hides from a process that its IPv4 socket was redirected: replaces the changed address by
    /// the one that the process gave to the socket.
    #[inline(always)]
    pub fn restore4(&self) {
        let address = self.address4();
        if self.is_led_to(address) {
            self.set_address4(Address::ENGINE_RESOLVER);
            self.set_port(dns::PORT);
        } else if let Some(original) = self.original(address) {
            self.set_address4(original);
        }
    }

    /// Hides from a process that its IPv6 socket was redirected: replaces the changed address by
    /// the one that the process gave to the socket.
    #[inline(always)]
    pub fn restore6(&self) {
        let address = self.address6();
        if self.is_led_to(address) {
            self.set_address6(Address::ENGINE_RESOLVER);
            self.set_port(dns::PORT);
        } else if let Some(original) = self.original(address) {
            self.set_address6(original);
        }
    }

    /// If a container on a cluster network sends a DNS query to Docker's resolver, by UDP or TCP:
    /// the gateway that answers instead. `None` otherwise. The daemon marks its own sockets with
    /// [`dns::RESOLVER_MARK`]. They are not redirected, because the daemon needs Docker's resolver
    /// itself.
    #[inline(always)]
    fn gateway_for(&self, address: Address) -> Option<Address> {
        let asks = address == Address::ENGINE_RESOLVER && self.port() == dns::PORT;
        if !asks || self.mark() == dns::RESOLVER_MARK {
            return None;
        }
        self.gateway()
    }

    /// Whether a socket with this peer address was redirected from Docker's resolver to the
    /// gateway. The port shows it, because nothing else uses the port `LED_PORT` of the gateway.
    #[inline(always)]
    fn is_led_to(&self, address: Address) -> bool {
        self.port() == dns::LED_PORT && self.gateway() == Some(address)
    }

    /// The gateway that answers the DNS queries of the container to which the socket belongs.
    /// `None` if the socket is not in a container on a cluster network.
    #[inline(always)]
    fn gateway(&self) -> Option<Address> {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        let cookie = unsafe { bpf_get_netns_cookie(self.0.cast()) };
        maps::resolver(&cookie).copied()
    }

    #[inline(always)]
    fn mark(&self) -> u32 {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends. Its field `sk` is
        // never null, because each of these system calls is made on a socket.
        unsafe { (*(*self.0).__bindgen_anon_1.sk).mark }
    }

    /// Whether a service publishes the port to which the process sends, on `address` or on all
    /// addresses. Still `false` in two cases, in which the socket must not be redirected:
    ///
    /// - The protocol is TCP, and the service has no backend.
    /// - With any protocol, the same port leads to another frontend, or to none, at
    ///   [`Address::MESH`] (in IPv6: `MESH_V6`), the fixed address to which sockets are redirected.
    #[inline(always)]
    fn is_published(&self, address: &Address) -> bool {
        let Ok(config) = maps::config() else {
            return false;
        };
        let (protocol, port, is_v4) = (self.protocol(), self.port(), address.is_v4());
        let (mut key, mut at_mesh) = (FrontendKey::default(), FrontendKey::default());
        let own = FrontendKey::HAS_OWN_PORTS;
        let Some(frontend) = frontend::at_address(&mut key, address, own, protocol, port) else {
            return false;
        };
        // If the service has no backend, a TCP connection is not redirected. It goes to another
        // program that listens on the host, or the kernel refuses it. A UDP socket is redirected
        // anyway, because the process may still use it when the service has backends again.
        (frontend.takes_clients() || protocol != TCP)
            // Sockets are redirected to one fixed address per IP family, the mesh address. One that
            // would reach the wrong service there keeps its destination.
            && frontend::at_mesh(config, &mut at_mesh, (address, is_v4), protocol, port).is_some()
            && key == at_mesh
    }

    /// Whether the socket is in the network namespace of this host. The socket hooks also see the
    /// sockets of containers. If several hosts are namespaces on the same kernel, the hooks of each
    /// host see the sockets of all of them.
    #[inline(always)]
    fn is_of_this_host(&self) -> bool {
        let Ok(config) = maps::config() else {
            return false;
        };
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        unsafe { bpf_get_netns_cookie(self.0.cast()) == config.netns_cookie }
    }

    #[inline(always)]
    fn key(&self) -> SocketKey {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        let cookie = unsafe { bpf_get_socket_cookie(self.0.cast()) };
        SocketKey {
            cookie,
            port: self.port(),
            reserved: [0; 6],
        }
    }

    #[inline(always)]
    fn remember(&self, address: Address) {
        maps::remember_destination(&self.key(), &OriginalDestination { address });
    }

    #[inline(always)]
    fn original(&self, address: Address) -> Option<Address> {
        let is_mesh = address == Address::MESH || address == Address::MESH_V6;
        if !is_mesh || !self.is_of_this_host() {
            return None;
        }
        maps::original_destination(&self.key()).map(|original| original.address)
    }

    #[inline(always)]
    fn protocol(&self) -> u8 {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        unsafe { (*self.0).protocol as u8 }
    }

    #[inline(always)]
    fn port(&self) -> Be16 {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends. The port lies in
        // the first two bytes of `user_port`, in network byte order.
        let port = unsafe { (*self.0).user_port };
        Be16::from_bytes((port as u16).to_ne_bytes())
    }

    #[inline(always)]
    fn set_port(&self, port: Be16) {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        unsafe { (*self.0).user_port = u32::from(u16::from_ne_bytes(port.bytes())) };
    }

    #[inline(always)]
    fn address4(&self) -> Address {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        Address::from_v4(Be32::from_raw(unsafe { (*self.0).user_ip4 }))
    }

    #[inline(always)]
    fn address6(&self) -> Address {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        let words = unsafe { (*self.0).user_ip6 };
        Address::from_words(words.map(Be32::from_raw))
    }

    #[inline(always)]
    fn set_address4(&self, address: Address) {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        unsafe { (*self.0).user_ip4 = address.v4().raw() };
    }

    #[inline(always)]
    fn set_address6(&self, address: Address) {
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        unsafe { (*self.0).user_ip6 = address.words().map(Be32::raw) };
    }
}

/// Whether an address is a local one of this host, or the one at which another host of the cluster
/// receives its tunnel packets.
#[inline(always)]
fn is_tunnel_of_host(address: Address) -> bool {
    maps::peer(&address).is_some() || is_local(address)
}

/// Whether packets to an address arrive on this host itself: it is one of the host's addresses, a
/// loopback address, `0.0.0.0` or `::`.
#[inline(always)]
fn is_local(address: Address) -> bool {
    frontend::is_loopback(&address)
        || address == Address::ANY_V4
        || address == Address::UNSPECIFIED
        || maps::local_address(&EndpointKey {
            vni: Vni::HOST,
            address,
        })
        .is_some()
}
