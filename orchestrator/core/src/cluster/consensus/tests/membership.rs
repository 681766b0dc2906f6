//! Tests of members that join and leave, and of reads.

use super::*;

/// A group of three members that joined one after the other.
fn grown() -> World {
    let mut world = World::new(&[1]);
    world.input(1, Input::Campaign);
    world.propose(1, 1, b"a");
    world.blank(2);
    world.blank(3);
    world.reshape(&[1, 2, 3]);
    world.propose(1, 2, b"b");
    world.ticks(1);
    world
}

#[test]
fn joining_members_get_a_snapshot_and_then_a_vote() {
    let world = grown();
    for id in [2, 3] {
        // Earlier entries are in the snapshot.
        assert_eq!(world.values(id), [b"b"]);
        assert_eq!(world.members[&id].group().voters, BTreeSet::from([1, 2, 3]));
    }
    assert_eq!(world.members[&1].group().active, BTreeSet::from([1, 2, 3]));
}

#[test]
fn joining_member_gets_no_vote_before_it_has_the_log() {
    let mut world = World::new(&[1]);
    world.input(1, Input::Campaign);
    let wanted = BTreeSet::from([1, 2]);
    // The new member has not started yet.
    for _ in 0..20 {
        let group = world.members[&1].group();
        if let Some(Step::Change(change)) = group.next(&wanted, 1) {
            assert_eq!(change, MembershipChange::AddLearner(2));
            world.input(1, Input::Change(change));
        }
        world.ticks(1);
        world.snapshot_where_wanted();
    }
    world.propose(1, 1, b"a");
    assert_eq!(world.values(1), [b"a"]);
    world.blank(2);
    world.reshape(&[1, 2]);
    assert_eq!(world.members[&2].group().voters, wanted);
}

#[test]
fn restarted_founder_cannot_lead_without_the_other_members() {
    let mut world = grown();
    let old = world.members.remove(&1).unwrap().leadership().term;
    world.ticks(60);
    let leader = world.leader();
    world.propose(leader, 3, b"c");
    let others: Vec<_> = [2, 3]
        .map(|id| (id, world.members.remove(&id).unwrap()))
        .into();
    // It comes back while the others cannot be reached.
    world.start(1);
    world.input(1, Input::Campaign);
    world.ticks(100);
    assert!(!world.members[&1].leadership().established);
    assert_eq!(
        world.members[&1].leadership().term,
        old,
        "nor does it force an election"
    );
    world.members.extend(others);
    world.ticks(60);
    assert!(world.values(1).contains(&b"c".as_slice()));
}

#[test]
fn leader_that_is_to_be_removed_first_hands_over_its_leadership() {
    let mut world = grown();
    world.reshape(&[2, 3]);
    let leader = world.leader();
    assert_ne!(leader, 1);
    world.propose(leader, 5, b"d");
    world.ticks(1);
    for id in [2, 3] {
        assert_eq!(world.values(id).last(), Some(&b"d".as_slice()));
    }
    assert_ne!(world.values(1).last(), Some(&b"d".as_slice()));
    world.reshape(&[leader]);
    world.propose(leader, 6, b"e");
    assert_eq!(world.values(leader).last(), Some(&b"e".as_slice()));
}

#[test]
fn read_waits_for_the_leader_and_for_a_majority() {
    let mut world = grown();
    let committed = world.applied[&1].last().unwrap().0;
    world.input(2, Input::Read { tag: 9 });
    assert_eq!(world.readable, [(9, committed)]);
    world.input(1, Input::Read { tag: 10 });
    assert_eq!(world.readable.last(), Some(&(10, committed)));
    // A leader that is cut off does not know at once that it leads no longer.
    for id in [2, 3] {
        world.members.remove(&id);
    }
    world.input(1, Input::Read { tag: 11 });
    assert!(world.members[&1].leadership().established);
    assert_eq!(world.readable.len(), 2);
    world.ticks(30);
    assert!(!world.members[&1].leadership().established);
}

#[test]
fn member_that_was_cut_off_returns_without_an_election() {
    let mut world = grown();
    let away = world.members.remove(&3).unwrap();
    let mut alone = World::new(&[]);
    alone.disks.insert(3, world.disks[&3].clone());
    alone.applied.insert(3, Vec::new());
    alone.members.insert(3, away);
    alone.ticks(200);
    let before = world.members[&1].leadership();
    world.members.insert(3, alone.members.remove(&3).unwrap());
    world.ticks(30);
    assert_eq!(world.members[&1].leadership(), before);
    assert_eq!(world.members[&3].leadership().leader, Some(1));
}

#[test]
fn commit_of_a_membership_change_is_written_to_disk() {
    let mut world = World::new(&[1]);
    world.input(1, Input::Campaign);
    world.input(1, Input::Change(MembershipChange::AddLearner(2)));
    assert!(world.members[&1].group().learners.contains(&2));
    let disk = world.disks[&1].0.borrow();
    let (index, last) = disk.entries.last_key_value().unwrap();
    assert_eq!(last.get_entry_type(), EntryType::EntryConfChange);
    assert_eq!(disk.hard_state.commit, *index);
}

#[test]
fn removed_leader_stops_leading_and_another_member_takes_over() {
    let mut world = World::new(&[1, 2, 3]);
    world.input(2, Input::Campaign);
    world.input(2, Input::Change(MembershipChange::Remove(2)));
    assert!(!world.members[&2].leadership().established);
    world.ticks(60);
    let leader = world.leader();
    assert_ne!(leader, 2);
    world.propose(leader, 1, b"a");
    assert_eq!(world.values(leader), [b"a"]);
    // A removed member does not start an election.
    world.ticks(60);
    assert_eq!(world.leader(), leader);
}

#[test]
fn healthy_member_stays_while_another_one_is_in_a_crash_loop() {
    let mut world = grown();
    let step = |world: &World| world.members[&1].group().next(&[1, 3].into(), 1);
    let removal = Some(Step::Change(MembershipChange::Remove(2)));
    for crashes in 1..=4 {
        world.members.remove(&3);
        world.input(1, Input::Ended(3));
        world.ticks(20);
        world.start(3);
        world.ticks(6);
        assert!(world.members[&1].group().active.contains(&3));
        assert_eq!(step(&world), None, "it has only just returned");
        world.ticks(60);
        assert_eq!(step(&world) == removal, crashes < 3);
        assert_eq!(world.members[&1].group().can_spare(2), crashes < 3);
        // No minute has three of these crashes.
        world.ticks(800);
    }
    world.ticks(1200);
    assert_eq!(step(&world), removal);
}

#[test]
fn new_leader_watches_the_others_before_it_removes_one() {
    let mut world = World::new(&[1, 2, 3]);
    let step = |world: &World| world.members[&1].group().next(&[1, 3].into(), 1);
    world.input(1, Input::Campaign);
    world.ticks(5);
    assert_eq!(step(&world), None);
    world.ticks(15);
    assert_eq!(
        step(&world),
        Some(Step::Change(MembershipChange::Remove(2)))
    );
}
