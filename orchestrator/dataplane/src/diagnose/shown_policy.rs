//! Keys and values of the maps of policy and bans as text for users.

use std::net::IpAddr;

use orch_ebpf_common::Address;
use orch_ebpf_common::policy::{Ban, FROM, Id, Identity, OutsideKey, Range, RuleKey};

use super::shown::{Shown, protocol_name};
use crate::maps::tables::{OutsidePrefix, RulePrefix};

impl Shown for Id {
    fn shown(&self) -> String {
        match *self {
            Self::NONE => "none".to_owned(),
            Self::ANY => "any".to_owned(),
            Self::CONTAINERS => "containers".to_owned(),
            hash => format!("{:016x}", hash.get()),
        }
    }
}

impl Shown for Identity {
    fn shown(&self) -> String {
        format!(
            "service {} stack {}",
            self.service.shown(),
            self.stack.shown()
        )
    }
}

impl Shown for RulePrefix {
    fn shown(&self) -> String {
        let (bits, key) = *self;
        let direction = if key.direction == FROM { "from" } else { "to" };
        let rule = format!("{} {direction} {}", key.owner.shown(), key.peer.shown());
        let protocol = protocol_name(key.protocol);
        match bits {
            ..RuleKey::ANY_PORT => rule,
            RuleKey::ANY_PORT => format!("{rule} {protocol}"),
            _ => {
                let first = u32::from(key.port.get());
                let last = first + (1 << RuleKey::FULL.saturating_sub(bits)) - 1;
                format!("{rule} {first}-{last}/{protocol}")
            }
        }
    }
}

impl Shown for OutsidePrefix {
    fn shown(&self) -> String {
        let (
            bits,
            OutsideKey {
                owner,
                is_v4,
                address,
            },
        ) = *self;
        let prefix = bits.saturating_sub(OutsideKey::HEAD + Address::prefix_len(is_v4 != 0, 0));
        format!("{} to {}/{prefix}", owner.shown(), IpAddr::from(address))
    }
}

impl Shown for Range {
    fn shown(&self) -> String {
        self.id.shown()
    }
}

impl Shown for Ban {
    fn shown(&self) -> String {
        match self.until {
            u64::MAX => "permanent".to_owned(),
            until => format!("until Unix time {until}"),
        }
    }
}
