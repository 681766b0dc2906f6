//! `stack ...`

mod config;
mod deploy;
pub(super) mod files;
pub(super) mod notices;
pub(super) mod objects;
pub mod remade;
pub(super) mod rights;
pub(super) mod sleep_risks;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use jiff::Timestamp;
use orch_api_types::orch::Sleep;
use orch_common::labels::sleep::AFTER;
use serde_json::{Value, json};

use super::service::{TaskQuery, list as list_services, print_tasks};
use super::{each, fail_with, filters, service_logs};
use crate::args::{ListFlags, StackCommand, StackPs};
use crate::client::{Client, segment};
use crate::model::Task;
use crate::progress::{sleep, snapshot};
use crate::stack::NAMESPACE;
use crate::{output, view};
use objects::{objects, of};

/// Time between questions to the daemon whether a stack's tasks have ended.
const POLL: Duration = Duration::from_millis(200);

pub async fn run(client: &Client, command: StackCommand) -> Result<()> {
    match command {
        StackCommand::Deploy(args) => deploy::run(client, &args).await,
        StackCommand::Ls { format } => list(client, format.as_deref()).await,
        StackCommand::Ps(args) => tasks(client, &args).await,
        StackCommand::Services { list, stack } => services_of(client, list, &stack).await,
        StackCommand::Logs { flags, stack } => {
            let services = Vec::from_iter(objects(client, "/services", &stack).await?.into_keys());
            ensure!(!services.is_empty(), "nothing found in stack: {stack}");
            service_logs::run_all(client, services, None, &flags).await
        }
        StackCommand::Rm { stacks, detach } => {
            let mut failures = Vec::new();
            for stack in &stacks {
                let detach = detach.unwrap_or(true);
                let removing = async {
                    if super::compose::removal::down::remove_if_project(client, stack).await? {
                        return Ok(());
                    }
                    remove(client, stack, detach).await
                };
                failures.extend(Box::pin(removing).await.err());
                if failures
                    .iter()
                    .any(|error: &anyhow::Error| error.is::<super::compose::plans::Interrupted>())
                {
                    break;
                }
            }
            fail_with(failures.iter().map(ToString::to_string).collect())
        }
        StackCommand::Sleep { names, force } => {
            each(&names.stacks, async |name| {
                sleep::fall_asleep(client, name, force).await?;
                Ok(format!("{name} is asleep"))
            })
            .await
        }
        StackCommand::Wake(args) => {
            each(&args.stacks, async |name| {
                sleep::wake(client, name).await?;
                Ok(format!("{name} is awake"))
            })
            .await
        }
        StackCommand::Config {
            files,
            skip_interpolation,
        } => config::run(&files, !skip_interpolation),
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

async fn list(client: &Client, format: Option<&str>) -> Result<()> {
    let filters = json!({ "label": { NAMESPACE: true } }).to_string();
    let call = client.get("/services").query("filters", &filters);
    let services: Vec<Value> = call.json().await?;
    let mut stacks: BTreeMap<String, usize> = BTreeMap::new();
    for service in &services {
        let stack = text(&service["Spec"]["Labels"][NAMESPACE]);
        *stacks.entry(stack).or_default() += 1;
    }
    let mut groups: Vec<Sleep> = Vec::new();
    if services
        .iter()
        .any(|service| service["Spec"]["Labels"][AFTER].is_string())
    {
        groups = client.get_orch("/sleep").json().await?;
        groups.retain(|sleep| stacks.contains_key(&sleep.name));
    }
    let (listing, rows) = view::stack_list(&stacks, &groups, format);
    output::print(&listing.render(&rows, format, false)?)?;
    if let Some(note) = view::sleeping_memory(&groups).filter(|_| format.is_none()) {
        output::diagnostic(&note);
    }
    Ok(())
}

async fn services_of(client: &Client, mut list: ListFlags, stack: &str) -> Result<()> {
    if objects(client, "/services", stack).await?.is_empty() {
        output::diagnostic(&format!("Nothing found in stack: {stack}"));
        return Ok(());
    }
    list.filters.filter.push(of(stack));
    list_services(client, &list).await
}

async fn tasks(client: &Client, args: &StackPs) -> Result<()> {
    let there = objects(client, "/services", &args.stack).await?;
    ensure!(!there.is_empty(), "nothing found in stack: {}", args.stack);
    let query = TaskQuery {
        filters: &args.filters.filter,
        key: "service",
        ids: there.values().map(|service| text(&service["ID"])).collect(),
    };
    print_tasks(client, query, &args.view, Timestamp::now()).await
}

async fn remove(client: &Client, stack: &str, detach: bool) -> Result<()> {
    let mut any = false;
    let mut failures = Vec::new();
    for (noun, path) in [
        ("service", "/services"),
        ("secret", "/secrets"),
        ("config", "/configs"),
        ("network", "/networks"),
    ] {
        for (name, object) in objects(client, path, stack).await? {
            let id = object["ID"].as_str().or(object["Id"].as_str());
            let id = id.unwrap_or_default();
            any = true;
            if let Err(error) = remove_one(client, (noun, path), &name, id).await {
                failures.push(format!("{noun} {name}: {error}"));
            }
        }
    }
    if !any {
        output::diagnostic(&format!("Nothing found in stack: {stack}"));
    }
    if !failures.is_empty() {
        let failures = failures.join("\n");
        bail!("failed to remove some resources from stack {stack}:\n{failures}");
    }
    match detach || !any {
        true => Ok(()),
        false => until_removed(client, stack).await,
    }
}

/// Waits for the tasks of a removed stack, except on hosts that are down: it is unknown when those
/// end.
async fn until_removed(client: &Client, stack: &str) -> Result<()> {
    loop {
        let down = snapshot::lost_nodes(client).await?;
        let is_known = |task: &Task| !down.contains(task.node_id.as_str());
        if !has_tasks(client, stack, &is_known).await? {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn has_tasks(client: &Client, stack: &str, meant: &impl Fn(&Task) -> bool) -> Result<bool> {
    let filters = filters::encode(&[of(stack)]).unwrap_or_default();
    let tasks: Vec<Task> = client
        .get("/tasks")
        .query("filters", &filters)
        .json()
        .await?;
    let runs = |task: &Task| meant(task) && !task.is_over();
    Ok(tasks.iter().any(runs))
}

async fn remove_one(
    client: &Client,
    (noun, path): (&str, &str),
    name: &str,
    id: &str,
) -> Result<()> {
    output::line(&format!("Removing {noun} {name}"))?;
    let one = format!("{path}/{}", segment(id));
    Ok(client.delete(&one).done().await?)
}
