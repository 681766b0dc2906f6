//! An outbox in virtual time.

use super::*;
use crate::monitoring::problems::Kind;
use crate::objects::Meta;
use crate::objects::receiver::SecretUrl;

struct Leader {
    receiver: Receiver,
    outbox: Outbox,
    now: Timestamp,
    /// While set, requests fail, and ask for this pause.
    refusal: Option<Duration>,
    writes: usize,
    kind: Kind,
    occurred_at: Option<Timestamp>,
}

fn found(problems: Vec<Problem>) -> Findings {
    Findings {
        problems,
        ..Findings::default()
    }
}

impl Leader {
    fn new(format: Format) -> Self {
        let receiver = Receiver {
            name: "ops".to_owned(),
            meta: Meta::default(),
            url: SecretUrl(String::new()),
            format,
            delivery: Delivery::default(),
        };
        let now = Timestamp::default();
        Self {
            outbox: Outbox::resume(&receiver, now),
            receiver,
            now,
            refusal: None,
            writes: 0,
            kind: Kind::ServiceDown,
            occurred_at: None,
        }
    }

    fn elect(&mut self) {
        self.outbox = Outbox::resume(&self.receiver, self.now);
    }

    /// The requests while these services are down: `+` has started, `=` goes on, `-` has ended.
    fn run(&mut self, seconds: u64, down: &[&str]) -> Vec<String> {
        let problems = Vec::from_iter(down.iter().map(|name| Problem {
            occurred_at: self.occurred_at,
            outage: self.kind.is_outage().then(|| (*name).to_owned()),
            ..Problem::new(self.kind, *name, "")
        }));
        let mut requests = Vec::new();
        for second in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            let mut problems = problems.clone();
            problems
                .iter_mut()
                .for_each(|problem| problem.detail = second.to_string());
            if let Some(message) = self.outbox.poll(&found(problems), self.now) {
                let lists = [
                    ("+", &message.started),
                    ("=", &message.ongoing),
                    ("-", &message.resolved),
                ];
                requests.push(String::from_iter(lists.into_iter().flat_map(
                    |(sign, list)| {
                        list.iter()
                            .flat_map(move |alert| [sign, alert.problem.key.object.as_str()])
                    },
                )));
                let error = second.to_string();
                match self.refusal {
                    Some(retry_after) => {
                        self.outbox.failed(Failure { error, retry_after }, self.now)
                    }
                    None => self.outbox.delivered(&message, self.now),
                }
            }
            self.writes += usize::from(self.receiver.delivery != self.outbox.delivery());
            self.receiver.delivery = self.outbox.delivery();
        }
        requests
    }
}

#[test]
fn short_problems_cause_no_message_and_no_write() {
    let mut leader = Leader::new(Format::Json);
    for _ in 0..10 {
        assert!(leader.run(50, &["a"]).is_empty() && leader.run(30, &[]).is_empty());
    }
    assert_eq!(leader.writes, 0);
}

#[test]
fn outage_is_told_once_through_restarts_and_changes_of_its_kind() {
    let (mut leader, mut requests) = (Leader::new(Format::Json), Vec::new());
    for kind in [Kind::ServiceDown, Kind::PortRefusing].repeat(5) {
        leader.kind = kind;
        requests.extend(leader.run(20, &["a"]));
        requests.extend(leader.run(10, &[]));
    }
    assert_eq!(requests.len(), 1);
    assert_eq!(leader.run(100, &[]), ["-a-a"]);
}

#[test]
fn new_outage_is_told_although_the_receiver_has_missed_the_end_of_the_last() {
    let mut leader = Leader::new(Format::Json);
    assert_eq!(leader.run(100, &["a"]), ["+a"]);
    leader.refusal = Some(Duration::from_mins(2));
    assert_eq!(leader.run(100, &[]), ["-a"]);
    leader.refusal = None;
    assert_eq!(leader.run(120, &["a"]), ["+a"]);
    leader.outbox.sent_at = vec![leader.now; RATE];
    assert_eq!(leader.run(80, &[]), ["-a"], "an end is beyond the rate too");
}

