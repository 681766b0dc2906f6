//! Marks the layouts as plain data, which aya's user-space maps require.
#![expect(unsafe_code, reason = "aya marks plain data by an unsafe trait")]

use crate::{
    Address, Affinity, AffinityKey, Attachment, Backend, BackendKey, Be32, Config, EncryptedPath,
    Endpoint, EndpointKey, EntranceKey, Floating, Flow, FlowEvent, FlowKey, FragmentKey,
    FragmentPorts, Frontend, FrontendKey, InnerHost, Maglev, MaglevKey, MemberKey, NameAddresses,
    NameKey, Network, Opened, OriginalDestination, Sandbox, SandboxAddressKey, ServiceCounters,
    Sharing, SocketKey, SourceKey, Subnet, SubnetKey, Target, Uplink, Vni, WireName, policy,
};

macro_rules! plain_data {
    ($($layout:ty),* $(,)?) => {
        $(
            // SAFETY: `repr(C)` or transparent, and made of integers and arrays of them without
            // padding (the tests of their sizes check that). So every byte pattern is a value, and
            // every byte is initialised.
            unsafe impl aya::Pod for $layout {}
        )*
    };
}

plain_data!(
    Address,
    Affinity,
    AffinityKey,
    Attachment,
    Backend,
    BackendKey,
    Be32,
    Config,
    EncryptedPath,
    Endpoint,
    EndpointKey,
    EntranceKey,
    Floating,
    Flow,
    FlowEvent,
    FlowKey,
    FragmentKey,
    FragmentPorts,
    Frontend,
    FrontendKey,
    InnerHost,
    Maglev,
    MaglevKey,
    MemberKey,
    NameAddresses,
    NameKey,
    Network,
    Opened,
    OriginalDestination,
    Sandbox,
    SandboxAddressKey,
    ServiceCounters,
    Sharing,
    SocketKey,
    SourceKey,
    Subnet,
    SubnetKey,
    Target,
    Uplink,
    Vni,
    WireName,
    crate::hold::HeldPacket,
    policy::Ban,
    policy::Id,
    policy::Identity,
    policy::Learned,
    policy::Observed,
    policy::ObservedKey,
    policy::OutsideKey,
    policy::Range,
    policy::RuleKey,
);
