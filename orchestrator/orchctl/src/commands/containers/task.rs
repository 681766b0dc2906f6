//! Finds the container of a task. Also `logs` and `top TASK`, which need little more than that.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use orch_api_types::orch::Located;

use crate::commands::system::unix_time;
use crate::{
    args::Logs,
    client::{Client, DockerConfig, LogStream, environment, segment},
    flags::DetachKeys,
    model::Container,
    output, shell, view,
};

/// The Engine API's path of the container that the user's text names. If the text is not its
/// name, a terminal shows which one the daemon has chosen.
pub async fn locate(client: &Client, typed: &str) -> Result<String> {
    find(client, typed, false).await
}

/// With `latest`, a service without a running task means the one that started last.
async fn find(client: &Client, typed: &str, latest: bool) -> Result<String> {
    anyhow::ensure!(!typed.is_empty(), "the task name is empty");
    let call = client.get_orch(&format!("/containers/{}", segment(typed)));
    let call = call.query("latest", flag(latest));
    let Located {
        container,
        name,
        host,
    } = call.json().await?;
    if name != typed && io::stderr().is_terminal() {
        output::diagnostic(&format!("Using task {name} on {host}"));
    }
    Ok(format!("/containers/{}", segment(&container)))
}

/// The container with this path.
pub async fn inspect(client: &Client, path: &str) -> Result<Container> {
    Ok(client.get(&format!("{path}/json")).json().await?)
}

/// The keys of `--detach-keys`, or else those of docker's configuration, or else the default.
pub fn detach_keys(typed: Option<&DetachKeys>) -> Result<DetachKeys> {
    if let Some(keys) = typed {
        return Ok(keys.clone());
    }
    let config = DockerConfig::locate(&environment)
        .read()
        .unwrap_or_default();
    let keys = config["detachKeys"].as_str().unwrap_or_default().parse();
    keys.context("invalid detachKeys in docker's config.json")
}

/// A switch in a query.
pub fn flag(is_on: bool) -> &'static str {
    if is_on { "1" } else { "0" }
}

/// `logs`
pub async fn logs(client: &Client, args: &Logs) -> Result<()> {
    let path = find(client, &args.task, true).await?;
    let tty = inspect(client, &path).await?.config.tty;
    let mut call = client
        .get(&format!("{path}/logs"))
        .query("stdout", "1")
        .query("stderr", "1")
        .query("follow", flag(args.follow))
        .query("timestamps", flag(args.timestamps))
        .query("details", flag(args.details))
        .query("tail", &args.tail);
    for (key, time) in [("since", &args.since), ("until", &args.until)] {
        if let Some(time) = time {
            call = call.query(key, &unix_time(time, Timestamp::now())?);
        }
    }
    let mut stream = LogStream::new(call.stream().await?, tty);
    while let Some(frame) = stream.next_joined().await? {
        shell::show_frame(&frame)?;
    }
    Ok(())
}

/// `top TASK`
pub async fn processes(client: &Client, task: &str, options: &[String]) -> Result<()> {
    let path = locate(client, task).await?;
    let call = client.get(&format!("{path}/top"));
    let list = call.query("ps_args", &options.join(" ")).json().await?;
    Ok(output::report(&view::processes(&list))?)
}
