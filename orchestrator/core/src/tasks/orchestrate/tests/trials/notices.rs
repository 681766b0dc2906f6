//! What a receiver is told, compared with what the clients of a service get.

use super::*;
use crate::monitoring::notify::{Alert, Outbox};
use crate::monitoring::problems::{Findings, ProblemKey, Severity};
use crate::objects::receiver::{Delivery, Format, SecretUrl};
use crate::objects::{Meta, Receiver};
use crate::usage::Reports;

/// The seconds after which a receiver knows of a total outage.
const REPORTED_WITHIN: u64 = 90;
/// What the limit on messages may add.
const RATE_PAUSE: u64 = 60;

struct Timeline {
    site: Site,
    receiver: Receiver,
    outbox: Outbox,
    /// The critical problems that the receiver believes in.
    open: Vec<ProblemKey>,
    /// For how many seconds no client has been served.
    outage: u64,
    /// The critical messages during that time.
    alarms: usize,
    messages: usize,
}

fn critical(alerts: &[Alert]) -> Vec<ProblemKey> {
    let keys = alerts.iter().map(|alert| alert.problem.key.clone());
    keys.filter(|key| key.kind.severity() == Severity::Critical)
        .collect()
}

impl Timeline {
    /// With a volume, so that a bad version replaces the good one.
    fn new(restart: RestartCondition) -> Self {
        let site = Site::new(with_volume(spec(1, restart), "data"));
        let receiver = Receiver {
            name: "ops".to_owned(),
            meta: Meta::default(),
            url: SecretUrl(String::new()),
            format: Format::Json,
            delivery: Delivery::default(),
        };
        Self {
            outbox: Outbox::resume(&receiver, site.bench.now),
            site,
            receiver,
            open: Vec::new(),
            outage: 0,
            alarms: 0,
            messages: 0,
        }
    }

    fn pass_second(&mut self) -> Result<(), TestCaseError> {
        self.site.run_for(1);
        self.outage += 1;
        if self.site.serving(GOOD) + self.site.serving("fixed") > 0 {
            (self.outage, self.alarms) = (0, 0);
        }
        // Without an old task to ask, such a version passes. Only the proxy's counters show its
        // errors then, and this world has no proxy.
        prop_assume!(self.site.serving("errors") == 0);
        let now = self.site.bench.now;
        let findings = Findings::of(&self.site.bench.state, &Reports::default(), now);
        if let Some(message) = self.outbox.poll(&findings, now) {
            self.outbox.delivered(&message, now);
            let (started, resolved) = (critical(&message.started), critical(&message.resolved));
            self.messages += 1;
            self.alarms += usize::from(!started.is_empty());
            self.open = [started, critical(&message.ongoing)].concat();
            let is_false = !resolved.is_empty() && self.open.is_empty() && self.outage > 60;
            prop_assert!(!is_false, "resolved after {} s: {message:?}", self.outage);
            prop_assert!(self.alarms <= 1, "a second alarm: {message:?}");
        }
        self.receiver.delivery = self.outbox.delivery();
        let limit = REPORTED_WITHIN + if self.messages < 5 { 0 } else { RATE_PAUSE };
        prop_assert!(
            self.outage <= limit || !self.open.is_empty(),
            "{findings:?}"
        );
        Ok(())
    }
}

#[derive(Debug, Clone)]
enum Turn {
    Site(Event),
    Elect,
}

fn turn() -> impl Strategy<Value = Turn> {
    let images = [&BAD[..], &["fixed"]].concat();
    prop_oneof![
        5 => prop::sample::select(images).prop_map(|image| Turn::Site(Event::Deploy(image))),
        1 => Just(Turn::Site(Event::Retry)),
        1 => Just(Turn::Site(Event::Reboot)),
        1 => Just(Turn::Elect),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn outage_sends_one_critical_message_and_is_resolved_only_when_it_has_ended(
        restart in prop::sample::select(vec![RestartCondition::None, RestartCondition::Any]),
        turns in prop::collection::vec((turn(), prop::sample::select(vec![3, 25, 130])), 1..6),
    ) {
        let mut timeline = Timeline::new(restart);
        for (turn, seconds) in turns {
            match turn {
                Turn::Site(event) => apply(&mut timeline.site, &event),
                // A new leader begins a running delay again.
                Turn::Elect if timeline.open.is_empty() && timeline.outage > 0 => {}
                Turn::Elect => {
                    timeline.outbox = Outbox::resume(&timeline.receiver, timeline.site.bench.now);
                }
            }
            (0..seconds).try_for_each(|_| timeline.pass_second())?;
        }
        timeline.site.deploy("fixed");
        (0..700).try_for_each(|_| timeline.pass_second())?;
        prop_assert_eq!((timeline.outage, timeline.open), (0, Vec::new()));
    }
}
