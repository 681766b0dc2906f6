//! Tests of the order and the content of the writes that repair the maps.

use std::collections::BTreeSet;
use std::net::IpAddr;

use orch_ebpf_common::{Address, Be16, Endpoint, EndpointKey, Vni};

use super::*;

fn address(last: u8) -> Address {
    IpAddr::from([10, 0, 10, last]).into()
}

fn vip(last: u8) -> FrontendKey {
    FrontendKey::vip(Vni::new(4096), address(last))
}

fn set(lasts: &[u8]) -> BTreeSet<Backend> {
    let backend = |last: &u8| Backend {
        vni: Vni::new(4096),
        address: address(*last),
        port: Be16::ZERO,
        reserved: 0,
    };
    lasts.iter().map(backend).collect()
}

fn of(backends: BTreeSet<Backend>) -> Set {
    Set {
        backends,
        ..Set::default()
    }
}

fn wanted(version: u64, sets: &[(u8, &[u8])]) -> Wanted {
    let sets = sets
        .iter()
        .map(|(frontend, backends)| (vip(*frontend), of(set(backends))));
    Wanted {
        sets: sets.collect(),
        version,
        ..Wanted::default()
    }
}

fn apply(held: &mut Tables, wanted: &Wanted) -> Vec<Operation> {
    let operations = diff(held, wanted);
    operations
        .iter()
        .for_each(|operation| held.record(operation));
    operations
}

/// The backends to which the programs would send, by the maps alone.
fn served(tables: &Tables, frontend: FrontendKey) -> Option<BTreeSet<Backend>> {
    let Frontend {
        generation, count, ..
    } = *tables.frontends.get(&frontend)?;
    let slot = |slot| {
        tables.backends[&BackendKey {
            frontend,
            generation,
            slot,
        }]
    };
    Some((0..count).map(slot).collect())
}

#[test]
fn correct_map_entries_are_not_written_again() {
    let mut held = Tables::default();
    let wanted = wanted(5, &[(2, &[7, 8]), (3, &[])]);
    assert!(!apply(&mut held, &wanted).is_empty());
    assert_eq!(diff(&held, &wanted), []);
}

#[test]
fn backends_of_a_frontend_are_swapped_by_one_write() {
    let mut held = Tables::default();
    apply(&mut held, &wanted(5, &[(2, &[7, 8])]));
    let operations = diff(&held, &wanted(6, &[(2, &[8, 9, 10])]));

    for operation in operations {
        let before = served(&held, vip(2));
        held.record(&operation);
        let after = served(&held, vip(2)).unwrap();
        if before != Some(after.clone()) {
            assert!(matches!(operation, Operation::Frontend(_)), "{operation:?}");
        }
        assert!(after == set(&[7, 8]) || after == set(&[8, 9, 10]));
    }

    assert_eq!(served(&held, vip(2)), Some(set(&[8, 9, 10])));
    assert_eq!((held.backends.len(), held.members.len()), (3, 3));
}

#[test]
fn members_map_has_exactly_the_current_backends() {
    let mut held = Tables::default();
    apply(&mut held, &wanted(5, &[(2, &[7, 8])]));
    apply(&mut held, &wanted(6, &[(2, &[8])]));
    let generation = held.frontends[&vip(2)].generation;
    let current: BTreeSet<_> = held
        .members
        .iter()
        .filter(|(_, member)| **member >= generation)
        .map(|(key, _)| key.backend)
        .collect();
    assert_eq!(current, set(&[8]));
}

fn published(version: u64, backends: &[u8], options: Frontend) -> Wanted {
    let set = Set {
        backends: set(backends),
        frontend: Frontend {
            flags: options.flags | Frontend::MAGLEV,
            ..options
        },
        ..Set::default()
    };
    Wanted {
        sets: BTreeMap::from([(FrontendKey::published(true, 6, Be16::new(80)), set)]),
        version,
        ..Wanted::default()
    }
}

