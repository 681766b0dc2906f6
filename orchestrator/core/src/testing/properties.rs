//! Property tests of whole passes, with random events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;

use crate::base::ids::{NetworkId, ServiceId};
use crate::cluster::reconcile::{self, Reconciler};
use crate::networking::network::Family;
use crate::objects::Task;
use crate::store::{self, Change, Entropy, Object, State};
use crate::tasks::task_state::{Actor, TaskState, may_move};
use crate::testing::fixture::Bench;
use crate::testing::happenings::{bench, happen, happening, storage};

/// Checks that every move of a task within a pass is one that managers may make.
fn check_moves(before: &State, changes: &[Change]) {
    let mut states: BTreeMap<_, _> = before
        .tasks()
        .map(|t| (t.id.clone(), t.status.state))
        .collect();
    for change in changes {
        let Change::Put(Object::Task(task)) = change else {
            continue;
        };
        let to = task.status.state;
        if let Some(from) = states.insert(task.id.clone(), to) {
            let managers = [Actor::Allocator, Actor::Scheduler, Actor::Manager];
            let legal = from == to || managers.into_iter().any(|a| may_move(a, from, to));
            assert!(legal, "{from:?} -> {to:?}");
        } else {
            assert_eq!(to, TaskState::New);
        }
    }
}

/// Checks that an entry with only the last version of each object leads to the same state.
fn check_merged(before: &State, changes: &[Change]) {
    let after = |changes: Vec<Change>| {
        let mut state = before.clone();
        state.apply(before.version() + 1, changes).map(|()| state)
    };
    assert_eq!(after(store::merged(changes)), after(changes.to_vec()));
}

/// Checks that the index has the same content as one that is made from the objects.
fn check_index(state: &State) {
    let snapshot = store::encode_state(state).unwrap();
    assert_eq!(store::decode_state(&snapshot).as_ref(), Ok(state));
}

fn check_addresses(state: &State) {
    let mut taken = BTreeSet::new();
    for network in state.networks() {
        let gateways = network.subnets.iter().map(|subnet| subnet.gateway);
        taken.extend(gateways.map(|gateway| (network.id.clone(), gateway)));
    }
    let vips = state.services().flat_map(|s| &s.endpoint.vips);
    let vips = vips.map(|v| (v.network.clone(), v.address.addr()));
    let tasks = state
        .tasks()
        .filter(|t| t.holds_addresses())
        .flat_map(|t| &t.attachments);
    let tasks = tasks.flat_map(|a| a.addresses.iter().map(|ip| (a.network.clone(), ip.addr())));
    for address in vips.chain(tasks) {
        assert!(taken.insert(address.clone()), "{address:?} is given twice");
    }
}

/// Checks that every task has an address of each family in its networks.
fn check_families(state: &State) {
    let of = |network: &NetworkId| state.network(network).map(|n| n.families());
    for attachment in state
        .tasks()
        .filter(|t| t.service().is_some() && t.holds_addresses())
        .flat_map(|t| &t.attachments)
    {
        let addresses = attachment.addresses.iter();
        let families: Vec<_> = addresses.map(|ip| Family::of(ip.addr())).collect();
        let wanted = of(&attachment.network).into_iter().flatten();
        assert!(wanted.eq(families), "{attachment:?} lacks a family");
    }
}

fn check_slots(bench: &Bench) {
    let state = &bench.state;
    let (mut slots, start_first_node) = (BTreeSet::new(), bench.node(0));
    let leaves_later = |service: &ServiceId, slot| {
        let mut tasks = state.tasks().filter(|t| t.is_wanted());
        tasks.any(|t| {
            let here = t.service() == Some(service) && t.slot() == slot;
            here && t.node.as_ref() == Some(&start_first_node)
        })
    };
    for task in state.tasks().filter(|t| t.is_wanted() && !t.is_canary) {
        let Some(service) = task.service().and_then(|id| state.service(id)) else {
            continue;
        };
        let first = slots.insert((service.id.clone(), task.slot()));
        let takes_over = state
            .tasks_of(Some(&service.id))
            .any(|t| t.is_wanted() && t.slot() == task.slot() && t.takes_over);
        let start_first = service.spec.name.ends_with("true");
        // After a move that was given up, both tasks stay until one of them serves.
        let is_moved = service.balance.is_some() && {
            let in_slot = |t: &&Arc<Task>| t.is_wanted() && !t.is_canary && t.slot() == task.slot();
            state.tasks_of(Some(&service.id)).filter(in_slot).count() == 2
        };
        assert!(
            first
                || takes_over
                || start_first
                || is_moved
                || leaves_later(&service.id, task.slot()),
            "slot {:?} is wanted twice",
            task.slot()
        );
    }
}

