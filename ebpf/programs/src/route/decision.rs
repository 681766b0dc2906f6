//! The decisions that the programs make about a packet. The file `settle.rs` carries them out.

use orch_ebpf_common::DropReason;

/// The result of handling a packet: a tc verdict or the number of a decision, or else the reason to
/// drop the packet.
pub type Outcome = Result<i32, DropReason>;

/// The tc verdict for a packet that the program leaves to others: the next tc program gets the
/// packet, or the host's network stack if there is none.
pub const PASS: i32 = aya_ebpf::bindings::TC_ACT_UNSPEC;

/// Defines the decisions: each as a number, and as a variant of [`Decision`].
macro_rules! decisions {
    ($($(#[$doc:meta])* $number:ident, $variant:ident = $value:literal;)*) => {
        $($(#[$doc])* pub const $number: i32 = $value;)*

        /// A decision about a packet. The code that carries out decisions matches on this type, so
        /// the compiler reports each decision that this code forgets. Flow events use another type
        /// with fewer distinctions, [`orch_ebpf_common::Decision`].
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub enum Decision {
            $($(#[$doc])* $variant,)*
        }

        impl Decision {
            /// The decision with the given number; `None` if the number is a tc verdict or a reason
            /// to drop the packet.
            #[inline(always)]
            pub const fn of(number: i32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

// Functions return these numbers in place of a tc verdict, until `settle` carries out the decision.
// The numbers are larger than every tc verdict and smaller than `DROPPED`.
decisions! {
    /// Rewrite and deliver the packet as the flow `scratch.forward` says.
    FORWARD, Forward = 0x80;
    /// Open a conversation first, see [`crate::conntrack::new_flow::open`], then deliver the
    /// packet.
    OPEN, Open = 0x81;
    /// Handle the packet as one to the published port `scratch.frontend`, see
    /// [`crate::lb::service::published`].
    PUBLISHED, Published = 0x82;
    /// Answer that nothing listens at the destination, in the form that the packet's protocol has
    /// for this, such as a TCP reset.
    REFUSED, Refused = 0x83;
    /// Answer the ping on behalf of the pinged address.
    ECHOED, Echoed = 0x84;
    /// Answer with ICMP "host unreachable": nothing answers at the address, or the sender must not
    /// reach it.
    HOST_UNREACHABLE, HostUnreachable = 0x85;
    /// Answer with ICMP "no route".
    NO_ROUTE, NoRoute = 0x86;
    /// Answer with ICMP "packet too big", which reports the size `room().mtu`.
    TOO_BIG, TooBig = 0x87;
    /// Cut the packet into fragments, see [`crate::route::cut`].
    CUT, Cut = 0x88;
    /// The packet has been turned into a response: send it back the way it came.
    SEND_BACK, SendBack = 0x89;
    /// Hand the packet to the daemon, see [`crate::lb::hold`].
    HOLD, Hold = 0x8a;
    /// Answer with ICMP "time exceeded", see [`crate::route::hop`].
    EXPIRED, Expired = 0x8b;
}

/// A result that is at least this number means that the packet is dropped: the result minus
/// `DROPPED` is the number of the [`DropReason`]. Functions that are not inlined, to save stack,
/// return an [`Outcome`] in this form, because it fits into one register.
pub const DROPPED: i32 = 0x100;

/// Converts an outcome to a single number, which fits into one register, see [`DROPPED`].
#[inline(always)]
pub fn verdict(outcome: Outcome) -> i32 {
    match outcome {
        Ok(verdict) => verdict,
        Err(reason) => DROPPED + reason as i32,
    }
}
