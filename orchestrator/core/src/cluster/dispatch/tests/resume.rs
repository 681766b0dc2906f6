//! Sessions that begin with what the node has.

use super::*;
use crate::objects::{Content, FileKind, FileSpec};
use crate::testing::fixture::{dual_stack_spec, on_network};
use crate::testing::happenings::storage;

/// Sends the first message of a new leader, and checks that it leads to the whole assignment.
fn elect(bench: &Bench, node: usize, mut session: Session) -> Session {
    let (node, mut publication) = (bench.node(node), Publication::default());
    publication.follow(&bench.state).unwrap();
    assert!(session.send_changes(&publication, &node));
    assert_eq!(session.knows, assignment(&bench.state, &node).unwrap());
    session
}

fn resume(bench: &Bench, node: usize) -> Session {
    Session::resume(assignment(&bench.state, &bench.node(node)).unwrap())
}

fn occurrences(session: &Session, text: &str) -> usize {
    let windows = session.received.windows(text.len());
    windows.filter(|window| *window == text.as_bytes()).count()
}

/// Twenty nodes with three dual-stack tasks each.
fn busy() -> Bench {
    let mut bench = Bench::with_nodes(20);
    let spec = dual_stack_spec("net", &["10.0.9.0/24", "fd00:9::/64"]);
    let network = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    for number in 0..20 {
        bench.create(on_network(
            service_spec(&format!("Web{number}"), 3),
            &network,
        ));
    }
    bench.settle();
    bench
}

/// Each case resumes dozens of sessions, so only `cargo xtask test search` asks for more.
fn cases() -> u32 {
    std::env::var("ORCH_HISTORIES").map_or(16, |number| number.parse().unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), ..ProptestConfig::default() })]

    /// Each history begins at the same backup, so versions and IDs repeat with other content.
    #[test]
    fn session_resumes_from_an_assignment_of_any_history(
        histories in prop::collection::vec(prop::collection::vec(storage::mixed(), 0..20), 2..4)
    ) {
        let mut known = Assignment::default();
        for history in &histories {
            let mut bench = storage::bench();
            for happening in history {
                happen(&mut bench, happening);
                bench.step();
                known = elect(&bench, 0, Session::resume(known)).knows;
            }
        }
    }
}

#[test]
fn same_version_with_other_content_is_replaced() {
    let [one, other] = ["one", "other"].map(|name| Bench::running(service_spec(name, 3)).0);
    assert_eq!(one.state.version(), other.state.version());
    elect(&other, 0, resume(&one, 0));
}

#[test]
fn election_sends_only_the_tasks_that_have_moved() {
    let mut bench = busy();
    let whole = elect(&bench, 1, Session::default()).received.len();
    let unchanged = elect(&bench, 1, resume(&bench, 1)).received.len();
    assert!(unchanged < whole / 100, "{unchanged} of {whole}");
    let (session, before) = (resume(&bench, 1), bench.state.clone());
    bench.find(0, Finding::HostGone);
    bench.run_for(60);
    let session = elect(&bench, 1, session);
    let sent = bench
        .state
        .tasks()
        .filter(|task| occurrences(&session, task.id.as_str()) > 0);
    assert_eq!(
        sent.filter(|task| before.task(&task.id).is_none()).count(),
        3
    );
    let moved = session.received.len();
    assert!(moved < whole / 5, "{moved} of {whole}");
}

#[test]
fn task_of_another_node_is_one_record_also_without_a_readable_summary() {
    let bench = busy();
    let task = bench.state.tasks_on(&bench.node(0)).next().unwrap().clone();
    let packed = elect(&bench, 1, Session::resume(Assignment::default()));
    assert_eq!(occurrences(&packed, task.id.as_str()), 1);
    for summary in [&b""[..], b"\xc1"] {
        let session = Session {
            sender: SessionSender::new(summary),
            ..resume(&bench, 0)
        };
        let whole = elect(&bench, 1, session);
        let counts = [task.id.as_str(), "packed", "obsolete"].map(|text| occurrences(&whole, text));
        assert_eq!(counts, [1, 1, 0]);
    }
}

#[test]
fn secret_is_sent_unless_the_node_has_its_content_and_is_dropped_if_not_assigned() {
    let mut bench = Bench::with_nodes(1);
    let spec = FileSpec {
        name: "password".to_owned(),
        labels: Default::default(),
        data: Content(b"swordfish".to_vec()),
        is_template: false,
    };
    bench
        .write(|tx| control::create_file(tx, FileKind::Secret, spec))
        .unwrap();
    let with_secret = Assignment {
        files: bench.state.files().cloned().collect(),
        ..Assignment::default()
    };
    let mut emptied = with_secret.clone();
    std::sync::Arc::make_mut(&mut emptied.files[0])
        .spec
        .data
        .0
        .clear();
    for (known, times_sent) in [(with_secret.clone(), 0), (emptied, 1)] {
        let mut session = Session::resume(known);
        let message = session
            .sender
            .next_message(with_secret.clone(), &Publication::default());
        let piece = message.unwrap().unwrap().pieces().next().unwrap();
        session.received.extend(&piece.data);
        assert_eq!(session.receiver.take(piece), Ok(Some(with_secret.clone())));
        assert_eq!(occurrences(&session, "swordfish"), times_sent);
    }
    elect(&bench, 0, Session::resume(with_secret));
}

#[test]
fn resumed_node_that_falls_behind_the_log_gets_everything_again() {
    let mut bench = busy();
    let (node, mut publication) = (bench.node(0), Publication::default());
    let mut session = resume(&bench, 0);
    publication.follow(&bench.state).unwrap();
    session.send_changes(&publication, &node);
    let mut network = bench.network("first", None);
    while publication.log.since(1).is_some() {
        bench
            .write(|tx| control::remove_network(tx, &network))
            .unwrap();
        network = bench.network("next", None);
        publication.follow(&bench.state).unwrap();
    }
    session.send_changes(&publication, &node);
    assert!(
        session
            .knows
            .same_content(&assignment(&bench.state, &node).unwrap())
    );
}
