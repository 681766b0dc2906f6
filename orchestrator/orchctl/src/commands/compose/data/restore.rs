//! `compose restore`: shows what the leader would do, asks, and watches it.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use orch_api_types::orch::{
    self, PlanAccepted, PlanStatus, StackRestorePreview, StackRestoreRequest,
};
use orch_project::hint;
use orch_project::plan::{Action, StepState};

use super::backup::read_tracked;
use crate::args::ComposeRestore;
use crate::client::{Client, segment};
use crate::commands::compose::plans::{self, Interrupted};
use crate::commands::warn;
use crate::{input, output, view};

pub async fn run(client: &Client, project: &str, args: &ComposeRestore) -> Result<()> {
    let at = args
        .at
        .as_ref()
        .map(|text| parse_time(text, &ZonedDateTime::now()));
    let request = StackRestoreRequest {
        backup: args.backup.clone(),
        at: at.transpose()?.map(|time| time.to_string()),
        undo: args.undo,
        with_deployment: args.with_deployment,
    };
    read_tracked(client, project).await?;
    let path = format!("/stacks/{}", segment(project));
    let call = client.post_orch(&format!("{path}/restore/preview"));
    let preview: StackRestorePreview = call.body(&request)?.json().await?;
    confirm(project, &preview, args.yes)?;
    let call = client.post_orch(&format!("{path}/restore"));
    let accepted: PlanAccepted = match call.body(&preview.order)?.json().await {
        Err(error) if error.is_conflict() => {
            bail!("nothing was restored, because {project} has changed: run the command again")
        }
        accepted => accepted?,
    };
    let plan = format!("{path}/plans/{}", accepted.id);
    let success = if args.undo {
        format!(
            "Undid the restore of {project}. \"{}\" lists the replaced data",
            hint::compose(project, "backup ls")
        )
    } else {
        format!(
            "Restored {project}. The replaced data is kept. To undo this, run \"{}\"",
            hint::compose(project, "restore --undo")
        )
    };
    let Err(error) = plans::watch_accepted(client, plan.clone()).await else {
        return Ok(output::report(&format!("{success}\n"))?);
    };
    match aftermath(client, project, &plan, &success).await {
        Some(text) if error.is::<Interrupted>() => {
            output::diagnostic(&text);
            Err(error)
        }
        Some(text) => Err(anyhow!("{error:#}\n{text}")),
        None => Err(error),
    }
}

fn confirm(project: &str, preview: &StackRestorePreview, yes: bool) -> Result<()> {
    let zone = TimeZone::system();
    let rows = preview
        .volumes
        .iter()
        .map(|volume| view::restored_volume_row(volume, &zone));
    output::list(&view::RESTORED_VOLUMES.render(&Vec::from_iter(rows), None, false)?)?;
    if let Some(number) = preview.deployment {
        output::line(&format!(
            "The services return to deployment {number}. No job runs again."
        ))?;
    }
    warn(&preview.notices);
    let question = format!(
        "Stop {project}, replace these volumes and start it again? Their present data is kept. \
         [y/N] "
    );
    ensure!(
        yes || input::agreed(&question)?,
        "nothing was restored: answer with y, or pass --yes"
    );
    Ok(())
}

/// The state in which a plan that has not succeeded leaves its project; `None` while it runs.
async fn aftermath(client: &Client, project: &str, plan: &str, success: &str) -> Option<String> {
    let PlanStatus { plan, .. } = client.get_orch(plan).json().await.ok()?;
    let path = format!("/stacks/{}/record", segment(project));
    let stack: orch::Stack = client.get_orch(&path).json().await.ok()?;
    let mut steps = plan.steps.iter();
    if !plan.has_ended() {
        None
    } else if steps.any(|step| step.action == Action::Install && step.state == StepState::Done) {
        Some(format!(
            "{success}\nNot all services are running: see \"orchctl why {project}\", and start \
             them with \"{}\"",
            hint::compose(project, "start")
        ))
    } else {
        Some(
            stack
                .hold
                .unwrap_or_else(|| "Nothing was stopped or replaced".to_owned()),
        )
    }
}

/// The end of the second that a user means. A time of day is the last one that has passed.
fn parse_time(text: &str, now: &ZonedDateTime) -> Result<Timestamp> {
    let local = |time: DateTime| time.to_zoned_datetime(now.time_zone().clone());
    let time = if let Ok(time) = text.parse::<Timestamp>() {
        time
    } else if let Ok(time) = text.parse::<DateTime>() {
        local(time)?.timestamp()
    } else {
        let of_day = Time::strptime("%H:%M", text).or_else(|_| Time::strptime("%H:%M:%S", text));
        let of_day = of_day.ok().with_context(|| {
            format!("invalid time {text:?}: give one such as 14:00 or \"2026-03-01 14:00\"")
        })?;
        let day = if of_day <= now.time() {
            now.date()
        } else {
            now.date().yesterday()?
        };
        local(day.to_datetime(of_day))?.timestamp()
    };
    ensure!(time <= now.timestamp(), "the time {text} is in the future");
    Ok(Timestamp::new(time.as_second(), 999_999_999)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_local_has_passed_and_includes_its_second() {
        let now: Timestamp = "2026-03-02T11:00:00Z".parse().unwrap();
        let now = now.to_zoned_datetime(TimeZone::posix("CET-1").unwrap());
        for (text, expected) in [
            ("9:30", "2026-03-02T08:30:00"),
            ("12:00", "2026-03-02T11:00:00"),
            ("14:00:03", "2026-03-01T13:00:03"),
            ("2026-02-27 14:00", "2026-02-27T13:00:00"),
            ("2026-02-27T14:00:00Z", "2026-02-27T14:00:00"),
        ] {
            let parsed = parse_time(text, &now).unwrap().to_string();
            assert_eq!(parsed, format!("{expected}.999999999Z"));
        }
        for text in ["", "25:00", "noon", "2026-03-02 12:01"] {
            assert!(parse_time(text, &now).is_err(), "{text}");
        }
    }
}