/// Checks that a held update's spec runs in one task at most, and that no canary outlives its hold.
fn check_canaries(state: &State) {
    for service in state.services() {
        let wanted = || state.tasks_of(Some(&service.id)).filter(|t| t.is_wanted());
        assert!(wanted().filter(|task| task.is_canary).count() <= 1);
        for task in wanted() {
            let is_new = task.spec_version == service.spec_version;
            assert_eq!(task.is_canary, is_new && service.canary().is_some());
        }
    }
}

/// Runs the only further passes that are allowed: if a new task has got no address or no node, only
/// the next pass stops the old task of the slot to make room.
fn make_room(bench: &mut Bench) {
    let needs_room = |state: &State| {
        state.tasks().any(|new| {
            let mut others = state.tasks_of(new.service());
            new.status.state <= TaskState::Pending
                && others
                    .any(|old| old.slot() == new.slot() && old.is_wanted() && old.occupies_node())
        })
    };
    for _ in 0..bench.state.tasks().count() {
        if !needs_room(&bench.state) || bench.step().is_empty() {
            break;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn reconciliation_pass_is_valid_and_a_second_one_changes_nothing(
        happenings in prop::collection::vec(happening(), 1..60)
    ) {
        let mut bench = bench();
        for happening in &happenings {
            happen(&mut bench, happening);
            let before = bench.state.clone();
            let changes = bench.step();
            check_moves(&before, &changes);
            check_merged(&before, &changes);
            check_addresses(&bench.state);
            check_families(&bench.state);
            check_slots(&bench);
            check_canaries(&bench.state);
            check_index(&bench.state);
            make_room(&mut bench);
            let again = reconcile::step(&bench.state, bench.now, &mut bench.entropy);
            prop_assert_eq!(again.changes, vec![], "a second pass decides something");
            prop_assert!(again.wake_at.is_none_or(|at| at > bench.now));
        }
    }

    #[test]
    fn reconciliation_of_what_changed_decides_the_same_as_a_complete_pass(
        happenings in prop::collection::vec(happening(), 1..60)
    ) {
        let mut bench = bench();
        bench.step();
        let mut reconciler = Reconciler::default();
        for happening in &happenings {
            let settled = reconciler.step(&bench.state, bench.now, &mut bench.entropy);
            prop_assert_eq!(settled, vec![]);
            happen(&mut bench, happening);
            let mut entropy = bench.entropy.clone();
            let decided = reconciler.step(&bench.state, bench.now, &mut entropy);
            let before = bench.state.clone();
            bench.step();
            let mut partial = before;
            if !decided.is_empty() {
                partial.apply(partial.version() + 1, decided).unwrap();
            }
            prop_assert_eq!(&partial, &bench.state);
            make_room(&mut bench);
        }
    }

    /// [`Bench::step`] compares the passes.
    #[test]
    fn reconciliation_of_changed_volumes_and_floating_ips_decides_the_same_as_a_complete_pass(
        happenings in prop::collection::vec(storage::mixed(), 1..80)
    ) {
        let mut bench = storage::bench();
        for happening in &happenings {
            happen(&mut bench, happening);
            prop_assert!((0..50).any(|_| bench.step().is_empty()), "the passes never end");
        }
        check_index(&bench.state);
    }

    #[test]
    fn reconciliation_with_the_same_seed_makes_the_same_decisions(
        happenings in prop::collection::vec(happening(), 1..30),
        seed in any::<u64>(),
    ) {
        let run = || {
            let mut bench = bench();
            bench.entropy = Entropy::from_seed(seed);
            let mut decided = Vec::new();
            for happening in &happenings {
                happen(&mut bench, happening);
                decided.push(bench.step());
            }
            (decided, bench.state)
        };
        prop_assert_eq!(run(), run());
    }
}