#[test]
fn maglev_table_is_replaced_with_each_generation_of_a_published_port() {
    let mut held = Tables::default();
    for (version, backends, tables) in [(5, &[7, 8][..], 1), (6, &[8], 1), (7, &[], 0)] {
        let wanted = published(version, backends, Frontend::default());
        let operations = diff(&held, &wanted);
        let at = |wanted: fn(&Operation) -> bool| operations.iter().position(wanted);
        let swap = at(|operation| matches!(operation, Operation::Frontend(_)));
        let table = |operation: &_| matches!(operation, Operation::Maglev(Change::Put(..)));
        assert!(at(table).is_none_or(|table| Some(table) < swap));
        operations
            .iter()
            .for_each(|operation| held.record(operation));
        assert_eq!(held.maglev.len(), tables);
        let current = held.frontends.values().next().unwrap().generation;
        assert!(held.maglev.keys().all(|key| key.generation == current));
        assert_eq!(diff(&held, &wanted), []);
    }
}

#[test]
fn frontend_options_change_without_new_backend_entries() {
    let mut held = Tables::default();
    apply(&mut held, &published(5, &[7], Frontend::default()));
    let options = Frontend {
        affinity: 60,
        ..Frontend::default()
    };
    let operations = apply(&mut held, &published(6, &[7], options));
    assert!(
        matches!(operations[..], [Operation::Frontend(_)]),
        "{operations:?}"
    );
}

#[test]
fn frontend_without_backends_stays_in_the_maps() {
    let mut held = Tables::default();
    apply(&mut held, &wanted(5, &[(2, &[7])]));
    apply(&mut held, &wanted(6, &[(2, &[])]));
    assert_eq!(served(&held, vip(2)), Some(BTreeSet::new()));
    assert!(held.backends.is_empty() && held.members.is_empty());
}

#[test]
fn frontend_is_removed_before_its_backends() {
    let mut held = Tables::default();
    apply(&mut held, &wanted(5, &[(2, &[7])]));
    let operations = apply(&mut held, &wanted(6, &[]));
    assert!(matches!(
        operations[0],
        Operation::Frontend(Change::Delete(_))
    ));
    assert_eq!(held, Tables::default());
}

#[test]
fn generation_number_of_a_frontend_is_never_reused() {
    let mut held = Tables::default();
    apply(&mut held, &wanted(5, &[(2, &[7])]));
    let first = held.frontends[&vip(2)].generation;
    apply(&mut held, &wanted(6, &[]));
    apply(&mut held, &wanted(7, &[(2, &[7])]));
    assert!(held.frontends[&vip(2)].generation > first);
    // Also when the same version is applied with another content.
    let second = held.frontends[&vip(2)].generation;
    apply(&mut held, &wanted(7, &[(2, &[9])]));
    assert!(held.frontends[&vip(2)].generation > second);
}

#[test]
fn interrupted_swap_of_backends_is_completed_by_the_next_diff() {
    let (before, after) = (
        wanted(5, &[(2, &[7, 8])]),
        wanted(6, &[(2, &[9]), (3, &[7])]),
    );
    let mut start = Tables::default();
    apply(&mut start, &before);
    let mut whole = start.clone();
    let operations = apply(&mut whole, &after);
    for cut in 0..operations.len() {
        let mut held = start.clone();
        operations[..cut]
            .iter()
            .for_each(|operation| held.record(operation));
        apply(&mut held, &after);
        for frontend in [2, 3] {
            assert_eq!(
                served(&held, vip(frontend)),
                served(&whole, vip(frontend)),
                "{cut}"
            );
        }
        assert_eq!((held.backends.len(), held.members.len()), (2, 2), "{cut}");
    }
}

#[test]
fn endpoints_are_added_before_and_removed_after_their_frontends() {
    let mut with = wanted(5, &[(2, &[7])]);
    let key = EndpointKey {
        vni: Vni::new(4096),
        address: address(7),
    };
    with.tables.endpoints.insert(key, Endpoint::default());
    let mut held = Tables::default();
    let up = apply(&mut held, &with);
    let down = apply(&mut held, &wanted(6, &[]));
    let at = |operations: &[Operation], endpoint: bool| {
        operations.iter().position(|operation| match endpoint {
            true => matches!(operation, Operation::Endpoint(_)),
            false => matches!(operation, Operation::Frontend(_)),
        })
    };
    assert!(at(&up, true) < at(&up, false));
    assert!(at(&down, true) > at(&down, false));
}
