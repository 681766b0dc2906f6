//! What scenarios do to a cluster on purpose, and for which reasons packets may then be dropped.

use orch_ebpf_common::DropReason::{
    self, ArpUnanswered, HostUnexpected, IcmpNotTranslated, IngressCollision, NoBackend, NoKey,
    NoRoute, NoSourceAddress, NoTunnel, Policy, TooBig, TooManyRefusals, UnknownEndpoint,
    UnknownNetwork, UnknownPeer, WrongDevice,
};

/// Reasons for dropping packets to a task that is gone.
const TO_MISSING_TASKS: &[DropReason] = &[
    // The sender's node learns of it later than the task's node.
    UnknownEndpoint,
    // A node forgets a network and its subnet with its last task there.
    UnknownNetwork,
    ArpUnanswered,
    HostUnexpected,
    // Resets and ICMP errors get no refusal, and neither do quick retries.
    NoBackend,
    IcmpNotTranslated,
    TooManyRefusals,
];

/// Something that a scenario causes on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Clients send to tasks that have stopped, or do not run yet.
    MissingTasks,
    /// A firewall, a rate limit or another route disturbs the traffic between hosts.
    DisturbedUnderlay,
    /// A host is cut off with its tasks, and keeps its address.
    CutLink,
    /// A host reboots or is renumbered, or networkd removes its address because its link is cut.
    LostAddress,
    /// Nodes join, leave or are removed, or a backup of the cluster is restored.
    MembershipChange,
    /// Encrypted tunnels are set up while tasks send. This lowers their MTU.
    EncryptionChange,
    /// Connections enter through another node after a floating IP has moved.
    MovedFloatingIp,
    /// Network policy refuses connections, or ends them.
    PolicyDenials,
    /// Packets are dropped for this one reason.
    Drops(DropReason),
}

impl Fault {
    const NAMED: [Self; 7] = [
        Self::MissingTasks,
        Self::CutLink,
        Self::LostAddress,
        Self::MembershipChange,
        Self::EncryptionChange,
        Self::MovedFloatingIp,
        Self::PolicyDenials,
    ];

    /// Whether it can cause drops for this reason.
    pub fn explains(self, reason: DropReason) -> bool {
        let is_for_missing_task = TO_MISSING_TASKS.contains(&reason);
        let is_in = |reasons: &[DropReason]| reasons.contains(&reason);
        match self {
            Self::MissingTasks => is_for_missing_task,
            Self::DisturbedUnderlay => false,
            Self::CutLink => is_for_missing_task || reason == NoRoute,
            // Tunnel packets are accepted by their addresses, and by the route to their sender.
            Self::LostAddress => {
                is_for_missing_task
                    || is_in(&[NoRoute, NoSourceAddress, UnknownPeer, NoTunnel, WrongDevice])
            }
            Self::MembershipChange => is_for_missing_task || reason == UnknownPeer,
            // A packet can be decrypted before the maps have its sender.
            Self::EncryptionChange => is_for_missing_task || is_in(&[NoKey, TooBig, UnknownPeer]),
            Self::MovedFloatingIp => is_for_missing_task || reason == IngressCollision,
            Self::PolicyDenials => is_in(&[Policy, NoBackend, IcmpNotTranslated, TooManyRefusals]),
            Self::Drops(named) => reason == named,
        }
    }

    /// Whether connections between the hosts themselves may break.
    pub fn breaks_connections(self) -> bool {
        matches!(
            self,
            Self::DisturbedUnderlay | Self::CutLink | Self::LostAddress
        )
    }

    /// The faults that explain a reason, as a scenario would name them.
    pub fn suggestions(reason: DropReason) -> String {
        let mut names = vec![format!("`Fault::Drops(DropReason::{reason:?})`")];
        let faults = Self::NAMED.iter().filter(|fault| fault.explains(reason));
        names.extend(faults.map(|fault| format!("`Fault::{fault:?}`")));
        names.join(" or ")
    }
}
