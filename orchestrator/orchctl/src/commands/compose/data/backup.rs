//! `compose backup`, which saves all of a project's data, and lists and removes such backups.

use anyhow::{Result, ensure};
use jiff::tz::TimeZone;
use orch_api_types::orch::{PlanAccepted, StackBackup, StackBackupRequest, StackBackups};

use crate::advice;
use crate::args::{BackupsCommand, ComposeBackup};
use crate::client::{self, Client, segment};
use crate::commands::compose::stored::StoredProject;
use crate::commands::compose::{deployed, plans};
use crate::commands::fail_with;
use crate::{input, output, view};

pub async fn run(client: &Client, project: &str, args: &ComposeBackup) -> Result<()> {
    let stored = read_tracked(client, project).await?;
    let path = format!("/stacks/{}", segment(project));
    match &args.command {
        None => back_up(client, &stored, &path, args.name.as_deref()).await,
        Some(BackupsCommand::Ls {
            from,
            format,
            quiet,
        }) => {
            let found = fetch(client, &path, from.as_deref()).await?;
            print(&found.backups, format.as_deref(), *quiet)?;
            fail_with(found.errors)
        }
        Some(BackupsCommand::Rm { from, yes, backup }) => {
            remove(client, &path, from.as_deref(), backup, *yes).await
        }
    }
}

/// Reads a project, once the cluster knows of all directories that its tasks have written to.
pub(crate) async fn read_tracked(client: &Client, project: &str) -> Result<StoredProject> {
    let stored = StoredProject::read(client, project).await?;
    deployed::report_writes(client, project).await?;
    Ok(stored)
}

async fn back_up(
    client: &Client,
    project: &StoredProject,
    path: &str,
    name: Option<&str>,
) -> Result<()> {
    let request = StackBackupRequest {
        name: name.map(str::to_owned),
    };
    let call = client.post_orch(&format!("{path}/backups"));
    let accepted: PlanAccepted = call.body(&request)?.json().await?;
    for notice in &accepted.warnings {
        output::diagnostic(notice);
    }
    let id = &accepted.id;
    let watched = plans::watch_accepted(client, format!("{path}/plans/{id}")).await;
    let name = name.map(|name| format!(" {name}")).unwrap_or_default();
    let project = &project.name;
    if let Err(error) = watched {
        // If no manager responds, the backup may still complete.
        ensure!(
            error.is::<plans::Interrupted>() || error.is::<client::Error>(),
            "{error:#}\nBackup{name} of {project} is incomplete (ID {id:.12})"
        );
        return Err(error);
    }
    Ok(output::line(&format!(
        "Backup{name} of {project} is complete (ID {id:.12})"
    ))?)
}

async fn fetch(client: &Client, path: &str, from: Option<&str>) -> Result<StackBackups> {
    let call = client.get_orch(&format!("{path}/backups"));
    Ok(call
        .query("repository", from.unwrap_or_default())
        .json()
        .await?)
}

fn print(backups: &[StackBackup], format: Option<&str>, quiet: bool) -> Result<()> {
    let zone = TimeZone::system();
    let rows = backups
        .iter()
        .map(|backup| view::project_backup_row(backup, &zone));
    let text = view::PROJECT_BACKUPS.render(&Vec::from_iter(rows), format, quiet)?;
    Ok(output::list(&text)?)
}

/// Another writer may still need its backups, so only their IDs select them.
async fn remove(
    client: &Client,
    path: &str,
    from: Option<&str>,
    text: &str,
    yes: bool,
) -> Result<()> {
    let StackBackups {
        mut backups,
        errors,
    } = fetch(client, path, from).await?;
    fail_with(errors)?;
    backups.retain(|backup| {
        backup.id == text
            || format!("{:.12}", backup.id) == text
            || (backup.own && backup.name.as_deref() == Some(text))
    });
    ensure!(
        !backups.is_empty(),
        "this cluster has made no backup {text} of the project: see \"{}\"",
        advice::compose("backup ls")
    );
    print(&backups, None, false)?;
    ensure!(
        yes || input::agreed("Delete these backups for good? [y/N] ")?,
        "nothing was deleted: answer with y, or pass --yes"
    );
    for StackBackup { id, .. } in &backups {
        let call = client.delete(&format!("/orch{path}/backups/{}", segment(id)));
        call.query("repository", from.unwrap_or_default())
            .done()
            .await?;
        output::line(&format!("Removed backup {id:.12}"))?;
    }
    Ok(())
}
