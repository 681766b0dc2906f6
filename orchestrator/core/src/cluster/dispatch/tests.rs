//! Tests that nodes know the same by differences as by whole assignments.

mod resume;

use proptest::prelude::*;

use super::*;
use crate::base::difference::Differ;
use crate::base::ids::NodeId;
use crate::control;
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, service_spec};
use crate::testing::happenings::{bench, happen, happening};

/// One node, and both ends of its session.
#[derive(Default)]
struct Session {
    sender: SessionSender,
    receiver: SessionReceiver,
    knows: Assignment,
    /// Whether it did not get the last change that concerned it.
    behind: bool,
    /// The bytes that it was sent.
    received: Vec<u8>,
}

impl Session {
    fn resume(known: Assignment) -> Self {
        let baseline = Baseline::new(known);
        Self {
            sender: SessionSender::new(&baseline.summary()),
            receiver: SessionReceiver::new(baseline),
            ..Self::default()
        }
    }

    /// Sends the node what is new; returns `false` if nothing is.
    fn send_changes(&mut self, publication: &Publication, node: &NodeId) -> bool {
        let message = if self.sender.lacks_only_common(node, publication) {
            self.sender.next_common_message(publication)
        } else {
            let next = publication.assignment(node).unwrap();
            self.sender.next_message(next, publication)
        };
        let Some(message) = message.unwrap() else {
            return false;
        };
        for piece in message.pieces() {
            self.received.extend(&piece.data);
            if let Some(assignment) = self.receiver.take(piece).unwrap() {
                self.knows = assignment;
            }
        }
        true
    }
}

/// Every second node is of a release that sends no summary.
fn sessions(bench: &Bench) -> Vec<(NodeId, Session)> {
    let nodes = bench.state.nodes().enumerate();
    let sessions = nodes.map(|(index, node)| match index % 2 {
        0 => (node.id.clone(), Session::resume(Assignment::default())),
        _ => (node.id.clone(), Session::default()),
    });
    sessions.collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn assignment_difference_turns_one_assignment_into_the_next(
        happenings in prop::collection::vec(happening(), 1..40)
    ) {
        let mut bench = bench();
        let mut before = vec![Assignment::default(); sessions(&bench).len()];
        for happening in &happenings {
            happen(&mut bench, happening);
            bench.step();
            for ((node, _), before) in sessions(&bench).into_iter().zip(&mut before) {
                let next = assignment(&bench.state, &node).unwrap();
                let difference = before.difference(&next);
                prop_assert_eq!(difference.is_none(), before.same_content(&next));
                if let Some(difference) = difference {
                    before.apply(difference);
                }
                prop_assert!(before.same_content(&next));
                prop_assert_eq!(&before.tasks, &next.tasks);
                prop_assert_eq!(&before.network, &next.network);
                prop_assert_eq!(before.data_plane().frontends, next.data_plane().frontends);
            }
        }
    }

    /// Only affected nodes get messages, one of them is behind at times, and all know the same as
    /// if they got the whole assignment each time.
    #[test]
    fn assignment_changes_are_sent_only_to_the_nodes_that_they_affect(
        happenings in prop::collection::vec((happening(), 0..8_usize), 1..40)
    ) {
        let mut bench = bench();
        let mut publication = Publication::default();
        let mut sessions = sessions(&bench);
        for (happening, slow) in &happenings {
            happen(&mut bench, happening);
            for _ in 0..2 {
                let concerned = publication.follow(&bench.state).unwrap();
                for (index, (node, session)) in sessions.iter_mut().enumerate() {
                    if index == *slow {
                        session.behind |= concerned.includes(node);
                        continue;
                    }
                    let sent = session.send_changes(&publication, node);
                    let due = concerned.includes(node) || std::mem::take(&mut session.behind);
                    prop_assert!(due || !sent, "{node} gets a change that does not concern it");
                    let whole = assignment(&bench.state, node).unwrap();
                    prop_assert!(session.knows.same_content(&whole));
                }
                bench.step();
            }
        }
    }

    /// A busy leader publishes several changes together.
    #[test]
    fn publication_that_skips_states_leads_to_the_same_assignments(
        rounds in prop::collection::vec(prop::collection::vec(happening(), 1..12), 1..10)
    ) {
        let mut bench = bench();
        let mut publication = Publication::default();
        let mut sessions = sessions(&bench);
        for happenings in &rounds {
            for happening in happenings {
                happen(&mut bench, happening);
                bench.step();
            }
            publication.follow(&bench.state).unwrap();
            for (node, session) in &mut sessions {
                session.send_changes(&publication, node);
                let whole = assignment(&bench.state, node).unwrap();
                prop_assert!(session.knows.same_content(&whole));
            }
        }
    }
}

#[test]
fn network_that_gets_the_identifier_of_one_removed_just_before_is_published() {
    let mut bench = Bench::with_nodes(1);
    let mut publication = Publication::default();
    let mut network = bench.network("first", None);
    publication.follow(&bench.state).unwrap();
    // Ids are random, so both orders of the old and the new one occur.
    for round in 0..8 {
        let removed = bench.write(|tx| control::remove_network(tx, &network));
        removed.unwrap();
        network = bench.network(&format!("next{round}"), None);
        publication.follow(&bench.state).unwrap();
        let node = bench.node(0);
        let published = publication.assignment(&node).unwrap();
        assert_eq!(
            published.network,
            assignment(&bench.state, &node).unwrap().network
        );
    }
}

