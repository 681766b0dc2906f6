//! `swarm backup-schedule ...`

use anyhow::Result;
use jiff::Timestamp;
use orch_api_types::orch::{BackupSchedule, BackupScheduleSpec};

use crate::args::BackupScheduleCommand;
use crate::client::{self, Client};
use crate::commands::backup::read_as_base64;
use crate::commands::inspect::print_formatted;
use crate::{output, view};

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
        BackupScheduleCommand::Rm => {
            client.delete(&format!("/orch{PATH}")).done().await?;
            output::line("Backup schedule removed. Its snapshots stay in the repository.")?;
        }
    }
    Ok(())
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
