//! `why ...`

use anyhow::Result;
use futures_util::future::join_all;
use jiff::Timestamp;
use orch_api_types::orch::{Problem, Reasons};

use crate::commands::{inspect::print_formatted, schedule};
use crate::{
    args::Why,
    client::{Client, decode},
    model::Task,
    output, progress, view,
};

/// `why`
pub async fn run(client: &Client, args: &Why) -> Result<()> {
    let Some(target) = &args.target else {
        return list_problems(client, args.format.as_deref()).await;
    };
    let text = client
        .get("/orch/why")
        .query("of", target)
        .query("ejections", "true")
        .text()
        .await?;
    if let Some(format) = &args.format {
        return print_formatted(&text, format);
    }
    let reasons: Reasons = decode(&text)?;
    announce_rehearsal(client, Some(&reasons.service)).await?;
    if !reasons.services.is_empty() {
        return Ok(output::report(&view::stack_reasons(&reasons))?);
    }
    let mut shown = view::reasons(&reasons, Timestamp::now());
    let below_headline = shown.find('\n').map_or(0, |end| end + 1);
    shown.insert_str(
        below_headline,
        &schedule::summary(client, &reasons.service).await?,
    );
    Ok(output::report(&shown)?)
}

async fn announce_rehearsal(client: &Client, target: Option<&str>) -> Result<()> {
    let notice = view::rehearsal_notice(&progress::rehearsal(client).await, target);
    Ok(output::report(&notice)?)
}

async fn list_problems(client: &Client, format: Option<&str>) -> Result<()> {
    let problems: Vec<Problem> = client.get_orch("/problems").json().await?;
    let Some(format) = format else {
        announce_rehearsal(client, None).await?;
        return Ok(output::report(&view::problems(&problems))?);
    };
    problems
        .iter()
        .try_for_each(|problem| print_formatted(&serde_json::to_string(problem)?, format))
}

/// Gives each running canary that is ejected an error. Only the nodes know that, so it is not in
/// the task's status. A list of tasks does not fail for lack of it.
pub async fn mark_failing_canaries(client: &Client, tasks: &mut [Task]) {
    let mark = async |task: &mut Task| {
        let call = client.get("/orch/why").query("of", &task.service_id);
        let reasons: Result<Reasons, _> = call.query("ejections", "true").json().await;
        if let Some(failure) = reasons.ok().and_then(|reasons| reasons.canary_failure) {
            task.status.err = format!("failing: {failure}");
        }
    };
    let is_canary = |task: &&mut Task| {
        task.canary && task.desired_state == "running" && task.status.state == "running"
    };
    join_all(tasks.iter_mut().filter(is_canary).map(mark)).await;
}
