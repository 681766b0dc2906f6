//! Divides the connection table among its users, so that none of them can fill it.
//!
//! Each new conversation counts for the address that begins it. If it comes from outside the
//! cluster, it also counts for its service. Such an address or service is an *owner*. The last
//! eighth of the table is a reserve. There, an address may have as many conversations as there is
//! room left, and a service four times as many. So owners with few conversations always find room.
//!
//! The programs count new conversations, second by second, and take each proven one off the room.
//! The daemon counts the existing ones. When room gets short, it removes those that are over. While
//! no daemon runs, there are no shares.

use crate::address::Vni;
use crate::flow::{Flow, FlowKey, Origin};
use crate::service::mix;

/// Entries of `OPENED` and `HELD`. An owner's place in them is a hash, so two owners may share one.
pub const PLACES: u32 = 65_536;

/// The only entry of `SHARING`: the result of the daemon's last count. All zero until then.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sharing {
    /// The last second of `CLOCK_MONOTONIC` in which this entry is valid.
    pub until: u32,
    /// Number of conversations for which there is room. The programs lower it.
    pub free: u32,
    /// With no more room than this, an owner's existing conversations count against it.
    pub reserve: u32,
    /// A random number for the hash, so that no client can choose an address with the same place as
    /// another one's.
    pub seed: u32,
}

/// An entry of `OPENED`: the conversations that an owner began in one second.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Opened {
    /// The second of `CLOCK_MONOTONIC`.
    pub second: u32,
    /// Number of conversations.
    pub count: u32,
}

impl Sharing {
    /// A conversation of the current second counts this many times, because other owners may begin
    /// as many in the same second, before the daemon counts again.
    const WEIGHT_OF_OPENED: u32 = 4;
    /// A service may have this many times the conversations of a single client.
    const OF_SERVICE: u32 = 4;

    /// Whether a client may begin another conversation. `held` is the number of its conversations
    /// at the last count, `opened` the number of those that it began in this second.
    #[inline(always)]
    pub const fn has_room(&self, held: u32, opened: u32) -> bool {
        let held = if self.free > self.reserve { 0 } else { held };
        held.saturating_add(opened.saturating_mul(Self::WEIGHT_OF_OPENED)) < self.free
    }

    /// Whether a service may get another conversation. `held` is the number of its conversations at
    /// the last count, `opened` the number of those that began in this second.
    #[inline(always)]
    pub const fn has_room_for_service(&self, held: u32, opened: u32) -> bool {
        self.has_room(held / Self::OF_SERVICE, opened / Self::OF_SERVICE)
    }

    /// The index in `OPENED` and `HELD` of the address that begins a conversation with this key.
    /// For IPv6 clients outside the cluster, only the first half of the address counts, because one
    /// client may have all addresses with that half.
    #[inline(always)]
    pub fn place_of_client(&self, key: &FlowKey, origin: u8) -> u32 {
        let is_outside = key.vni == Vni::HOST || origin == Origin::Ingress as u8;
        let [first, second, third, fourth] = key.source.words().map(|word| word.raw() as u64);
        let host = if is_outside && !key.source.is_v4() {
            0
        } else {
            third << 32 | fourth
        };
        self.place(first << 32 | second, host, key.vni.get())
    }

    /// The index of a service in `OPENED` and `HELD`.
    #[inline(always)]
    pub fn place_of_service(&self, service: u32) -> u32 {
        self.place(0, 0, u32::MAX - service)
    }

    #[inline(always)]
    fn place(&self, first: u64, second: u64, third: u32) -> u32 {
        let seed = mix((self.seed as u64) << 32 | third as u64);
        mix(mix(seed ^ first) ^ second) as u32 % PLACES
    }
}

/// Whether a conversation also counts for its service. Those of tasks do not, so that no task can
/// use up the service's share.
#[inline(always)]
pub const fn counts_for_service(key: &FlowKey, flow: &Flow) -> bool {
    flow.service != 0 && flow.origin == Origin::Published as u8 && key.vni.get() == 0
}

/// One of the two ports that differ only in the bit of value 2. The choice depends on the client's
/// number. So a client can use only half of the ports, and if it takes all of them, about half of
/// those of another client are still free.
#[inline(always)]
pub const fn port_of_client(port: u16, client: u32) -> u16 {
    const BIT: u16 = 2;
    let pair = port & !BIT;
    let chosen = mix((client as u64) << 16 | pair as u64) as u16 & BIT;
    pair | chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Address;
    use crate::bytes::Be32;

    const SHARING: Sharing = Sharing {
        until: 0,
        free: 1000,
        reserve: 1000,
        seed: 7,
    };

    fn key(vni: u32, source: Address) -> FlowKey {
        FlowKey {
            vni: Vni::new(vni),
            source,
            ..FlowKey::default()
        }
    }

    #[test]
    fn client_may_hold_as_many_conversations_as_there_is_room_and_a_service_four_times_as_many() {
        assert!(SHARING.has_room(999, 0) && !SHARING.has_room(1000, 0));
        assert!(SHARING.has_room(0, 249) && !SHARING.has_room(0, 250));
        assert!(SHARING.has_room_for_service(3999, 0) && !SHARING.has_room_for_service(4000, 0));
        assert!(!SHARING.has_room(u32::MAX, u32::MAX));
        let ample = Sharing {
            reserve: 999,
            ..SHARING
        };
        assert!(ample.has_room(u32::MAX, 249) && !ample.has_room(0, 250));
    }

    #[test]
    fn conversation_counter_is_shared_by_at_most_six_in_a_sample_of_8192_clients_and_4096_services()
    {
        let v4 = |last| Address::from_v4(Be32::new(0x0a00_0000 + last));
        let mut seen = [0_u8; PLACES as usize];
        for last in 0..4096 {
            seen[SHARING.place_of_client(&key(4096, v4(last)), 0) as usize] += 1;
            seen[SHARING.place_of_client(&key(4097, v4(last)), 0) as usize] += 1;
            seen[SHARING.place_of_service(last) as usize] += 1;
        }
        assert!(*seen.iter().max().unwrap() <= 6);
    }

    #[test]
    fn outside_ipv6_clients_are_counted_by_64_bit_prefix_and_tasks_by_full_address() {
        let words = [0x2001_0db8, 1, 2, 3].map(Be32::new);
        let (one, other) = (
            Address::from_words(words),
            Address::from_words([words[0], words[1], words[3], words[2]]),
        );
        let place = |vni, address, origin| SHARING.place_of_client(&key(vni, address), origin);
        let ingress = Origin::Ingress as u8;
        assert_eq!(place(0, one, 2), place(0, other, 2));
        assert_eq!(place(4096, one, ingress), place(4096, other, ingress));
        assert_ne!(place(4096, one, 1), place(4096, other, 1));
    }

    #[test]
    fn client_can_get_half_of_the_translated_ports_and_shares_about_half_with_another_client() {
        let may_have = |client: u32, port: u16| port_of_client(port, client) == port;
        let all = || 1024..=u16::MAX;
        for client in [1, 2] {
            let ports = all().filter(|port| may_have(client, *port));
            assert_eq!(ports.count(), 32_256);
        }
        let both = all().filter(|port| may_have(1, *port) && may_have(2, *port));
        let both = both.count();
        assert!((15_000..17_300).contains(&both), "{both}");
        assert!(all().all(|port| port_of_client(port, 1) >= 1024));
    }
}
