//! The reasons for dropping packets.
//!
//! The doc comment of each reason is also the text that users see, see [`DropReason::meaning`].

macro_rules! drop_reasons {
    ($($(#[doc = $doc:literal])* $variant:ident = $name:literal,)*) => {
        /// Index into `DROPS`. New reasons go to the end.
        #[repr(u32)]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum DropReason {
            $($(#[doc = $doc])* $variant,)*
        }

        impl DropReason {
            /// All reasons, by index.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];
            /// Number of reasons, which is the size of `DROPS`.
            pub const COUNT: u32 = Self::ALL.len() as u32;

            /// The name that users see.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The explanation that users see.
            pub const fn meaning(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!($($doc),*).trim_ascii(),)*
                }
            }
        }
    };
}

drop_reasons! {
    /// Too short for the headers it announces, or with lengths that contradict each other.
    Malformed = "malformed",
    /// The loader has not filled `CONFIG` yet.
    NotConfigured = "not-configured",
    /// A veth that `ATTACHMENTS` does not know.
    UnknownInterface = "unknown-interface",
    /// A task sent it from an address that is not its own.
    SpoofedSource = "spoofed-source",
    /// Neither ARP nor IP.
    UnsupportedEtherType = "unsupported-ethertype",
    /// Neither TCP, UDP, SCTP nor ICMP, towards something that needs translation.
    UnsupportedProtocol = "unsupported-protocol",
    /// Multicast or broadcast, which overlay networks do not carry.
    Multicast = "multicast",
    /// A later fragment whose first one was not seen, towards something that needs translation.
    Fragment = "fragment",
    /// A tunnel packet from a machine that is not a cluster node.
    UnknownPeer = "unknown-peer",
    /// A network that this host does not know.
    UnknownNetwork = "unknown-network",
    /// A tunnel packet for an address that no task of this host has.
    UnknownEndpoint = "unknown-endpoint",
    /// For a task of this host whose interface is not attached yet, or not any more.
    EndpointNotAttached = "endpoint-not-attached",
    /// A service's backends changed during the choice, or a refused packet gets no answer.
    NoBackend = "no-backend",
    /// The connection table is full, or the sender is over its quota.
    FlowTableFull = "flow-table-full",
    /// All ports of the host that were tried belong to other connections.
    NoPortLeft = "no-port-left",
    /// An ICMP message about no known connection, towards something that needs translation.
    IcmpNotTranslated = "icmp-not-translated",
    /// To an outside address, from a task of an internal network.
    InternalNetwork = "internal-network",
    /// The host sent something into the host link that is neither for a published port nor a reply.
    HostUnexpected = "host-unexpected",
    /// The kernel refused to rewrite the packet.
    RewriteFailed = "rewrite-failed",
    /// An ARP message that gets no answer.
    ArpUnanswered = "arp-unanswered",
    /// No route leads to the destination.
    NoRoute = "no-route",
    /// A neighbour solicitation, or another message of the link, that gets no answer.
    NeighbourUnanswered = "neighbour-unanswered",
    /// Too big for the tunnel, or for the way to the outside. The sender gets an answer with the
    /// size that fits, if possible.
    TooBig = "too-big",
    /// The published port accepts no packets from this client.
    SourceDenied = "source-denied",
    /// The same client port came through more hosts at once than can be distinguished.
    IngressCollision = "ingress-collision",
    /// The host has no address of this family to send from.
    NoSourceAddress = "no-source-address",
    /// A fragment, or another packet that IPv4 and IPv6 do not have in common, between an IPv6
    /// client and a task without an IPv6 address.
    FamilyNotChanged = "family-not-changed",
    /// To or from the tunnel's port of a cluster host, but not from one tunnel to another.
    /// Containers and other machines may not use that port.
    NoTunnel = "no-tunnel",
    /// A tunnel packet that arrived on a device that does not lead to its source node.
    WrongDevice = "wrong-device",
    /// The sender has reached its limit of refusals for this time.
    TooManyRefusals = "too-many-refusals",
    /// A packet of an encrypted network for a host to which there is no encrypted tunnel: this
    /// host or the other one has no key yet, or cannot encrypt.
    NoKey = "no-key",
    /// A packet of an encrypted network that arrived in plain text.
    NotEncrypted = "not-encrypted",
    /// Network policy denies the connection, or a DNS query, which orchd's log names. The sender
    /// gets a refusal, if possible.
    Policy = "policy",
    /// To a published port, from a banned client.
    Banned = "banned",
    /// The client opens connections faster than the published port allows.
    RateLimited = "rate-limited",
    /// From a task with automatic recovery, whose node has not renewed its lease.
    LeaseExpired = "lease-expired",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_reasons_are_numbered_in_the_order_of_their_list() {
        for (index, reason) in DropReason::ALL.iter().enumerate() {
            assert_eq!(*reason as usize, index, "{}", reason.name());
        }
        assert_eq!(
            DropReason::NoRoute.meaning(),
            "No route leads to the destination."
        );
        assert_eq!(DropReason::COUNT as usize, DropReason::ALL.len());
    }
}
