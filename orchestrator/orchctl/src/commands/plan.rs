//! `plan ...`

use anyhow::Result;
use orch_api_types::orch::PlannedStep;
use serde_json::{Value, json};

use super::{rebalance, service};
use crate::{
    args::{PlanCommand, PlanService},
    client::Client,
    flags::Assignment,
    output, view,
};

/// `plan`
pub async fn run(client: &Client, command: PlanCommand) -> Result<()> {
    match command {
        PlanCommand::Drain { node } => {
            super::volume::warn_of_left_data(client, &node, false).await;
            ask(client, &json!({ "Drain": node })).await
        }
        PlanCommand::Lose { node } => ask(client, &json!({ "Lose": node })).await,
        PlanCommand::Rebalance { services } => {
            let services = rebalance::selection(&services);
            ask(client, &json!({ "Rebalance": services })).await
        }
        PlanCommand::Service(PlanService::Update(args)) => {
            let (found, spec) = service::updated(client, &args).await?;
            ask(client, &json!({ "Service": found.id, "Spec": spec })).await
        }
        PlanCommand::Service(PlanService::Scale(args)) => {
            for Assignment { key, value } in &args.targets {
                let (found, spec) = service::scaled(client, key, value).await?;
                ask(client, &json!({ "Service": found.id, "Spec": spec })).await?;
            }
            Ok(())
        }
    }
}

async fn ask(client: &Client, plan: &Value) -> Result<()> {
    let steps: Vec<PlannedStep> = client.post("/orch/plan").body(plan)?.json().await?;
    Ok(output::report(&view::steps(&steps))?)
}
