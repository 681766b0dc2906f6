//! Tests of who holds, fetches and removes artifacts.

use super::*;
use crate::base::ids::ServiceId;
use crate::cluster::dispatch::{Finding, assignment};
use crate::control::{self, Upload};
use crate::objects::artifact::{Blob, Platform};
use crate::testing::fixture::{Bench, service_spec};

fn id(number: u8) -> Digest {
    Digest([number; 32])
}

/// Pushes version `number` of `app` on the first node.
fn push(bench: &mut Bench, number: u8) {
    let host = bench
        .state
        .nodes()
        .next()
        .unwrap()
        .description
        .clone()
        .unwrap();
    let architecture =
        crate::tasks::schedule::canonical_architecture(&host.architecture).to_owned();
    let upload = Upload {
        node: bench.node(0),
        stack: None,
        blobs: [number, 99]
            .map(|byte| Blob {
                digest: id(byte),
                size: 1,
            })
            .into(),
        platform: Some(Platform {
            os: host.os,
            architecture,
        }),
        volumes: Vec::new(),
        name: Some("docker.io/library/app".to_owned()),
    };
    bench.write(|tx| control::put_artifact(tx, upload)).unwrap();
    bench.settle();
}

fn cluster() -> Bench {
    let mut bench = Bench::with_nodes(4);
    push(&mut bench, 1);
    bench
}

fn say(bench: &mut Bench, index: usize, inventory: &Inventory) -> BTreeSet<Digest> {
    let node = bench.node(index);
    bench.write(|tx| Ok(report(tx, &node, inventory))).unwrap()
}

fn copy(bench: &mut Bench, index: usize, state: CopyState) {
    say(
        bench,
        index,
        &Inventory {
            copies: [(id(1), state)].into(),
            ..Inventory::default()
        },
    );
}

/// The indices of the holders of version 1.
fn held_on(bench: &Bench) -> Vec<usize> {
    let holders = &bench.state.artifact(&id(1)).unwrap().holders;
    (0..4)
        .filter(|index| holders.contains_key(&bench.node(*index)))
        .collect()
}

fn deploy(bench: &mut Bench, number: u8) -> ServiceId {
    let mut spec = service_spec("web", 1);
    spec.task.container.image = format!("app@{}", id(number));
    bench.create(spec)
}

#[test]
fn lost_holder_is_replaced_but_not_in_a_short_outage() {
    let mut bench = cluster();
    copy(&mut bench, 1, CopyState::Stored);
    bench.find(1, Finding::HostGone);
    bench.run_for(5);
    assert_eq!(held_on(&bench), [0, 1]);
    bench.run_for(30);
    // The lost copy counts again if it returns before the new one is complete.
    assert_eq!(held_on(&bench), [0, 1, 2]);
    copy(&mut bench, 2, CopyState::Stored);
    assert_eq!(held_on(&bench), [0, 2]);
}

#[test]
fn drained_or_full_worker_is_relieved_and_keeps_its_copy_until_then() {
    let mut bench = cluster();
    copy(&mut bench, 1, CopyState::Failed("full".to_owned()));
    copy(&mut bench, 2, CopyState::Stored);
    assert_eq!(held_on(&bench), [0, 2]);
    bench.update_node(2, |spec| spec.availability = Availability::Drain);
    bench.settle();
    assert_eq!(held_on(&bench), [0, 1, 2]);
    copy(&mut bench, 1, CopyState::Stored);
    assert_eq!(held_on(&bench), [0, 1]);
}

#[test]
fn without_any_copy_a_node_that_has_loaded_the_image_becomes_a_holder() {
    let mut bench = cluster();
    say(
        &mut bench,
        3,
        &Inventory {
            loaded: [id(1)].into(),
            ..Inventory::default()
        },
    );
    assert_eq!(held_on(&bench), [0, 1]);
    copy(&mut bench, 0, CopyState::Pending);
    assert!(held_on(&bench).contains(&3));
}

#[test]
fn node_may_fetch_only_what_it_holds_or_its_tasks_need() {
    let mut bench = cluster();
    let mut spec = service_spec("web", 1);
    spec.task.container.image = "app".to_owned();
    spec.task.placement.constraints = vec!["node.hostname==n4".to_owned()].into();
    // A node that is not a holder cannot make itself one.
    copy(&mut bench, 2, CopyState::Stored);
    bench.create(spec);
    let granted = |bench: &Bench| {
        (0..4)
            .map(|index| {
                let node = bench.node(index);
                let is_told = assignment(&bench.state, &node)
                    .unwrap()
                    .artifacts
                    .contains_key(&id(1));
                assert_eq!(granting(&bench.state, &node, &id(99)).is_some(), is_told);
                is_told
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(granted(&bench), [true, true, false, true]);
    bench.settle();
    assert_eq!(granted(&bench), [true, true, false, false]);
}

#[test]
fn older_image_stays_while_a_spec_or_a_rollback_needs_it() {
    let mut bench = cluster();
    let service = deploy(&mut bench, 1);
    for number in [2, 3] {
        push(&mut bench, number);
        bench
            .update(&service, |spec| {
                spec.task.container.image = format!("app@{}", id(number))
            })
            .unwrap();
        bench.run_for(60);
    }
    push(&mut bench, 4);
    bench.run_for(7200);
    let low = Inventory {
        loaded: (1..=5).map(id).collect(),
        is_low_on_space: true,
        ..Inventory::default()
    };
    assert_eq!(say(&mut bench, 3, &low), [id(1), id(5)].into());
    bench.run_for(7200);
    assert!(
        say(
            &mut bench,
            3,
            &Inventory {
                is_low_on_space: false,
                ..low
            }
        )
        .is_empty()
    );
    assert_eq!(
        Vec::from_iter(bench.state.artifacts().map(|artifact| artifact.id)),
        [2, 3, 4].map(id)
    );
}

#[test]
fn copy_that_a_restored_record_lacks_is_kept_and_becomes_the_source() {
    let mut bench = cluster();
    copy(&mut bench, 1, CopyState::Stored);
    let (manager, last) = (bench.node(0), bench.node(3));
    let offer = Inventory {
        former: [id(1)].into(),
        offered: [id(1)].into(),
        ..Inventory::default()
    };
    let redundancy = |bench: &Bench| standing(&bench.state, &last, &offer).known[&id(1)];
    assert_eq!(redundancy(&bench), Redundancy::Enough);
    let address = (crate::testing::fixture::underlay(0), 2377).into();
    let restoring = |tx: &mut Tx<'_>| control::force_new_cluster(tx, &manager, 7, address);
    bench.write(restoring).unwrap();
    say(&mut bench, 3, &offer);
    assert_eq!(held_on(&bench), [0, 1]);
    assert_eq!(redundancy(&bench), Redundancy::TooFew);

    let restored = bench.state.clone();
    copy(&mut bench, 0, CopyState::Stored);
    copy(&mut bench, 1, CopyState::Stored);
    assert_eq!(redundancy(&bench), Redundancy::Enough);

    bench.state = restored;
    copy(&mut bench, 0, CopyState::Pending);
    copy(&mut bench, 1, CopyState::Pending);
    say(&mut bench, 3, &offer);
    assert!(
        bench
            .state
            .artifact(&id(1))
            .unwrap()
            .stored_on()
            .eq([&last])
    );
}
