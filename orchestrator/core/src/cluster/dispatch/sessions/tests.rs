//! Tests of heartbeats and of silent hosts.

use super::*;

const PATIENCE: Timeouts = Timeouts {
    heartbeat: Duration::from_secs(5),
    tick: Duration::from_millis(50),
    host_loss_delay: Duration::from_millis(2500),
};

fn node(n: u128) -> NodeId {
    NodeId::from_random(n)
}

fn at(millis: u64) -> Timestamp {
    Timestamp::default() + Duration::from_millis(millis)
}

fn new() -> Sessions {
    Sessions::new(PATIENCE, at(0))
}

/// Runs until nothing is expected any more, or `until`. Hosts that are asked during `silent` do
/// not answer. Returns the findings and their times, in milliseconds.
fn play(sessions: &mut Sessions, until: u64, silent: std::ops::Range<u64>) -> Vec<(u64, Finding)> {
    let mut findings = Vec::new();
    let mut questions: Vec<(u64, NodeId)> = Vec::new();
    let mut now = sessions.looked.since(at(0)).as_millis() as u64;
    while now < until && sessions.next_deadline().is_some() {
        let due = sessions.due(at(now));
        findings.extend(due.down.iter().map(|(_, finding)| (now, *finding)));
        questions.extend(due.ask.into_iter().map(|node| (now, node)));
        let patience = PATIENCE.answer().as_millis() as u64;
        questions.retain(|(asked, node)| {
            let answers = !silent.contains(asked);
            let over = answers || now >= asked + patience;
            if over {
                let found = sessions.asked(node, answers, at(now));
                findings.extend(found.map(|finding| (now, finding)));
            }
            !over
        });
        now += 1;
    }
    findings
}

#[test]
fn node_is_down_after_three_heartbeat_periods_without_a_heartbeat() {
    let mut sessions = new();
    sessions.opened(node(1), at(0));
    assert_eq!(play(&mut sessions, 5_000, 0..0), []);
    assert!(sessions.beat(&node(1), at(5_000)));
    assert_eq!(
        play(&mut sessions, 99_999, 0..0),
        [(20_000, Finding::MissedBeats)]
    );
    assert!(!sessions.beat(&node(1), at(21_000)));
}

#[test]
fn heartbeat_without_a_session_is_refused() {
    let mut sessions = new();
    assert!(!sessions.beat(&node(1), at(0)));
    sessions.opened(node(1), at(0));
    sessions.broken(&node(1), at(1));
    assert!(!sessions.beat(&node(1), at(2)));
    sessions.closed(&node(1));
    assert!(!sessions.beat(&node(1), at(3)));
    assert_eq!(sessions.next_deadline(), None);
}

#[test]
fn host_that_answers_no_ping_after_its_session_broke_is_unreachable_and_then_gone() {
    let mut sessions = new();
    sessions.opened(node(1), at(0));
    sessions.broken(&node(1), at(0));
    assert_eq!(
        play(&mut sessions, 99_999, 0..99_999),
        [(452, Finding::Unreachable), (2_952, Finding::HostGone)]
    );
}

#[test]
fn leader_that_loses_most_nodes_waits_as_long_as_swarm_even_after_one_has_returned() {
    let mut sessions = new();
    (1..=3).for_each(|n| sessions.opened(node(n), at(0)));
    (2..=3).for_each(|n| sessions.broken(&node(n), at(0)));
    assert_eq!(
        play(&mut sessions, 8_000, 0..99_999),
        [(452, Finding::Unreachable); 2]
    );
    (1..=2).for_each(|n| sessions.opened(node(n), at(8_000)));
    assert_eq!(
        play(&mut sessions, 22_000, 0..99_999),
        [(20_452, Finding::HostGone)]
    );
}

#[test]
fn node_whose_host_answers_is_down_only_when_heartbeats_are_missing() {
    let mut sessions = new();
    sessions.opened(node(1), at(0));
    sessions.broken(&node(1), at(0));
    assert_eq!(
        play(&mut sessions, 99_999, 0..0),
        [(15_000, Finding::MissedBeats)]
    );
}

#[test]
fn time_limits_begin_again_when_a_silent_host_answers() {
    let mut sessions = new();
    sessions.opened(node(1), at(0));
    sessions.broken(&node(1), at(0));
    let findings = play(&mut sessions, 2_900, 0..2_400);
    let reachable = findings[1].0;
    assert_eq!(findings[0], (452, Finding::Unreachable));
    assert_eq!(findings[1..], [(reachable, Finding::Reachable)]);
    assert!((2_400..2_600).contains(&reachable), "{reachable}");
    sessions.opened(node(1), at(2_900));
    assert_eq!(sessions.asked(&node(1), false, at(2_900)), None);
    assert_eq!(
        play(&mut sessions, 99_999, 0..99_999),
        [(17_900, Finding::MissedBeats)]
    );
}

#[test]
fn host_loss_delay_can_be_longer_than_the_time_for_heartbeats() {
    let mut sessions = new();
    sessions.set_patience(Timeouts {
        host_loss_delay: Duration::from_secs(60),
        ..PATIENCE
    });
    sessions.opened(node(1), at(0));
    sessions.broken(&node(1), at(0));
    let findings = play(&mut sessions, 70_000, 0..40_000);
    let again = findings[1].0;
    let late = [(452, Finding::Unreachable), (again, Finding::Reachable)];
    assert_eq!(findings[..2], late);
    assert_eq!(findings[2..], [(again + 15_000, Finding::MissedBeats)]);
}

#[test]
fn host_does_not_count_as_silent_while_the_result_of_a_ping_is_missing() {
    let mut sessions = new();
    sessions.opened(node(1), at(0));
    sessions.broken(&node(1), at(0));
    assert_eq!(sessions.due(at(0)).ask, [node(1)]);
    // The question is still on its way, and is not asked twice.
    for millis in (0..5_000).step_by(500) {
        assert_eq!(sessions.due(at(millis)), Due::default());
    }
    assert_eq!(sessions.asked(&node(1), true, at(5_000)), None);
}

#[test]
fn nodes_get_twice_the_time_for_heartbeats_after_a_change_of_the_leader() {
    let mut sessions = new();
    sessions.expect(node(1), at(0));
    assert_eq!(sessions.next_deadline(), Some(at(500)));
    assert_eq!(
        play(&mut sessions, 99_999, 0..0),
        [(30_000, Finding::MissedBeats)]
    );
}

#[test]
fn host_that_is_lost_together_with_the_leader_is_noticed() {
    let mut sessions = new();
    sessions.expect(node(1), at(0));
    assert_eq!(
        play(&mut sessions, 99_999, 0..99_999),
        [(952, Finding::Unreachable), (3_452, Finding::HostGone)]
    );
}

#[test]
fn nodes_are_not_down_after_the_managers_own_process_was_stopped_for_a_while() {
    let mut sessions = new();
    sessions.opened(node(1), at(0));
    sessions.opened(node(2), at(0));
    sessions.broken(&node(2), at(0));
    sessions.opened(node(3), at(0));
    assert_eq!(
        play(&mut sessions, 1_000, 0..1_000),
        [(452, Finding::Unreachable)]
    );
    let due = sessions.due(at(60_000));
    assert_eq!(due.down, []);
    assert_eq!(
        sessions.due(at(61_900)).down,
        [(node(2), Finding::HostGone)]
    );
    assert_eq!(sessions.due(at(63_000)).down, []);
    assert!(sessions.beat(&node(1), at(63_000)));
}
