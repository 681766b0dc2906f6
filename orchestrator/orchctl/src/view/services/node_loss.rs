//! `plan lose`: what would happen to each service.

use orch_api_types::orch::{LossOutcome, NodeLoss, ServiceLoss};

use crate::format::{align, decimal_size};
use crate::view::cluster::info::go_duration;

/// A table of the services, and why some of them would wait.
pub fn node_loss(loss: &NodeLoss) -> String {
    let rows = loss.services.iter().map(|service| {
        [
            service.name.clone(),
            what(service),
            how_long(service),
            could_lose(service),
        ]
        .join("\t")
    });
    let heading = "SERVICE\tWHAT\tTIME\tCOULD LOSE".to_owned();
    let mut parts = vec![align(&Vec::from_iter([heading].into_iter().chain(rows)))];
    if loss.ends_quorum {
        let warning = "The managers would lose their quorum: running tasks continue, but nothing \
                       is replaced or recovered.\n";
        parts.push(warning.to_owned());
    } else {
        let waiting = loss
            .services
            .iter()
            .filter(|service| !service.reason.is_empty());
        parts.extend(waiting.map(|service| format!("{}: {}\n", service.name, service.reason)));
    }
    parts.concat()
}

fn duration(seconds: u64) -> String {
    go_duration(i64::try_from(seconds.saturating_mul(1_000_000_000)).unwrap_or(i64::MAX))
}

fn what(service: &ServiceLoss) -> String {
    let outcome = match service.outcome {
        LossOutcome::Unaffected => return "is not affected".to_owned(),
        LossOutcome::Silenced => return "goes silent".to_owned(),
        LossOutcome::Shrinks => "loses a task",
        LossOutcome::FailsOver => "keeps or elects a primary",
        LossOutcome::Replaced if service.data.is_empty() => "starts elsewhere",
        LossOutcome::Replaced => "starts elsewhere without its data",
        LossOutcome::Recovered => "is restored from its backup",
        LossOutcome::Waits => "waits",
    };
    match service.remaining_tasks {
        0 => outcome.to_owned(),
        count => format!("{outcome}, {count} still serving"),
    }
}

fn how_long(service: &ServiceLoss) -> String {
    let time = duration(service.seconds.unwrap_or_default());
    match service.outcome {
        LossOutcome::Unaffected | LossOutcome::Shrinks => "-".to_owned(),
        LossOutcome::FailsOver => "its own election".to_owned(),
        LossOutcome::Replaced => format!("about {time}"),
        LossOutcome::Recovered => match service.data.iter().filter_map(|data| data.size).sum() {
            0 => format!("at least {time}"),
            bytes => format!("at least {time}, fetching {}", decimal_size(bytes)),
        },
        LossOutcome::Waits => "no limit".to_owned(),
        LossOutcome::Silenced => format!("within {time}"),
    }
}

fn could_lose(service: &ServiceLoss) -> String {
    let data = || service.data.iter();
    if service.outcome == LossOutcome::FailsOver {
        return "writes that it has not replicated".to_owned();
    } else if service.data.is_empty() {
        return "nothing".to_owned();
    }
    let unsaved = data().filter(|data| data.backup_age_seconds.is_none());
    let unsaved = unsaved.map(|data| format!("all of {}", data.name));
    let age = data().filter_map(|data| data.backup_age_seconds).max();
    let age = age.map(|age| format!("{} of writes now", duration(age)));
    let limit = data().filter_map(|data| data.max_loss_seconds).max();
    let limit = limit.filter(|_| service.outcome == LossOutcome::Recovered);
    let limit = limit.map(|limit| format!("at most {}", duration(limit)));
    Vec::from_iter(unsaved.chain(age).chain(limit)).join(", ")
}
