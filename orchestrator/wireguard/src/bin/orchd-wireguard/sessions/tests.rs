//! Tests in which hosts pass their datagrams to each other by hand.

use std::net::SocketAddr;

use proptest::prelude::*;

use super::*;

fn key(host: u8) -> PrivateKey {
    PrivateKey::new([host << 3; 32])
}

fn endpoint(host: u8) -> Endpoint {
    SocketAddr::from(([192, 0, 2, host], 2377)).into()
}

fn peer(host: u8) -> Peer {
    Peer {
        key: key(host).public(),
        address: Some(Ipv4Addr::new(239, 0, 0, host)),
        endpoint: Some(endpoint(host).remote),
        is_greeted: false,
    }
}

fn give(sessions: &mut Sessions, peers: &[Peer]) {
    let peers = peers.iter().copied().collect();
    sessions.update(Update { mtu: 1440, peers });
}

fn host(number: u8, peers: &[Peer]) -> Sessions {
    let mut sessions = Sessions::new(key(number));
    give(&mut sessions, peers);
    sessions
}

/// An IPv4 packet of 21 bytes between the inner addresses of two hosts. It needs padding.
fn packet(from: u8, to: u8) -> Vec<u8> {
    let header = [0x45, 0, 0, 21, 0, 0, 0, 0, 64, 17, 0, 0];
    [&header[..], &[239, 0, 0, from], &[239, 0, 0, to], b"x"].concat()
}

/// Delivers the datagrams of one host to another, and returns the packets that come out.
fn pass(from: &mut Sessions, source: Endpoint, to: &mut Sessions) -> Vec<Vec<u8>> {
    let datagrams = from.outbox().drain(..);
    let packets = datagrams.filter_map(|(datagram, _)| to.decrypt(&datagram, source));
    packets.map(|packet| packet.to_vec()).collect()
}

/// Sends a packet from the first host to the second, with the handshake if it needs one.
fn send(one: &mut Sessions, two: &mut Sessions, packet: &[u8]) -> Vec<Vec<u8>> {
    one.encrypt(packet);
    let mut arrived = pass(one, endpoint(1), two);
    pass(two, endpoint(2), one);
    arrived.extend(pass(one, endpoint(1), two));
    arrived
}

/// The hosts 1 and 2 with a session. Both also know host 3.
fn connected() -> (Sessions, Sessions) {
    let (mut one, mut two) = (host(1, &[peer(2), peer(3)]), host(2, &[peer(1), peer(3)]));
    assert_eq!(send(&mut one, &mut two, &packet(1, 2)), [packet(1, 2)]);
    (one, two)
}

/// The address to which host 2 sends its packets for host 1.
fn way_back(two: &mut Sessions) -> Endpoint {
    two.encrypt(&packet(2, 1));
    two.outbox().pop().unwrap().1
}

#[test]
fn packet_with_the_address_of_another_peer_is_dropped() {
    let (mut one, mut two) = connected();
    for source in [2, 3, 4] {
        assert!(send(&mut one, &mut two, &packet(source, 2)).is_empty());
    }
}

#[test]
fn peer_without_an_address_gets_an_answer_and_delivers_no_packet() {
    let knocker = Peer {
        address: None,
        endpoint: None,
        ..peer(1)
    };
    let (mut one, mut two) = (host(1, &[peer(2)]), host(2, &[knocker]));
    one.encrypt(&packet(1, 2));
    pass(&mut one, endpoint(1), &mut two);
    assert_eq!(two.outbox().len(), 1);
    assert!(send(&mut one, &mut two, &packet(1, 2)).is_empty());
}

#[test]
fn unknown_key_gets_no_answer() {
    let (mut one, mut two) = (host(1, &[peer(2)]), host(2, &[peer(3)]));
    one.encrypt(&packet(1, 2));
    pass(&mut one, endpoint(1), &mut two);
    assert!(two.outbox().is_empty());
}

