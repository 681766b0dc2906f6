//! `stats`: the resources that tasks use. Named tasks are followed at their engines, until their
//! containers are gone. For a service or the cluster, the figures are the leader's samples.

use std::{cell::RefCell, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use orch_api_types::orch::Usage;

use crate::commands::task::{self, flag};
use crate::{
    args::Stats,
    client::{Client, decode, json_lines},
    format::Row,
    output, view,
};

/// The engines send a sample each second.
const INTERVAL: Duration = Duration::from_secs(1);
/// Nodes send a sample at most this often.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Moves the cursor to the top of the screen, and clears everything below it.
const CLEAR: &str = "\x1b[H\x1b[J";

pub async fn run(client: &Client, args: &Stats) -> Result<()> {
    match args.tasks.is_empty() {
        true => of_cluster(client, args).await,
        false => of_named(client, args).await,
    }
}

async fn of_cluster(client: &Client, args: &Stats) -> Result<()> {
    ensure!(
        args.service.as_deref() != Some(""),
        "the service name is empty"
    );
    let clear = if output::is_live() && !args.no_stream {
        CLEAR
    } else {
        ""
    };
    loop {
        let call = client.get_orch("/usage").query("tasks", "true");
        let call = call.query("service", args.service.as_deref().unwrap_or_default());
        let usage: Usage = call.json().await?;
        let rows = view::task_usage_rows(usage.tasks, !args.no_trunc);
        let table = view::TASK_USAGE.render(&rows, args.format.as_deref(), false)?;
        output::print(&format!("{clear}{table}"))?;
        if args.no_stream {
            return Ok(());
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

async fn of_named(client: &Client, args: &Stats) -> Result<()> {
    let mut paths = Vec::new();
    for task in &args.tasks {
        paths.push(task::locate(client, task).await?);
    }
    // The last sample of each task.
    let rows: RefCell<Vec<Option<Row>>> = RefCell::new(vec![None; paths.len()]);
    let read = async |(place, (task, path)): (usize, (&String, &String))| {
        let call = client.get(&format!("{path}/stats"));
        let samples = call.query("stream", flag(!args.no_stream)).stream().await?;
        let read = json_lines(samples, |line| {
            let row = view::stats_row(task, &decode(line)?, !args.no_trunc);
            rows.borrow_mut()[place] = Some(row);
            anyhow::Ok(())
        });
        read.await
            .with_context(|| format!("cannot read the statistics of {task}"))?;
        if !args.no_stream {
            rows.borrow_mut()[place] = None;
        }
        anyhow::Ok(())
    };
    let reading = try_join_all(args.tasks.iter().zip(&paths).enumerate().map(read));
    let table = || {
        let rows: Vec<Row> = rows.borrow().iter().flatten().cloned().collect();
        view::STATS.render(&rows, args.format.as_deref(), false)
    };
    if args.no_stream {
        reading.await?;
        return Ok(output::print(&table()?)?);
    }
    let clear = if output::is_live() { CLEAR } else { "" };
    let showing = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            output::print(&format!("{clear}{}", table()?))?;
        }
    };
    tokio::select! {
        read = reading => read.map(drop),
        failed = showing => failed,
    }
}
