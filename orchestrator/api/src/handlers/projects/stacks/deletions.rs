//! The leader's loop that has the nodes delete the volumes of plans.
//!
//! A new leader repeats an unfinished deletion. No plan with those volumes is accepted meanwhile,
//! and each attempt spares the volumes that a service uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_core::control::stack::StackCommand;
use orch_core::control::{Actor, Command};
use orch_core::objects::StackPlan;
use orch_core::objects::token::Role;
use orch_core::volumes::volume_lifecycle::users_by_volume;
use orch_project::Names;
use orch_project::plan::Deleted;
use orchd_cluster::rpc::control::{Control, Freshness};
use orchd_loops::Backoff;
use tokio_util::task::AbortOnDropHandle;

use crate::context::Api;
use crate::error::ApiError;
use crate::handlers::projects::stack_volumes;
use crate::wire::extract::Params;

const TIMEOUT: Duration = Duration::from_secs(300);
/// The pauses between attempts to store the result.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How many names go into one request to the nodes, whose URL has a limit.
const BATCH: usize = 100;

pub async fn follow(api: Api) {
    api.while_leading(lead).await;
}

/// Dropping it ends the deletions.
async fn lead(manager: Control) -> Option<()> {
    let (mut states, mut tasks) = (manager.manager().watch(), BTreeMap::new());
    loop {
        let state = manager.state();
        tasks.retain(|id, _| state.plan_input(id).is_some());
        for stored in state
            .unfinished_plans()
            .filter(|stored| stored.plan.deletion().is_some())
        {
            let start = || {
                AbortOnDropHandle::new(tokio::spawn(carry_out(manager.clone(), Arc::clone(stored))))
            };
            tasks.entry(stored.id.clone()).or_insert_with(start);
        }
        states.changed().await.ok()?;
    }
}

async fn carry_out(manager: Control, stored: Arc<StackPlan>) {
    let mut deleted = Deleted::default();
    let deleting = orchd_loops::panics::contain(delete(&manager, &stored, &mut deleted));
    let error = match tokio::time::timeout(TIMEOUT, deleting).await {
        Ok(Ok(result)) => result.err().map(|error| error.to_string()),
        Ok(Err(panicked)) => Some(panicked.to_string()),
        Err(_) => Some(format!(
            "they have not finished after {} s",
            TIMEOUT.as_secs()
        )),
    };
    deleted
        .errors
        .extend(error.map(|error| format!("their nodes: {error}")));
    let report = StackCommand::ReportDeletion {
        stack: stored.stack.clone(),
        id: stored.id.clone(),
        deleted,
    };
    // The plan cannot end without its result. This task is dropped with the plan or the leadership.
    let mut backoff = RETRIES;
    while let Err(error) = run(&manager, Command::Stack(report.clone())).await {
        tracing::warn!(stack = stored.stack, %error, "cannot store the result of a deletion yet");
        backoff.wait().await;
    }
}

async fn delete(
    manager: &Control,
    stored: &StackPlan,
    deleted: &mut Deleted,
) -> Result<(), ApiError> {
    let names = stored
        .plan
        .deletion()
        .into_iter()
        .flat_map(|(_, names)| names);
    for batch in Vec::from_iter(names.map(String::as_str)).chunks(BATCH) {
        // A leader that was cut off must not delete by an old state.
        while manager.catch_up().await != Freshness::Current {
            tokio::time::sleep(RETRIES.pause()).await;
        }
        let state = manager.state();
        if state.plan_input(&stored.id).is_none() {
            break;
        }
        let used = Names::from_iter(users_by_volume(&state, batch.iter().copied()).into_keys());
        let mut free = batch.to_vec();
        free.retain(|name| !used.contains(*name));
        deleted.kept.extend(used);
        let mut params = Params::default();
        params.set("names", &free.join(","));
        let removed = stack_volumes::delete(manager, &stored.stack, params, |command| {
            run(manager, command)
        })
        .await?;
        deleted.copies.extend(
            removed
                .volumes
                .iter()
                .map(|copy| format!("{} on {}", copy.name, copy.node)),
        );
        deleted.errors.extend(removed.errors);
    }
    Ok(())
}

/// The step has checked its caller's rights when it began.
async fn run(manager: &Control, command: Command) -> Result<Option<String>, ApiError> {
    Ok(manager.run(Actor::with_role(Role::Admin), command).await?)
}
