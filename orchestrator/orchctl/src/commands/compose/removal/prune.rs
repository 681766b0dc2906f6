//! `stack prune`: `down --all` for the stacks that have slept for long.
//!
//! It often runs unattended, so it also keeps the volumes, networks, secrets and configs that lack
//! their stack's prefix.

use anyhow::{Result, ensure};
use orch_api_types::orch::{Sleep, SleepPhase, StackVolumes};
use orch_project::graph::Graph;
use orch_project::request::{Operation, Removal};

use super::teardown;
use crate::args::StackPrune;
use crate::client::Client;
use crate::commands::compose::plans::{self, Submission};
use crate::commands::compose::stored::StoredProject;
use crate::commands::{fail_with, warn};
use crate::stack::full_name;
use crate::{input, output, view};

pub async fn run(client: Client, args: &StackPrune) -> Result<()> {
    let mut candidates = Vec::new();
    for sleep in client.get_orch("/sleep").json::<Vec<Sleep>>().await? {
        if sleep.phase == SleepPhase::Asleep
            && args.selects(&sleep.name)
            && sleep.seconds >= args.asleep.0
            && let Some(removal) = list(&client, &sleep, args).await?
        {
            candidates.push((sleep, removal));
        }
    }
    if candidates.is_empty() {
        return Ok(output::line("No stacks to remove")?);
    }
    if args.dry_run {
        return Ok(());
    }
    ensure!(
        args.force || input::agreed("Remove all of these? [y/N] ")?,
        "nothing was removed"
    );
    let mut failures = Vec::new();
    for (sleep, removal) in &candidates {
        if let Err(error) =
            plans::run(&client, async || confirm(&client, sleep, removal).await).await
        {
            failures.push(format!("stack {}: {error:#}", sleep.name));
            if error.is::<plans::Interrupted>() {
                break;
            }
        }
    }
    fail_with(failures)
}

/// Finds and prints what is to be removed of one stack; `None` if it stays.
async fn list(client: &Client, sleep: &Sleep, args: &StackPrune) -> Result<Option<Removal>> {
    let name = &sleep.name;
    let mut project = StoredProject::read(client, name).await?;
    if project.services.is_empty()
        || !project
            .services
            .keys()
            .all(|name| sleep.services.contains(name))
    {
        output::diagnostic(&format!(
            "Keeping {name}: it is not a stack whose services all sleep"
        ));
        return Ok(None);
    }
    if let Some(reason) = &project.kept_because {
        output::diagnostic(&format!("Keeping {name}: {reason}"));
        return Ok(None);
    }
    output::line(&format!("{name}: {}", view::sleep_state(sleep)))?;
    let mut found = StackVolumes::default();
    if args.volumes {
        found = project.ask_nodes(client).await?;
        warn(&found.errors);
        // Without labels, a node has not responded. Its data would be left without a stack.
        if found.volumes.iter().any(|copy| copy.labels.is_empty()) {
            output::line("  is kept until the nodes of its volumes respond")?;
            return Ok(None);
        }
    }
    let is_found = |volume: &String| found.volumes.iter().any(|copy| copy.name == *volume);
    project.record.volumes.retain(|volume, _| is_found(volume));
    if !args.images {
        project.record.images.clear();
    }
    let mut teardown = teardown::find(client, &project, &found).await?;
    let removal = &mut teardown.removal;
    let since: jiff::Timestamp = sleep.since.parse()?;
    removal.asleep_since = Some(since.as_nanosecond().try_into()?);
    removal.forgets_data = args.volumes;
    removal.forgets_project &= args.volumes && args.images;
    for names in [
        &mut removal.volumes,
        &mut removal.secrets,
        &mut removal.configs,
        &mut removal.networks,
    ] {
        names.retain(|object| object.starts_with(&full_name(name, "")));
    }
    output::line(&teardown::lines(&teardown).join("\n"))?;
    teardown::mention_kept(&teardown);
    Ok(Some(teardown.removal))
}

/// The question may have been open for hours. The leader checks this again as it removes the stack.
async fn confirm(client: &Client, listed: &Sleep, removal: &Removal) -> Result<Submission> {
    let (name, mut removal) = (&listed.name, removal.clone());
    let project = StoredProject::read(client, name).await?;
    let current: Vec<Sleep> = client.get_orch("/sleep").query("name", name).json().await?;
    if current.iter().all(|sleep| sleep.since != listed.since)
        || !project.services.keys().eq(&removal.services)
    {
        output::line(&format!("Keeping {name}: it was used or changed meanwhile"))?;
        removal = Removal::default();
    }
    Ok(Submission::new(
        project,
        Operation::Remove(removal),
        Graph::default(),
    ))
}
