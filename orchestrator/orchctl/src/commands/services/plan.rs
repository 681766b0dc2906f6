//! `plan ...`

use anyhow::Result;
use orch_api_types::orch::Forecast;
use serde_json::{Value, json};

use crate::commands::{inspect::print_value, rebalance, service};
use crate::{
    args::{Plan, PlanCommand, PlanService},
    client::Client,
    flags::Assignment,
    output, view,
};

/// `plan`
pub async fn run(client: &Client, plan: Plan) -> Result<()> {
    let format = plan.format.as_deref();
    match plan.command {
        PlanCommand::Drain { node } => {
            crate::commands::volume::warn_of_left_data(client, &node, false).await;
            ask(client, format, &json!({ "Drain": node })).await
        }
        PlanCommand::Lose { node } => ask(client, format, &json!({ "Lose": node })).await,
        PlanCommand::Rebalance { services } => {
            let services = rebalance::selection(&services);
            ask(client, format, &json!({ "Rebalance": services })).await
        }
        PlanCommand::Service(PlanService::Update(args)) => {
            let (found, spec) = service::updated(client, &args).await?;
            ask(
                client,
                format,
                &json!({ "Service": found.id, "Spec": spec }),
            )
            .await
        }
        PlanCommand::Service(PlanService::Scale(args)) => {
            for Assignment { key, value } in &args.targets {
                let (found, spec) = service::scaled(client, key, value).await?;
                ask(
                    client,
                    format,
                    &json!({ "Service": found.id, "Spec": spec }),
                )
                .await?;
            }
            Ok(())
        }
    }
}

async fn ask(client: &Client, format: Option<&str>, plan: &Value) -> Result<()> {
    let call = client.post("/orch/plan").query("memory", "true");
    let forecast: Forecast = call.body(plan)?.json().await?;
    if let Some(format) = format {
        return print_value(&forecast, format);
    }
    let Forecast {
        steps,
        volumes,
        nodes,
        loss,
    } = forecast;
    if let Some(loss) = loss.filter(|loss| loss.ends_quorum || !loss.services.is_empty()) {
        output::report(&view::node_loss(&loss))?;
        if loss.ends_quorum || steps.is_empty() {
            return Ok(());
        }
        output::line("")?;
    }
    output::report(&view::planned_changes(&steps, &volumes))?;
    if !steps.is_empty() {
        output::report(&view::planned_memory(&nodes))?;
    }
    Ok(())
}
