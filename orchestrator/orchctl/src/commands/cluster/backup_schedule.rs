//! `swarm backup-schedule ...`

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{
    BackupSchedule, BackupScheduleSpec, ListedSwarmSnapshot, PruneSwarmSnapshots,
    SwarmSnapshotOwner as Owner,
};

use crate::args::BackupScheduleCommand;
use crate::client::{self, Client};
use crate::commands::backup::read_as_base64;
use crate::commands::inspect::print_formatted;
use crate::{input, output, view};

const PATH: &str = "/swarm/backup-schedule";

pub async fn run(client: &Client, command: BackupScheduleCommand) -> Result<()> {
    match command {
        BackupScheduleCommand::Set {
            repository_file,
            schedule,
            keep,
        } => {
            let spec = BackupScheduleSpec {
                repository: read_as_base64(&repository_file)?,
                schedule,
                keep: keep.unwrap_or_default(),
            };
            show_saved(&client.post_orch(PATH).body(&spec)?.json().await?)?;
            output::line(&view::keep_repository_file(&repository_file))?;
        }
        BackupScheduleCommand::Show(args) => {
            let text = client.get_orch(PATH).text().await?;
            if let Some(format) = &args.format {
                return print_formatted(&text, format);
            }
            let schedule = client::decode(&text)?;
            output::print(&view::backup_schedule(&schedule, Timestamp::now()))?;
        }
        BackupScheduleCommand::Run => {
            show_saved(&client.post_orch(&format!("{PATH}/run")).json().await?)?;
        }
        BackupScheduleCommand::Snapshots { format, quiet } => {
            list(&snapshots(client).await?, format.as_deref(), quiet)?;
        }
        BackupScheduleCommand::PruneSnapshots { writer, yes } => {
            prune(client, writer.as_deref(), yes).await?;
        }
        BackupScheduleCommand::Rm => {
            client.delete(&format!("/orch{PATH}")).done().await?;
            output::line("Backup schedule removed. Its snapshots stay in the repository.")?;
        }
    }
    Ok(())
}

async fn snapshots(client: &Client) -> Result<Vec<ListedSwarmSnapshot>> {
    Ok(client.get_orch(&format!("{PATH}/snapshots")).json().await?)
}

fn list(snapshots: &[ListedSwarmSnapshot], format: Option<&str>, quiet: bool) -> Result<()> {
    let rows = view::swarm_snapshot_rows(snapshots);
    Ok(output::list(
        &view::SWARM_SNAPSHOTS.render(&rows, format, quiet)?,
    )?)
}

async fn prune(client: &Client, writer: Option<&str>, yes: bool) -> Result<()> {
    let mut doomed = snapshots(client).await?;
    doomed.retain(|snapshot| match (snapshot.owner, writer) {
        (Owner::Inherited | Owner::OtherCopy, Some(id)) => snapshot.writer.starts_with(id),
        (Owner::Inherited, None) => true,
        (Owner::OtherCopy, None) | (Owner::Own | Owner::OtherSwarm, _) => false,
    });
    match (doomed.first(), writer) {
        (None, None) => return Ok(output::line("No snapshot is inherited.")?),
        (None, Some(id)) => bail!(
            "writer {id} has no snapshot that this swarm can remove: see \"orchctl swarm \
             backup-schedule snapshots\""
        ),
        (Some(first), Some(id)) => ensure!(
            doomed.iter().all(|other| other.writer == first.writer),
            "writer {id} is ambiguous: give more of its ID"
        ),
        // In a rehearsal without the flag, the inherited snapshots are production's.
        (Some(_), None) => {
            let flags = doomed
                .iter()
                .map(|snapshot| format!("--writer {:.12}", snapshot.writer));
            bail!(
                "nothing was removed: if this swarm was restored from one that is still running, \
                 that needs the inherited snapshots. Otherwise, name their writer with {}",
                Vec::from_iter(BTreeSet::from_iter(flags)).join(" or ")
            )
        }
    }
    list(&doomed, None, false)?;
    let question = "Remove these snapshots for good? Their swarm must no longer need them. [y/N] ";
    ensure!(
        yes || input::agreed(question)?,
        "nothing was removed: answer with y, or pass --yes"
    );
    let request = PruneSwarmSnapshots {
        snapshots: doomed.into_iter().map(|snapshot| snapshot.id).collect(),
    };
    client
        .post_orch(&format!("{PATH}/prune"))
        .body(&request)?
        .done()
        .await?;
    Ok(output::line(&format!(
        "Removed snapshots: {}",
        request.snapshots.len()
    ))?)
}

fn show_saved(schedule: &BackupSchedule) -> Result<()> {
    let snapshot = schedule.last.clone().unwrap_or_default();
    let id = view::short_snapshot(&snapshot);
    output::line(&format!("Saved the swarm as snapshot {id}."))?;
    if let Some(warning) = view::missing_artifacts(&snapshot) {
        output::diagnostic(&warning);
    }
    if !schedule.retention_error.is_empty() {
        let error = &schedule.retention_error;
        output::diagnostic(&format!("Warning: old snapshots remain: {error}"));
    }
    Ok(())
}
