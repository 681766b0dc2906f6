//! `volume ...`

mod adopt;
mod operation;
mod recover;
mod restarts;
mod restore;
mod snapshots;
mod verify;

use anyhow::{Result, ensure};
use jiff::Timestamp;
pub(super) use operation::await_copy;
use orch_api_types::orch::{StackVolumes, Volume, Volumes};
use orch_common::labels::volumes::REPOSITORY as LABEL;
use serde_json::json;

use super::inspect::inspect;
use super::{each, fail_with, fields, service, warn};
use crate::args::VolumeCommand;
use crate::client::{Call, Client, segment};
use crate::model::Service;
use crate::progress::Wish;
use crate::{input, output, view};

/// Runs a verb of `volume`.
pub async fn run(client: &Client, command: VolumeCommand) -> Result<()> {
    let for_each = async |names: &[String], action: &str| {
        let post = async |name: &str| {
            act(client, name, action).done().await?;
            Ok(name.to_owned())
        };
        each(names, post).await
    };
    match command {
        VolumeCommand::Ls { format, quiet } => list(client, format.as_deref(), quiet).await,
        VolumeCommand::Inspect { format, names } => {
            let fetch =
                async |name: &str| Ok(get(client, name).query("live", "true").text().await?);
            inspect(&names, format.as_deref(), fields::VOLUME, fetch).await
        }
        VolumeCommand::Move { wait, to, name } => {
            let call = act(client, &name, "move").query("node", &to.unwrap_or_default());
            operation::run(client, &name, call, &wait).await
        }
        VolumeCommand::Clone {
            wait,
            name,
            new_name,
        } => {
            let call = act(client, &name, "clone").query("as", &new_name);
            operation::run(client, &new_name, call, &wait).await
        }
        VolumeCommand::Backup { wait, to, name } => {
            warn_of_passed_over_backup(client, &name).await;
            let call = act(client, &name, "backup").query("repository", &to.unwrap_or_default());
            operation::run(client, &name, call, &wait).await
        }
        VolumeCommand::Snapshots(args) => snapshots::list(client, &args).await,
        VolumeCommand::Restore(args) => restore::restore(client, &args).await,
        VolumeCommand::Recover(args) => recover::run(client, &args).await,
        VolumeCommand::Verify { wait, name } => verify::run(client, &name, &wait).await,
        VolumeCommand::PruneSnapshots(args) => snapshots::prune(client, &args).await,
        VolumeCommand::Cancel { names } => for_each(&names, "cancel").await,
        VolumeCommand::Forget { names } => for_each(&names, "forget").await,
        VolumeCommand::Adopt { node, copy, name } => {
            adopt::run(client, &name, &node, copy.as_deref()).await
        }
        VolumeCommand::Rm {
            old_copies,
            yes,
            names,
        } => {
            if old_copies && !yes {
                confirm_loss(client, &names).await?;
            }
            each(&names, async |name| remove(client, name, old_copies).await).await
        }
        VolumeCommand::Accept { targets } => {
            let accept = async |target: &str| {
                choose(client, target, "accept").done().await?;
                Ok(target.to_owned())
            };
            each(&targets, accept).await
        }
        VolumeCommand::Revert { wait, target, node } => {
            choose(client, &target, "revert")
                .query("node", &node)
                .done()
                .await?;
            output::line(&target)?;
            // With this wish, an earlier rollback of the service does not count as a failure.
            service::wait(client, split(&target).0, Wish::Rollback, &wait).await
        }
    }
}

/// Says which data stays behind if a node is drained or removed. Docker cannot tell.
pub(super) async fn warn_of_left_data(client: &Client, node: &str, is_removal: bool) {
    let call = client.get_orch(&format!("/nodes/{}/volumes/warnings", segment(node)));
    let warnings = call
        .query("removal", &is_removal.to_string())
        .json::<Vec<String>>();
    warn(&warnings.await.unwrap_or_default());
}

