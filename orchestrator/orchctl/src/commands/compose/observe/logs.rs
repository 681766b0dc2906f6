//! `compose logs`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_api_types::orch::LogSource;

use crate::args::{ComposeLogs, LogFlags};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::replicas::{Snapshot, slot_of};
use crate::commands::compose::target::Target;
use crate::commands::service_logs;
use crate::commands::services::task_logs::TaskLogs;
use crate::model::{Service, Task};
use crate::spec::schedule;

/// The time between two looks for new services, and for the end of the last task.
const POLL: Duration = Duration::from_secs(1);

/// As in Compose, both streams of a task go to stdout, and `--follow` ends with the last task.
pub async fn run(cluster: &Cluster, target: &Target, args: &ComposeLogs) -> Result<()> {
    let mut services = cluster.shown(target).await?;
    services.retain(|key, _| target.selection.includes(key));
    let flags = LogFlags {
        joins_streams: true,
        ..flags(args)
    };
    let mut snapshot = Snapshot::of(cluster, services).await?;
    let slot = chosen_slot(&snapshot, args)?;
    if !args.follow {
        let ids = Vec::from_iter(snapshot.services.into_values().map(|service| service.id));
        return service_logs::run_all(&cluster.client, ids, slot, &flags).await;
    }
    let mut logs = TaskLogs::start(&cluster.client, flags)?;
    let is_chosen = |task: &Task| slot.is_none_or(|slot| task.slot == slot);
    let is_scheduled = |service: &Service| schedule::is_asked(&service.spec.labels);
    // `--since` and `--tail` do not apply to services that are created later.
    let mut whole = false;
    loop {
        for service in snapshot.services.values() {
            let id = service.id.clone();
            logs.add_service(LogSource { id, slot, whole });
        }
        snapshot.tasks.retain(is_chosen);
        if !snapshot.services.values().any(is_scheduled) && snapshot.has_ended(cluster).await? {
            return logs.finish().await;
        }
        tokio::select! {
            ended = logs.ended() => return ended,
            () = tokio::time::sleep(POLL) => {}
        }
        let is_meant = |key: &str, _: &Service| target.selection.includes(key);
        snapshot = Snapshot::read(cluster, &target.project, is_meant).await?;
        whole = true;
    }
}

fn chosen_slot(snapshot: &Snapshot, args: &ComposeLogs) -> Result<Option<u64>> {
    let Some(index @ 1..) = args.index else {
        return Ok(None);
    };
    ensure!(
        args.services.len() == 1,
        "--index needs exactly one service"
    );
    let missing = || format!("service {} has no replica {index}", args.services[0]);
    let service = snapshot.services.values().next().with_context(missing)?;
    let slot = slot_of(service, args.index);
    ensure!(
        snapshot.tasks.iter().any(|task| Some(task.slot) == slot),
        missing()
    );
    Ok(slot)
}

pub fn flags(args: &ComposeLogs) -> LogFlags {
    LogFlags {
        details: false,
        follow: args.follow,
        joins_streams: false,
        no_resolve: false,
        no_task_ids: true,
        no_trunc: false,
        raw: args.no_log_prefix,
        since: args.since.clone(),
        until: args.until.clone(),
        tail: args.tail.clone().unwrap_or_else(|| "all".to_owned()),
        timestamps: args.timestamps,
    }
}