#[test]
fn problems_are_grouped_and_told_once_whoever_leads() {
    let mut leader = Leader::new(Format::Slack);
    leader.run(5, &["a"]);
    assert_eq!(leader.run(100, &["a", "b"]), ["+a+b"]);
    let writes = leader.writes;
    leader.elect();
    assert!(leader.run(30, &[]).is_empty() && leader.run(3600, &["a", "b"]).is_empty());
    assert_eq!(leader.writes, writes);
    leader.elect();
    assert_eq!(leader.run(3600, &["b"]), ["=b-a"]);
}

#[test]
fn rate_limit_survives_elections_and_loses_nothing() {
    let mut leader = Leader::new(Format::Json);
    leader.kind = Kind::TasksMissing;
    let names = ["a", "b", "c", "d", "e", "f", "g"];
    for count in 1..=names.len() {
        assert_eq!(
            leader.run(75, &names[..count]).len(),
            usize::from(count <= RATE)
        );
        leader.elect();
    }
    assert_eq!(leader.run(600, &names), ["+f+g=a=b=c=d=e"]);
}

#[test]
fn outage_beyond_the_rate_waits_only_a_minute_after_the_last_message() {
    let mut leader = Leader::new(Format::Json);
    leader.run(60, &["a"]);
    leader.outbox.sent_at = vec![leader.now; RATE];
    assert!(leader.run(59, &["a"]).is_empty());
    assert_eq!(leader.run(1, &["a"]), ["+a"]);
}

#[test]
fn receiver_that_was_away_learns_of_a_problem_that_has_ended_meanwhile() {
    let mut leader = Leader::new(Format::Ntfy);
    leader.refusal = Some(Duration::ZERO);
    assert_eq!(leader.run(3600, &["a"]).len(), 17);
    assert!(leader.receiver.delivery.error.is_some());
    assert_eq!(leader.writes, 2);
    leader.elect();
    leader.refusal = Some(Duration::from_mins(10));
    assert_eq!(leader.run(500, &[]).len(), 1);
    leader.refusal = None;
    assert_eq!(leader.run(600, &[]), ["-a"]);
    assert_eq!(leader.receiver.delivery.error, None);
}

#[test]
fn alerts_and_heartbeats_are_repeated_without_writes() {
    for (format, request) in [(Format::Alertmanager, "=a"), (Format::Heartbeat, "")] {
        let mut leader = Leader::new(format);
        leader.run(100, &["a"]);
        let writes = leader.writes;
        assert_eq!(leader.run(600, &["a"]), [request; 10]);
        assert_eq!(leader.writes, writes);
    }
}

#[test]
fn flood_of_warnings_is_bounded_and_leaves_room_for_an_outage() {
    let Leader {
        mut outbox, now, ..
    } = Leader::new(Format::Json);
    let warning = |number: usize| Problem::new(Kind::TasksMissing, number.to_string(), "");
    let mut problems = Vec::from_iter((0..2 * MAX_TRACKED).map(warning));
    problems.push(Problem::new(Kind::ServiceDown, "db", ""));
    let findings = found(problems);
    let message =
        (0..3).find_map(|minute| outbox.poll(&findings, now + Duration::from_mins(minute)));
    let started = message.unwrap().started;
    assert_eq!(started.len(), MAX_TRACKED / 2 + 1);
    assert_eq!(started[0].problem.key.object, "db");
}

#[test]
fn each_rollback_is_told_once_and_its_end_never() {
    let mut leader = Leader::new(Format::Json);
    leader.kind = Kind::RolledBack;
    for _ in 0..2 {
        leader.occurred_at = Some(leader.now);
        assert_eq!(leader.run(100, &["web"]), ["+web"]);
        leader.elect();
        assert!(leader.run(100, &["web"]).is_empty());
    }
    assert!(leader.run(100, &[]).is_empty());
    assert!(leader.receiver.delivery.incidents.is_empty());
}

#[test]
fn receiver_that_was_away_still_learns_of_a_rollback() {
    let mut leader = Leader::new(Format::Json);
    (leader.kind, leader.refusal) = (Kind::RolledBack, Some(Duration::ZERO));
    leader.run(100, &["web"]);
    leader.run(100, &[]);
    leader.refusal = None;
    assert_eq!(leader.run(600, &[]), ["+web"]);
}
