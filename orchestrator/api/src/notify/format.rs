//! A message as each kind of receiver expects it. Names and errors come from users, so they go into
//! no header, and are never markup.

use std::time::Duration;

use http::Request;
use http::header::CONTENT_TYPE;
use orch_api_types::orch;
use orch_api_types::text::short_list;
use orch_core::base::time::Timestamp;
use orch_core::monitoring::notify::{Alert, Message, by_cause};
use orch_core::monitoring::problems::{Kind, Severity};
use orch_core::objects::Receiver;
use orch_core::objects::receiver::Format;
use orch_core::store::State;
use serde_json::{Value, json};

use crate::convert::problem::render;
use crate::convert::scalar::rfc3339;

/// Discord refuses more than 2,000 characters, and ntfy makes a file of more than 4,096 bytes.
const MAX_TEXT_BYTES: usize = 1700;
/// Alertmanager resolves an alert that was not sent again for this long.
const ALERT_LIFETIME: Duration = Duration::from_mins(15);
const TEST_LIFETIME: Duration = Duration::from_mins(2);

/// The request, without its URL.
pub fn request(
    state: &State,
    receiver: &Receiver,
    message: &Message,
    now: Timestamp,
) -> http::Result<Request<String>> {
    let cluster = state
        .cluster()
        .map(|cluster| cluster.id.to_string())
        .unwrap_or_default();
    let title = title(&receiver.name, message);
    let body = match receiver.format {
        Format::Heartbeat => return Ok(Request::default()),
        Format::Ntfy => {
            let (priority, tag) = match message
                .started
                .first()
                .map(|alert| alert.problem.key.kind.severity())
            {
                Some(Severity::Critical) => ("high", "rotating_light"),
                Some(Severity::Warning) => ("default", "warning"),
                None => ("low", "white_check_mark"),
            };
            return Request::post("/")
                .header(CONTENT_TYPE, "text/plain; charset=utf-8")
                .header("x-title", title)
                .header("x-priority", priority)
                .header("x-tags", tag)
                .body(text(state, message, str::to_owned));
        }
        Format::Slack => {
            json!({ "text": format!("{title}\n```\n{}\n```", text(state, message, escape)) })
        }
        Format::Alertmanager => alerts(state, &cluster, message, now),
        Format::Json => {
            let list = |alerts: &[Alert]| {
                Vec::from_iter(alerts.iter().map(|alert| orch::Alert {
                    problem: render(state, &alert.problem),
                    since: rfc3339(alert.since),
                    last_seen: rfc3339(alert.seen_at),
                }))
            };
            json!(orch::Notification {
                cluster,
                receiver: receiver.name.clone(),
                title,
                started: list(&message.started),
                ongoing: list(&message.ongoing),
                resolved: list(&message.resolved),
            })
        }
    };
    Request::post("/")
        .header(CONTENT_TYPE, "application/json")
        .body(body.to_string())
}

/// `orchd (ops): 2 new problems, 1 resolved`.
fn title(receiver: &str, message: &Message) -> String {
    let started = by_cause(&message.started).len();
    let counts = [
        (
            started,
            if started == 1 {
                "new problem"
            } else {
                "new problems"
            },
        ),
        (by_cause(&message.resolved).len(), "resolved"),
        (by_cause(&message.ongoing).len(), "ongoing"),
    ];
    let counts = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, words)| format!("{count} {words}"));
    format!("orchd ({receiver}): {}", Vec::from_iter(counts).join(", "))
}

/// Text in a code block that cannot end the block, link or mention anybody.
fn escape(text: &str) -> String {
    let text = text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    text.replace('`', "'").replace('@', "@\u{200b}")
}

/// One cause in a message.
struct Entry {
    short: String,
    /// With the details, if it is new.
    long: Option<String>,
}