#[test]
fn node_without_tasks_of_a_changed_service_lacks_only_the_common_part() {
    let mut bench = Bench::with_nodes(2);
    let service = bench.create(service_spec("s", 1));
    bench.simulate_nodes();
    let mut publication = Publication::default();
    publication.follow(&bench.state).unwrap();
    let mut sessions = sessions(&bench);
    for (node, session) in &mut sessions {
        assert!(session.send_changes(&publication, node));
    }
    let host = bench.state.tasks().next().unwrap().node.clone().unwrap();
    bench.scale(&service, 0);
    publication.follow(&bench.state).unwrap();
    for (node, session) in &sessions {
        let is_other = *node != host;
        assert_eq!(
            session.sender.lacks_only_common(node, &publication),
            is_other
        );
    }
}

#[test]
fn change_is_in_force_once_all_nodes_have_applied_it() {
    let mut bench = Bench::with_nodes(2);
    let mut publication = Publication::default();
    let mut acknowledged = Acknowledged::new();
    let service = bench.create(service_spec("s", 1));
    bench.simulate_nodes();
    for replicas in [2, 3] {
        bench.scale(&service, replicas);
        bench.simulate_nodes();
        let version = bench.state.version();
        let is_in_force = |publication: &Publication, acknowledged: &Acknowledged| {
            publication.is_in_force(version, &InForce::among(&bench.state, acknowledged))
        };
        assert!(!is_in_force(&publication, &acknowledged));
        publication.follow(&bench.state).unwrap();
        for node in 0..2 {
            assert!(!is_in_force(&publication, &acknowledged));
            let said = Acknowledgement {
                version,
                live: None,
            };
            acknowledged.insert(bench.node(node), said);
        }
        assert!(is_in_force(&publication, &acknowledged));
    }
    // The change stays in force while the next one is on its way.
    let version = bench.state.version();
    bench.scale(&service, 4);
    bench.simulate_nodes();
    publication.follow(&bench.state).unwrap();
    let said = InForce::among(&bench.state, &acknowledged);
    assert!(publication.is_in_force(version, &said));
    assert!(!publication.is_in_force(bench.state.version(), &said));
}

#[test]
fn node_notices_that_it_has_missed_a_message() {
    let mut bench = bench();
    let mut publication = Publication::default();
    publication.follow(&bench.state).unwrap();
    let (node, mut session) = sessions(&bench).remove(0);
    assert!(session.send_changes(&publication, &node));
    assert!(!session.send_changes(&publication, &node), "nothing is new");
    let mut pieces = Vec::new();
    for name in ["a", "b"] {
        bench.network(name, None);
        publication.follow(&bench.state).unwrap();
        let next = publication.assignment(&node).unwrap();
        let message = session
            .sender
            .next_message(next, &publication)
            .unwrap()
            .unwrap();
        pieces.extend(message.pieces());
    }
    let gap = SessionError::Gap {
        number: 3,
        builds_on: 2,
        known: 1,
    };
    assert_eq!(session.receiver.take(pieces.remove(1)), Err(gap));
    // Its next session begins with the whole assignment.
    session = Session::default();
    assert!(session.send_changes(&publication, &node));
    assert_eq!(session.knows, assignment(&bench.state, &node).unwrap());
}

#[test]
fn task_that_a_node_cannot_read_is_reported_and_the_others_arrive() {
    let mut bench = Bench::with_nodes(1);
    let service = bench.create(service_spec("web", 2));
    let (node, mut session) = sessions(&bench).remove(0);
    let mut publication = Publication::default();
    let mut send_altered = |bench: &Bench, session: &mut Session, from: &[u8], to: &[u8]| {
        publication.follow(&bench.state).unwrap();
        let next = publication.assignment(&node).unwrap();
        let message = session
            .sender
            .next_message(next, &publication)
            .unwrap()
            .unwrap();
        let pieces = message.pieces().map(|piece| piece.data);
        let mut data = pieces.collect::<Vec<_>>().concat();
        let at = data.windows(from.len()).position(|part| part == from);
        data[at.unwrap()..][..to.len()].copy_from_slice(to);
        let whole = Piece { data, last: true };
        session.receiver.take(whole).unwrap().unwrap()
    };
    // The first task gets a state that this orchd does not know.
    let received = send_altered(&bench, &mut session, b"Assigned", b"Hovering");
    let unreadable: Vec<_> = received.unreadable.iter().collect();
    let [(id, reason)] = unreadable[..] else {
        panic!("{unreadable:?}")
    };
    assert!(reason.contains("Hovering"), "{reason}");
    let [task] = &received.tasks[..] else {
        panic!("{:?}", received.tasks)
    };
    assert_ne!(task.id, *id);
    let tasks = bench.tasks(&service);
    let first = tasks.iter().find(|task| task.id == *id).unwrap();
    bench.report(first, TaskState::Accepted);
    let received = send_altered(&bench, &mut session, b"Accepted", b"Accepted");
    assert_eq!((received.tasks.len(), received.unreadable.len()), (2, 0));
}

#[test]
fn host_with_a_full_disk_rejects_new_tasks_and_keeps_those_that_it_has() {
    let mut bench = Bench::with_nodes(1);
    let node = bench.node(0);
    bench.create(service_spec("old", 1));
    let before = assignment(&bench.state, &node).unwrap();
    bench.create(service_spec("new", 1));
    let mut next = assignment(&bench.state, &node).unwrap();
    next.reject_new_tasks(Some(&before), "the disk is full");
    assert_eq!(next.tasks, before.tasks);
    let reasons: Vec<_> = next.unreadable.into_values().collect();
    assert_eq!(reasons, ["the disk is full"]);
}
