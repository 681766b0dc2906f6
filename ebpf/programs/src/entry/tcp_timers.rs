//! Shortens the timers of TCP connections between the containers of a cluster network. The reasons
//! for each value are in `docs/design/tcp-timers.md`.

use aya_ebpf::bindings::{
    BPF_F_NO_PREALLOC, BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB, BPF_SOCK_OPS_TCP_CONNECT_CB,
    BPF_SOCK_OPS_TIMEOUT_INIT, bpf_sock_ops,
};
use aya_ebpf::helpers::generated::{bpf_get_netns_cookie, bpf_getsockopt, bpf_setsockopt};
use aya_ebpf::macros::map;
use aya_ebpf::maps::HashMap;
use aya_ebpf::programs::SockOpsContext;
use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::retry::ticket;
use orch_ebpf_common::{
    Address, Be16, Be32, EndpointKey, Frontend, FrontendKey, SandboxAddressKey, Timers, Vni,
};

use crate::kernel::skb::AF_INET;
use crate::lb::retry;
use crate::policy::clients::is_node;
use crate::state::maps::{self, MANY, SOME};

#[map]
static SOCKET_NETWORKS: HashMap<SandboxAddressKey, Vni> = HashMap::pinned(SOME, BPF_F_NO_PREALLOC);
#[map]
static LINUX_TIMERS: HashMap<EndpointKey, u32> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);

maps::lookups! {
    /// The network of a container's address. The key has the cookie of its network namespace.
    socket_network(SOCKET_NETWORKS: SandboxAddressKey) -> Vni;
    /// Has a value if the task with this address keeps Linux's timers.
    linux_timers(LINUX_TIMERS: EndpointKey) -> u32;
}

/// The socket option `TCP_SYNCNT`, and its default (`TCP_SYN_RETRIES` in `include/net/tcp.h`).
const SYN_RETRIES: u32 = 7;
const LINUX_SYN_RETRIES: u32 = 6;
/// Socket options from `include/uapi/linux/bpf.h`.
const TCP_BPF_DELACK_MAX: u32 = 1003;
const TCP_BPF_RTO_MIN: u32 = 1004;
/// The default of both, in microseconds.
const LINUX_TIMER: u32 = 200_000;

/// Reads a field of the context, or one word of an array there.
macro_rules! read {
    ($socket:expr, $field:ident) => {
        read!($socket, $field[0])
    };
    ($socket:expr, $field:ident[$word:literal]) => {
        $socket.word::<{ core::mem::offset_of!(bpf_sock_ops, $field) + 4 * $word }>()
    };
}

struct Socket(*mut bpf_sock_ops);

/// Handles one event of a TCP socket. The reply stays as it is for other sockets, because other
/// programs may share the hook.
#[inline(always)]
pub fn handle(ctx: &SockOpsContext) -> Option<()> {
    let (socket, event) = (Socket(ctx.ops), ctx.op());
    let is_syn_timer = event == BPF_SOCK_OPS_TIMEOUT_INIT && read!(socket, is_fullsock) != 0;
    let connects = event == BPF_SOCK_OPS_TCP_CONNECT_CB;
    if !is_syn_timer && !connects && event != BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB {
        return None;
    }
    let timers = &maps::config().ok()?.timers;
    let (local, peer) = socket.addresses();
    if !is_syn_timer && !connects {
        return socket.accept(timers, local, peer);
    }
    let (slot, own) = (
        retry::connecting(read!(socket, local_port))?,
        ticket(&local, &peer),
    );
    if is_syn_timer {
        if slot.get() == own {
            ctx.set_reply(timers.syn_ticks.into());
        }
    } else if socket.connect(timers, local, peer).is_some() {
        slot.set(own);
    } else if slot.get() == own {
        // An earlier socket has left it.
        slot.set(0);
    }
    Some(())
}

impl Socket {
    /// In assembly, because the compiler would merge two reads into one at a computed address,
    /// which the verifier rejects.
    #[inline(always)]
    fn word<const OFFSET: usize>(&self) -> u32 {
        let word: u64;
        // SAFETY: `self.0` is the kernel's context, and the offset is that of one of its words.
        unsafe {
            core::arch::asm!(
                "{0} = *(u32 *)({1} + {2})",
                out(reg) word,
                in(reg) self.0,
                const OFFSET,
                options(nostack, readonly),
            );
        }
        word as u32
    }

