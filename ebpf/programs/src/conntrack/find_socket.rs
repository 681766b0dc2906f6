//! Looks for sockets of the host's processes and of tasks. The result shows which packets are for
//! the host's processes and not for tasks, and which source ports are taken.

use aya_ebpf::bindings::{
    __sk_buff, bpf_sock_tuple as SocketTuple, bpf_sock_tuple__bindgen_ty_1__bindgen_ty_1 as V4,
    bpf_sock_tuple__bindgen_ty_1__bindgen_ty_2 as V6,
};
use aya_ebpf::helpers::generated::{bpf_sk_lookup_udp, bpf_sk_release, bpf_skc_lookup_tcp};
use orch_ebpf_common::headers::{TCP, UDP};
use orch_ebpf_common::{Be32, FlowKey};

use crate::kernel::skb::Skb;
use crate::state::maps;

/// Argument of the kernel's socket look-up: search the network namespace of the device by which the
/// packet arrived.
const CURRENT_NAMESPACE: i32 = -1;
/// The state of a TCP socket that listens: `BPF_TCP_LISTEN` of `include/uapi/linux/bpf.h`.
const LISTENING: u32 = 10;

/// Whether a process of the host has a socket that receives packets with this key. The socket may
/// be connected, or listen on the port. Only TCP and UDP sockets are found. `tuple` is working
/// memory for the look-up.
#[inline(always)]
pub fn of_host(skb: Skb, key: &FlowKey, tuple: &mut SocketTuple) -> bool {
    has_socket(skb.as_raw(), key, tuple, true, CURRENT_NAMESPACE)
}

/// Whether a process of the host has a socket that receives packets with this key, and is not a
/// listening TCP socket. A listening socket has no part in the connections that it has not
/// accepted. A UDP socket counts even if it is not connected.
#[inline(always)]
pub fn connected_of_host(skb: Skb, key: &FlowKey, tuple: &mut SocketTuple) -> bool {
    has_socket(skb.as_raw(), key, tuple, false, CURRENT_NAMESPACE)
}

/// Whether the task that has sent `skb` has a connected socket that receives packets with this
/// key. `false` if no task has sent the packet, or if the daemon does not know the task's network
/// namespace yet.
#[inline(always)]
pub fn connected_of_sender(skb: Skb, key: &FlowKey, tuple: &mut SocketTuple) -> bool {
    maps::attachment(&skb.ifindex()).is_some_and(|task| {
        task.has_namespace != 0 && has_socket(skb.as_raw(), key, tuple, false, task.namespace)
    })
}

/// Whether a network namespace has a TCP or UDP socket that receives packets with `key`. A
/// listening TCP socket counts only if `may_listen` is set. Exported, so that the verifier checks
/// it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn has_socket(
    skb: *mut __sk_buff,
    key: *const FlowKey,
    tuple: *mut SocketTuple,
    may_listen: bool,
    namespace: i32,
) -> bool {
    // SAFETY: the callers make both pointers from references that outlive this call, and `tuple`
    // from a mutable one.
    let (Some(key), Some(tuple)) = (unsafe { (key.as_ref(), tuple.as_mut()) }) else {
        return false;
    };
    let (source, destination) = (&key.source, &key.destination);
    let size = if source.is_v4() {
        tuple.__bindgen_anon_1.ipv4 = V4 {
            saddr: source.v4().raw(),
            daddr: destination.v4().raw(),
            sport: key.source_port.raw(),
            dport: key.destination_port.raw(),
        };
        size_of::<V4>()
    } else {
        tuple.__bindgen_anon_1.ipv6 = V6 {
            saddr: source.words().map(Be32::raw),
            daddr: destination.words().map(Be32::raw),
            sport: key.source_port.raw(),
            dport: key.destination_port.raw(),
        };
        size_of::<V6>()
    };
    let (size, namespace) = (size as u32, i64::from(namespace).cast_unsigned());
    // SAFETY: `skb` is the pointer that the kernel gave to the program. The tuple is at least
    // `size` bytes long, and the kernel takes the family from that size. A socket is read only if
    // it is not null, and is released afterwards.
    unsafe {
        let (socket, listens) = match key.protocol {
            TCP => {
                let socket = bpf_skc_lookup_tcp(skb.cast(), tuple, size, namespace, 0);
                // The state is read only in this arm, for TCP. After the `match`, one instruction
                // would read two types of socket, which the verifier rejects.
                (socket, !socket.is_null() && (*socket).state == LISTENING)
            }
            UDP => {
                let socket = bpf_sk_lookup_udp(skb.cast(), tuple, size, namespace, 0);
                (socket, false)
            }
            _ => return false,
        };
        if socket.is_null() {
            return false;
        }
        bpf_sk_release(socket.cast());
        may_listen || !listens
    }
}
