//! A message as each kind of receiver expects it. Names and errors come from users, so they go into
//! no header, and are never markup.

use std::time::Duration;

use http::Request;
use http::header::CONTENT_TYPE;
use orch_api_types::orch;
use orch_core::base::time::Timestamp;
use orch_core::monitoring::notify::{Alert, Message};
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
    let started = message.started.len();
    let counts = [
        (
            started,
            if started == 1 {
                "new problem"
            } else {
                "new problems"
            },
        ),
        (message.resolved.len(), "resolved"),
        (message.ongoing.len(), "ongoing"),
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

/// As many problems as fit, and then as many of their details as fit.
fn text(state: &State, message: &Message, escape: fn(&str) -> String) -> String {
    let started = message.started.iter().map(|alert| {
        let problem = render(state, &alert.problem);
        let label = problem.severity.to_uppercase();
        let long = format!("{label} {}\n  See: {}", problem.sentence(), problem.command);
        (format!("{label} {}", problem.summary), Some(long))
    });
    let resolved = message.resolved.iter().map(|alert| ("RESOLVED", alert));
    let others = resolved.chain(message.ongoing.iter().map(|alert| ("ONGOING", alert)));
    let others = others.map(|(label, alert)| {
        (
            format!("{label} {}", render(state, &alert.problem).summary),
            None,
        )
    });
    let entries = Vec::from_iter(started.chain(others));
    let mut room = MAX_TEXT_BYTES;
    let mut takes = |bytes: usize| room.checked_sub(bytes).map(|rest| room = rest).is_some();
    let short = entries.iter().map(|(short, _)| escape(short));
    let mut lines = Vec::from_iter(short.take_while(|line| takes(line.len() + 1)));
    for (line, (_, long)) in lines.iter_mut().zip(&entries) {
        if let Some(long) = long.as_deref().map(escape)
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
        let alert = Alert {
            problem: Problem::new(Kind::ServiceDown, "web", detail),
            since,
            seen_at,
        };
        let message = Message {
            started: vec![alert; count],
            ..Message::default()
        };
        text(&State::default(), &message, escape)
    }

    #[test]
    fn users_text_is_neither_markup_nor_a_line_of_its_own() {
        assert_eq!(
            for_slack(1, "```\n<!here> @all"),
            "CRITICAL Service web is down: ''' &lt;!here&gt; @\u{200b}all\n  See: orchctl why web"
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
