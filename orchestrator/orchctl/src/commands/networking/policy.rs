//! `policy ...`

use std::fmt::Write as _;

use anyhow::{Result, ensure};
use orch_api_types::orch::{PolicyCheck, Suggestion};
use serde_json::json;

use crate::args::PolicyCommand;
use crate::client::{Client, segment};
use crate::commands::{inspect::print_value, warn};
use crate::format::human_duration;
use crate::output;

/// Runs a verb of `policy`.
pub async fn run(client: &Client, command: PolicyCommand) -> Result<()> {
    match command {
        PolicyCommand::Check { format, from, to } => {
            let call = client.get_orch("/policy/check").query("from", &from);
            let check: PolicyCheck = call.query("to", &to).json().await?;
            warn(&check.warnings);
            match &format {
                Some(format) => print_value(&check, format)?,
                None => check.reasons.iter().try_for_each(|it| output::line(it))?,
            }
            ensure!(check.allowed, "{from} -> {to} is denied");
            if format.is_none() {
                output::line(&format!("{from} -> {to} is allowed"))?;
            }
            Ok(())
        }
        PolicyCommand::Suggest { stack } => {
            let path = format!("/stacks/{}/policy", segment(&stack));
            let suggestion: Suggestion = client.get_orch(&path).json().await?;
            warn(&suggestion.warnings);
            Ok(output::print(&override_file(&suggestion)?)?)
        }
    }
}

/// A Compose file that can be merged with the stack's. A JSON string is valid YAML.
fn override_file(suggestion: &Suggestion) -> Result<String> {
    let observed = human_duration(i64::try_from(suggestion.seconds)?).to_lowercase();
    let mut text = format!("# Traffic observed for {observed}.\nservices:\n");
    for (name, policy) in &suggestion.services {
        writeln!(text, "  {}:\n    deploy:\n      labels:", json!(name))?;
        writeln!(text, "        orch.policy.from: {}", json!(policy.from))?;
        writeln!(text, "        orch.policy.to: {}", json!(policy.to))?;
        writeln!(text, "        orch.policy.mode: enforce")?;
    }
    Ok(text)
}
