//! `service rebalance`

use std::time::Duration;

use anyhow::Result;
use orch_api_types::orch::{RebalanceStarted, Rebalancing};
use serde_json::{Value, json};

use crate::args::ServiceRebalance;
use crate::client::Client;
use crate::commands::fail_with;
use crate::output;

/// Time between two requests to the daemon. A move starts a container and stops one, which takes
/// longer.
const POLL: Duration = Duration::from_millis(100);

/// How the API names these services. None means all.
pub fn selection(services: &[String]) -> Value {
    match services {
        [] => json!("all"),
        named => json!(named),
    }
}

/// `service rebalance`
pub async fn run(client: &Client, args: &ServiceRebalance) -> Result<()> {
    let body = json!({ "Services": selection(&args.services) });
    let begun: RebalanceStarted = client.post_orch("/rebalance").body(&body)?.json().await?;
    if args.wait.detach.unwrap_or(false) {
        return Ok(());
    }
    tokio::select! {
        ended = follow(client, &begun.waiting, args.wait.quiet) => ended,
        _ = tokio::signal::ctrl_c() => {
            output::diagnostic("Operation continuing in background.");
            Ok(())
        }
    }
}

/// Prints the moves of these services until all of them are done or given up.
async fn follow(client: &Client, services: &[String], quiet: bool) -> Result<()> {
    let say = |line: &str| if quiet { Ok(()) } else { output::line(line) };
    let mut last = None;
    let ended = loop {
        let now: Rebalancing = client.get_orch("/rebalance").json().await?;
        if let Some(task) = &now.moving
            && services.contains(&task.service)
            && last.as_ref() != Some(&task.task)
        {
            say(&format!(
                "{} moves from {} to {}",
                task.name,
                task.from.as_deref().unwrap_or_default(),
                task.to.as_deref().unwrap_or_default()
            ))?;
            last = Some(task.task.clone());
        }
        if !now.waiting.iter().any(|name| services.contains(name)) {
            break now;
        }
        tokio::time::sleep(POLL).await;
    };
    fail_with(failures(&ended, services))?;
    Ok(say(match last {
        Some(_) => "all moves are done",
        None => "nothing had to move",
    })?)
}

fn failures(ended: &Rebalancing, services: &[String]) -> Vec<String> {
    let failure = |name: &String| {
        let why = ended.failed.get(name)?;
        Some(format!("rebalancing service {name} was aborted: {why}"))
    };
    services.iter().filter_map(failure).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::decode;

    #[test]
    fn rebalancing_fails_only_for_the_services_that_were_asked_for() {
        let ended = decode(r#"{"Moving": null, "Failed": {"db": "old", "web": "no image"}}"#);
        assert_eq!(
            failures(&ended.unwrap(), &["api".to_owned(), "web".to_owned()]),
            ["rebalancing service web was aborted: no image"]
        );
    }
}