    /// Sets the timers of a socket that connects. `Some` if its SYN gets the short timer too.
    #[inline(always)]
    fn connect(&self, timers: &Timers, local: Address, peer: Address) -> Option<()> {
        let vni = self.network(timers, local)?;
        let route = FrontendKey {
            port: Be16::new(u32::from_be(read!(self, remote_port)) as u16),
            protocol: TCP,
            ..FrontendKey::vip(vni, peer)
        };
        if !is_inside(vni, peer) && !maps::frontend(&route).is_some_and(has_short_timers) {
            return None;
        }
        self.shorten(TCP_BPF_DELACK_MAX, timers.delayed_ack_max);
        self.shorten(TCP_BPF_RTO_MIN, timers.rto_min);
        // Whoever has chosen the number of retries has chosen how long a connect may take.
        let is_short = timers.syn_ticks != 0
            && self.option(SYN_RETRIES) == Some(LINUX_SYN_RETRIES)
            && self.set_option(SYN_RETRIES, timers.syn_retries.into());
        is_short.then_some(())
    }

    /// Sets the timers of an accepted connection. A client with a node's address may be the HTTP
    /// proxy, which needs early acknowledgements, or a process of the host, which sends none.
    #[inline(always)]
    fn accept(&self, timers: &Timers, local: Address, peer: Address) -> Option<()> {
        let is_inside = is_inside(self.network(timers, local)?, peer);
        if is_inside || is_node(&peer) || maps::config().is_ok_and(|it| it.node.is(&peer)) {
            self.shorten(TCP_BPF_DELACK_MAX, timers.delayed_ack_max);
        }
        if is_inside {
            self.shorten(TCP_BPF_RTO_MIN, timers.rto_min);
        }
        Some(())
    }

    /// The network of the socket's own address, unless its container keeps Linux's timers.
    #[inline(always)]
    fn network(&self, timers: &Timers, address: Address) -> Option<Vni> {
        if timers.rto_min == 0 {
            return None;
        }
        // SAFETY: `self.0` is the kernel's context, valid until the program ends.
        let sandbox = unsafe { bpf_get_netns_cookie(self.0.cast()) };
        let vni = *socket_network(&SandboxAddressKey { sandbox, address })?;
        let keeps = linux_timers(&EndpointKey { vni, address }).is_some();
        (!keeps).then_some(vni)
    }

    /// The local address and the peer's.
    #[inline(always)]
    fn addresses(&self) -> (Address, Address) {
        if read!(self, family) == u32::from(AF_INET) {
            let address = |raw| Address::from_v4(Be32::from_raw(raw));
            return (
                address(read!(self, local_ip4)),
                address(read!(self, remote_ip4)),
            );
        }
        let address = |words: [u32; 4]| Address::from_words(words.map(Be32::from_raw));
        let local = [
            read!(self, local_ip6[0]),
            read!(self, local_ip6[1]),
            read!(self, local_ip6[2]),
            read!(self, local_ip6[3]),
        ];
        let peer = [
            read!(self, remote_ip6[0]),
            read!(self, remote_ip6[1]),
            read!(self, remote_ip6[2]),
            read!(self, remote_ip6[3]),
        ];
        (address(local), address(peer))
    }

    /// Sets a timer, unless the application has. Before Linux 6.15, a program cannot read these
    /// options, and an application cannot set them.
    #[inline(always)]
    fn shorten(&self, option: u32, milliseconds: u16) {
        if self.option(option).is_none_or(|now| now == LINUX_TIMER) {
            self.set_option(option, u32::from(milliseconds) * 1000);
        }
    }

    #[inline(always)]
    fn option(&self, option: u32) -> Option<u32> {
        let mut value = 0_u32;
        let (context, at) = (self.0.cast(), (&raw mut value).cast());
        // SAFETY: the context is the kernel's, and `at` points to 4 bytes.
        let result = unsafe { bpf_getsockopt(context, TCP.into(), option as i32, at, 4) };
        (result == 0).then_some(value)
    }

    #[inline(always)]
    fn set_option(&self, option: u32, mut value: u32) -> bool {
        let (context, at) = (self.0.cast(), (&raw mut value).cast());
        // SAFETY: the context is the kernel's, and `at` points to 4 bytes.
        unsafe { bpf_setsockopt(context, TCP.into(), option as i32, at, 4) == 0 }
    }
}

/// Whether an address belongs to a service or a container that has the short timers too.
#[inline(always)]
fn is_inside(vni: Vni, address: Address) -> bool {
    if let Some(frontend) = maps::frontend(&FrontendKey::vip(vni, address)) {
        return has_short_timers(frontend);
    }
    let key = EndpointKey { vni, address };
    maps::endpoint(&key).is_some() && linux_timers(&key).is_none()
}

#[inline(always)]
fn has_short_timers(frontend: &Frontend) -> bool {
    frontend.flags & Frontend::LINUX_TIMERS == 0
}