/// The worst of these problems has the first line, and the others follow in one more.
fn entry(state: &State, alerts: &[&Alert], label: Option<&str>) -> Entry {
    let first = render(state, &alerts[0].problem);
    let others = Vec::from_iter(
        alerts[1..]
            .iter()
            .map(|it| render(state, &it.problem).summary),
    );
    let also = match Vec::from_iter(others.iter().map(String::as_str))[..] {
        [] => String::new(),
        ref summaries => format!("\n  Also: {}", short_list(summaries)),
    };
    let severity = first.severity.to_uppercase();
    let long = format!(
        "{severity} {}{also}\n  See: {}",
        first.sentence(),
        first.command
    );
    Entry {
        short: format!("{} {}{also}", label.unwrap_or(&severity), first.summary),
        long: label.is_none().then_some(long),
    }
}

/// As many entries as fit, and then as many of their details as fit.
fn text(state: &State, message: &Message, escape: fn(&str) -> String) -> String {
    let mut entries = Vec::new();
    for (alerts, label) in [
        (&message.started, None),
        (&message.resolved, Some("RESOLVED")),
        (&message.ongoing, Some("ONGOING")),
    ] {
        entries.extend(by_cause(alerts).iter().map(|it| entry(state, it, label)));
    }
    let mut room = MAX_TEXT_BYTES;
    let mut takes = |bytes: usize| room.checked_sub(bytes).map(|rest| room = rest).is_some();
    let short = entries.iter().map(|entry| escape(&entry.short));
    let mut lines = Vec::from_iter(short.take_while(|line| takes(line.len() + 1)));
    for (line, entry) in lines.iter_mut().zip(&entries) {
        if let Some(long) = entry.long.as_deref().map(escape)
            && takes(long.len() - line.len())
        {
            *line = long;
        }
    }
    if let more @ 1.. = entries.len() - lines.len() {
        lines.push(format!("and {more} more. See: orchctl why"));
    }
    lines.join("\n")
}

/// Alertmanager identifies an alert by its labels, so these have only the problem's key.
fn alerts(state: &State, cluster: &str, message: &Message, now: Timestamp) -> Value {
    let firing = message.started.iter().chain(&message.ongoing).map(|alert| {
        let is_test = alert.problem.key.kind == Kind::Test;
        (
            alert,
            now + if is_test {
                TEST_LIFETIME
            } else {
                ALERT_LIFETIME
            },
        )
    });
    let resolved = message
        .resolved
        .iter()
        .map(|alert| (alert, alert.seen_at.min(now)));
    let all = firing.chain(resolved).map(|(alert, end)| {
        let problem = render(state, &alert.problem);
        json!({
            "labels": {
                "alertname": format!("Orchd{}", problem.kind),
                "cluster": cluster,
                "object": problem.object,
                "severity": problem.severity,
                "stack": problem.stack,
            },
            "annotations": {
                "summary": problem.summary,
                "description": format!("{}. See: {}", problem.sentence(), problem.command),
            },
            "startsAt": rfc3339(alert.since.min(end)),
            "endsAt": rfc3339(end),
        })
    });
    all.collect()
}

#[cfg(test)]
mod tests {
    use orch_core::monitoring::problems::Problem;

    use super::*;

    fn for_slack(count: usize, detail: &str) -> String {
        let (since, seen_at) = Default::default();
        let alert = |number: usize| Alert {
            problem: Problem::new(Kind::ServiceDown, format!("{number:03}"), detail),
            since,
            seen_at,
        };
        let message = Message {
            started: (0..count).map(alert).collect(),
            ..Message::default()
        };
        text(&State::default(), &message, escape)
    }

    #[test]
    fn users_text_is_neither_markup_nor_a_line_of_its_own() {
        assert_eq!(
            for_slack(1, "```\n<!here> @all"),
            "CRITICAL Service 000 is down: ''' &lt;!here&gt; @\u{200b}all\n  See: orchctl why 000"
        );
    }

    #[test]
    fn long_message_loses_details_before_it_loses_problems() {
        let [few, many] = [20, 500].map(|count| for_slack(count, &"&".repeat(100)));
        assert_eq!(
            (few.matches("is down").count(), few.matches("See").count()),
            (20, 2)
        );
        assert!(many.len() < 1800 && many.contains("and 442 more"), "{many}");
    }
}
