//! `compose logs`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::Cluster;
use super::replicas::{Snapshot, slot_of};
use super::target::Target;
use crate::args::{ComposeLogs, LogFlags};
use crate::commands::service_logs;
use crate::commands::services::task_logs::{MAX_STREAMS, TaskLogs};
use crate::model::{Service, Task};
use crate::progress::snapshot::lost_nodes;
use crate::spec::schedule;

/// The time between two looks for new tasks, or for lost nodes.
const POLL: Duration = Duration::from_secs(1);

/// As in Compose, both streams of a task go to stdout, and `--follow` ends with the last task.
pub async fn run(cluster: &Cluster, target: &Target, args: &ComposeLogs) -> Result<()> {
    let mut services = cluster.shown(target).await?;
    services.retain(|key, _| target.selection.includes(key));
    let names = Vec::from_iter(services.values().map(|service| service.spec.name.clone()));
    let flags = LogFlags {
        joins_streams: true,
        ..flags(args)
    };
    if !args.follow && args.index.is_none() {
        return service_logs::run_all(&cluster.client, &names, &flags).await;
    }
    let mut snapshot = Snapshot::of(cluster, services).await?;
    let slot = chosen_slot(&snapshot, args)?;
    let is_chosen = |task: &Task| slot.is_none_or(|slot| task.slot == slot);
    snapshot.tasks.retain(is_chosen);
    if snapshot.tasks.iter().filter(|task| !task.is_over()).count() > MAX_STREAMS {
        return service_logs::run_all(&cluster.client, &names, &flags).await;
    }
    let mut logs = TaskLogs::start(&cluster.client, flags)?;
    names.iter().for_each(|name| logs.add_failed(name, slot));
    snapshot.tasks.iter().for_each(|task| logs.add(task, false));
    let is_scheduled = |service: &Service| schedule::is_asked(&service.spec.labels);
    while args.follow
        && (snapshot.services.values().any(is_scheduled) || !snapshot.has_ended(cluster).await?)
    {
        tokio::select! {
            ended = logs.ended() => return ended,
            () = tokio::time::sleep(POLL) => {}
        }
        let is_meant = |key: &str, _: &Service| target.selection.includes(key);
        snapshot = Snapshot::read(cluster, &target.project, is_meant).await?;
        snapshot.tasks.retain(is_chosen);
        snapshot.tasks.iter().for_each(|task| logs.add(task, true));
    }
    finish(cluster, logs, &snapshot.tasks).await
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

/// Waits until the logs of the ended `tasks` are written to their ends, and the others as far as
/// they go. Only a node that is down can cut one short, and then the log says so.
pub async fn finish(cluster: &Cluster, mut logs: TaskLogs, tasks: &[Task]) -> Result<()> {
    logs.close();
    for task in tasks.iter().filter(|task| !task.is_over()) {
        logs.cut(task);
    }
    loop {
        tokio::select! {
            ended = logs.ended() => return ended,
            () = tokio::time::sleep(POLL) => {}
        }
        // The streams themselves report a manager that is gone.
        let lost = lost_nodes(&cluster.client).await.unwrap_or_default();
        for task in tasks.iter().filter(|task| lost.contains(&task.node_id)) {
            logs.cut(task);
        }
    }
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