#[test]
fn removed_peer_loses_its_session_even_if_it_is_added_again() {
    let (mut one, mut two) = connected();
    for peers in [&[][..], &[peer(1)]] {
        give(&mut two, peers);
        assert!(send(&mut one, &mut two, &packet(1, 2)).is_empty());
    }
    two.check_timers();
    assert!(two.sent.by_index.is_empty());
}

#[test]
fn endpoint_follows_authentic_packets_and_not_replayed_or_changed_ones() {
    let (mut one, mut two) = connected();
    one.encrypt(&packet(1, 2));
    let datagram = one.outbox().pop().unwrap().0.to_vec();
    let mut changed = datagram.clone();
    changed[20] ^= 1;
    assert!(two.decrypt(&changed, endpoint(7)).is_none());
    assert_eq!(way_back(&mut two), endpoint(1));
    assert!(two.decrypt(&datagram, endpoint(8)).is_some());
    assert!(two.decrypt(&datagram, endpoint(9)).is_none());
    assert_eq!(way_back(&mut two), endpoint(8));
}

#[test]
fn update_keeps_the_session_and_changes_the_endpoint_only_of_a_changed_peer() {
    let (mut one, mut two) = connected();
    one.encrypt(&packet(1, 2));
    pass(&mut one, endpoint(8), &mut two);
    give(&mut two, &[peer(1), peer(4)]);
    assert_eq!(way_back(&mut two), endpoint(8));
    let moved = Peer {
        endpoint: Some(endpoint(9).remote),
        ..peer(1)
    };
    give(&mut two, &[moved]);
    assert_eq!(way_back(&mut two), endpoint(9));
    one.encrypt(&packet(1, 2));
    assert_eq!(pass(&mut one, endpoint(1), &mut two), [packet(1, 2)]);
}

#[test]
fn only_greeted_peers_get_a_handshake_without_a_packet() {
    let greeted = |host| Peer {
        is_greeted: true,
        ..peer(host)
    };
    let mut one = host(1, &[greeted(2), peer(3), peer(4)]);
    give(&mut one, &[greeted(2), greeted(3), peer(4)]);
    one.check_timers();
    let mut receivers = Vec::from_iter(one.outbox().iter().map(|(_, to)| *to));
    receivers.sort_by_key(|to| to.remote);
    assert_eq!(receivers, [endpoint(2), endpoint(3)]);
}

#[test]
fn packets_that_wait_for_a_handshake_leave_when_the_peer_has_made_one() {
    let (mut one, mut two) = (host(1, &[peer(2)]), host(2, &[peer(1)]));
    two.encrypt(&packet(2, 1));
    two.outbox().clear();
    one.encrypt(&packet(1, 2));
    let mut arrived = Vec::new();
    for _ in 0..2 {
        pass(&mut one, endpoint(1), &mut two);
        arrived.extend(pass(&mut two, endpoint(2), &mut one));
    }
    assert_eq!(arrived, [packet(2, 1)]);
}

#[test]
fn flood_of_handshakes_gets_cookies_and_other_addresses_get_none() {
    const COOKIE: u8 = 3;
    let (mut one, mut two) = (host(1, &[peer(2)]), host(2, &[]));
    one.encrypt(&packet(1, 2));
    let greeting = one.outbox().pop().unwrap().0;
    for _ in 0..=HANDSHAKES {
        two.decrypt(&greeting, endpoint(7));
    }
    two.decrypt(&greeting, endpoint(1));
    let answers = Vec::from_iter(two.outbox().iter().map(|(answer, to)| (answer[0], *to)));
    assert_eq!(answers, [(COOKIE, endpoint(7))]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn arbitrary_bytes_cause_no_packet_and_no_answer(
        rest in prop::collection::vec(any::<u8>(), 200),
    ) {
        let (mut one, mut two) = connected();
        for kind in 0..=5 {
            let bytes = [&[kind, 0, 0, 0][..], &rest].concat();
            for length in 0..=bytes.len() {
                one.encrypt(&bytes[..length]);
                prop_assert!(two.decrypt(&bytes[..length], endpoint(7)).is_none());
            }
        }
        prop_assert!(one.outbox().is_empty() && two.outbox().is_empty());
    }
}
