//! A host changes its key while packets flow.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use orch_core::objects::encryption::Stage;
use orch_dataplane::wireguard::{Implementation, OwnKeys, PrivateKey};

use super::{Pair, answering, echo_secret, expect_answers};
use crate::capture::{Capture, SECRET};
use crate::cluster::PORT;
use crate::lab::{Host, Lab};
use crate::sockets::patience;

/// Gives a host the keys of its next stage.
fn advance(host: &Host, fresh: u8) -> OwnKeys {
    let mut keys = host.keys.lock().unwrap();
    *keys = keys.advanced(PrivateKey::new([fresh; 32]));
    let keys = *keys;
    let set =
        host.run(move |runtime, plane| runtime.block_on(plane.as_mut().unwrap().set_keys(keys)));
    set.map(|()| keys).unwrap()
}

/// Sends datagrams back and forth until `stop`, always several at once. Fails if one is lost.
fn exchange(client: &UdpSocket, server: &UdpSocket, stop: &AtomicBool) -> usize {
    const AT_ONCE: usize = 16;
    let (mut datagram, mut rounds) = ([0; 100], 0);
    while !stop.load(Ordering::Relaxed) {
        for (from, to) in [(client, server), (server, client)] {
            for _ in 0..AT_ONCE {
                from.send(SECRET.as_bytes()).unwrap();
            }
            for _ in 0..AT_ONCE {
                to.recv(&mut datagram).expect("no datagram is lost");
            }
        }
        rounds += 1;
    }
    rounds
}

/// Ends the exchange when it is dropped, also after a failed assertion.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn key_changes_without_a_lost_packet() {
    let lab = Lab::new(2);
    let mut pair = Pair::encrypted(&lab);
    let [client, server] =
        [(&pair.asker, &pair.task), (&pair.task, &pair.asker)].map(|(at, to)| {
            let socket = at
                .namespace
                .run(|| UdpSocket::bind((at.address, PORT)))
                .unwrap();
            socket.set_read_timeout(Some(patience())).unwrap();
            socket.connect((to.address, PORT)).map(|()| socket).unwrap()
        });
    let (capture, stop) = (Capture::start(&lab), AtomicBool::new(false));
    let (changing, before) = (pair.one, pair.one.keys.lock().unwrap().main);
    thread::scope(|scope| {
        let stopping = Stop(&stop);
        let exchanging = scope.spawn(|| exchange(&client, &server, &stop));
        for fresh in 100.. {
            let Some(stage) = advance(changing, fresh).stage else {
                break;
            };
            let [_, proof] = stage.questions();
            if matches!(stage, Stage::LeavingMain | Stage::LeavingDetour) {
                // The other host has not learned of this stage yet.
                assert_eq!(answering(changing, Some(proof)).len(), 0, "{stage:?}");
            }
            pair.cluster.keys().apply_on(pair.two);
            pair.cluster.apply_on(changing);
            expect_answers(changing, Some(proof), 1);
        }
        pair.cluster.keys().apply();
        drop(stopping);
        assert!(exchanging.join().unwrap() > 0);
    });
    assert_ne!(changing.keys.lock().unwrap().main, before);
    assert!(!changing.namespace.ip("-br link").contains("detour"));
    capture.expect_encrypted();
}

#[test]
fn detour_that_cannot_be_made_leaves_the_main_device_working() {
    let lab = Lab::new(2);
    let mut pair = Pair::encrypted(&lab);
    let stream = pair.connect();
    // orchd-wireguard does not start while a folder has the name of its socket.
    std::fs::create_dir(pair.one.run_dir.path().join("orch-wg-detour.sock")).unwrap();
    assert_eq!(advance(pair.one, 100).stage, Some(Stage::OfferingDetour));
    pair.cluster.keys().apply();
    let tunnel = pair
        .one
        .run(|_, plane| plane.as_ref().unwrap().encrypted_tunnel().clone());
    if tunnel.implementation == Some(Implementation::Process) {
        assert_eq!(tunnel.devices.len(), 1, "the detour was made");
    }
    assert_eq!(tunnel.fault, None);
    echo_secret(&stream);
    echo_secret(&pair.connect());
}