/// The request that follows reports any error.
async fn warn_of_passed_over_backup(client: &Client, name: &str) {
    let volume: Volume = get(client, name).json().await.unwrap_or_default();
    if !volume.passed_over.is_empty() {
        let detail = volume.passed_over;
        warn(&[format!(
            "Restores of {name} will take this backup, although {detail}."
        )]);
    }
}

/// Says which services have lost the secret of their backups.
pub(super) async fn warn_of_removed_repository(client: &Client, secret: &str) {
    let filters = json!({ "label": [format!("{LABEL}={secret}")] });
    let call = client
        .get("/services")
        .query("filters", &filters.to_string());
    let services: Vec<Service> = call.json().await.unwrap_or_default();
    let names = Vec::from_iter(services.into_iter().map(|service| service.spec.name)).join(", ");
    if !names.is_empty() {
        warn(&[format!(
            "Secret {secret} described the backup repository of {names}. Backups and restores fail \
             until you create it again, or name another one in the label {LABEL}."
        )]);
    }
}

fn get<'a>(client: &'a Client, name: &str) -> Call<'a> {
    client.get(&format!("/orch/volumes/{}", segment(name)))
}

fn act<'a>(client: &'a Client, name: &str, action: &str) -> Call<'a> {
    client.post_orch(&format!("/volumes/{}/{action}", segment(name)))
}

async fn list(client: &Client, format: Option<&str>, quiet: bool) -> Result<()> {
    let found: Volumes = client
        .get_orch("/volumes")
        .query("live", "true")
        .json()
        .await?;
    warn(&found.errors);
    let rows = view::volume_rows(&found.volumes, Timestamp::now());
    Ok(output::list(&view::VOLUMES.render(&rows, format, quiet)?)?)
}

/// Asks before old copies go that no move has left, because their writes may be nowhere else.
async fn confirm_loss(client: &Client, names: &[String]) -> Result<()> {
    let mut losses = Vec::new();
    for name in names {
        let volume: Volume = get(client, name).query("live", "true").json().await?;
        for copy in volume.copies.iter().filter(|copy| copy.replaced) {
            let since = copy.unused_since.as_deref().unwrap_or_default();
            let ago = view::ago(since, Timestamp::now()).to_lowercase();
            losses.push(format!("{name} on {}, as it was until {ago}\n", copy.node));
        }
    }
    let question = format!(
        "{}This data may be in no backup, and \"restore --undo\" needs it. Delete it? [y/N] ",
        losses.concat()
    );
    ensure!(
        losses.is_empty() || input::agreed(&question)?,
        "nothing was deleted: answer with y, or pass --yes"
    );
    Ok(())
}

async fn remove(client: &Client, name: &str, old_copies: bool) -> Result<String> {
    let call = client.delete(&format!("/orch/volumes/{}", segment(name)));
    let removed: StackVolumes = call.query("old", &old_copies.to_string()).json().await?;
    for copy in &removed.volumes {
        output::diagnostic(&format!("Removed volume {name} on {}", copy.node));
    }
    for other in &removed.kept {
        output::diagnostic(&format!(
            "Kept an unrelated volume {name} on {}. To delete that too, run this command again.",
            other.node
        ));
    }
    let errors = removed.errors.iter();
    fail_with(
        errors
            .map(|error| format!("volume {name} may be left on {error}"))
            .collect(),
    )?;
    Ok(name.to_owned())
}

/// The service, and the slot if there is one. Names of services have no dots.
fn split(target: &str) -> (&str, &str) {
    target.split_once('.').unwrap_or((target, ""))
}

fn choose<'a>(client: &'a Client, target: &str, verb: &str) -> Call<'a> {
    let (service, slot) = split(target);
    let path = format!("/services/{}/volumes/{verb}", segment(service));
    client.post_orch(&path).query("slot", slot)
}
