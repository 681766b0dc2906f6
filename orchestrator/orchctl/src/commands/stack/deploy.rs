//! `stack deploy`: the leader carries it out like `compose up`, but by Swarm's rules.

use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use orch_project::graph::Graph;
use orch_project::request::{Deployment, Verb};
use tokio::time::Instant;

use super::notices::print_notices;
use super::{files, remade, rights, sleep_risks};
use crate::args::StackDeploy;
use crate::client::Client;
use crate::commands::compose::plans::{self, Submission};
use crate::commands::compose::stored::StoredProject;
use crate::commands::{fail_with, ports, warn};
use crate::model::Service;
use crate::output;
use crate::progress::{self, Followed, Outcome, Wish};
use crate::stack::{self, Project, Stack, full_name};

/// Changes the cluster to what the files describe. If anything in them is refused, nothing changes.
pub async fn run(client: &Client, args: &StackDeploy) -> Result<()> {
    let stack = read(args)?;
    if let Some(caller) = rights::limited_caller(client).await {
        let prefix = full_name(&args.stack, "");
        let key_of = |section: &str, full: &str| {
            format!("{section}.{}", full.strip_prefix(&prefix).unwrap_or(full))
        };
        rights::check((client, &caller), (&args.stack, &stack), Vec::new(), key_of).await?;
    }
    let before = StoredProject::read(client, &args.stack).await?;
    sleep_risks::warn_of_risks(client, &stack, &before.specs()).await;
    ports::confirm(client, &stack.specs(), args.yes).await?;
    let limit = args.wait_timeout.map(|limit| u64::try_from(limit.0));
    let limit = limit.map(|nanos| Duration::from_nanos(nanos.unwrap_or_default()));
    let deadline = limit.map(|limit| Instant::now() + limit);
    plans::run(client, async || request(client, args, &stack, limit).await).await?;
    let after = StoredProject::read(client, &args.stack).await?;
    let mut followed = Vec::new();
    for service in &stack.services {
        if let Some(deployed) = after.services.get(&service.name) {
            print_notices(client, service, &deployed.id).await;
            followed.push(Followed {
                id: &deployed.id,
                name: Some(&service.name),
                wish: wish(before.services.get(&service.name), deployed),
            });
        }
    }
    if args.detach == Some(false) {
        wait_for_all(client, args, followed, deadline).await?;
    }
    Ok(())
}

fn read(args: &StackDeploy) -> Result<Stack> {
    let variables = files::Variables::read(&args.files)?;
    let document = files::load(&args.files, &variables, true)?;
    let project = Project {
        name: &args.stack,
        profiles: &variables.profiles(&args.files),
        variables: &|name| variables.get(name),
        read: &crate::input::read_small_file,
    };
    let stack = stack::read(&document, &project)?;
    warn(&Vec::from_iter(
        stack.warnings.iter().map(ToString::to_string),
    ));
    Ok(stack)
}

async fn request(
    client: &Client,
    args: &StackDeploy,
    stack: &Stack,
    wait_timeout: Option<Duration>,
) -> Result<Submission> {
    let stored = StoredProject::read(client, &args.stack).await?;
    let changes = remade::refusals(&stack.services, &stored.services);
    fail_with(changes.iter().map(ToString::to_string).collect())?;
    let mut graph = Graph::default();
    for service in &stack.services {
        let needs = service.depends_on.iter();
        let needs = needs.map(|(key, need)| (full_name(&args.stack, key), *need));
        graph.0.insert(service.name.clone(), needs.collect());
    }
    let mut deployment = Deployment {
        verb: Verb::Swarm,
        timeout_seconds: wait_timeout.unwrap_or_default().as_secs(),
        ..Deployment::default()
    };
    if args.prune {
        let names = stored.services.keys().cloned();
        deployment.orphans = names.filter(|name| !graph.0.contains_key(name)).collect();
    }
    let submission = Submission {
        wait_timeout,
        is_quiet: args.quiet,
        ..Submission::deploying(stored, stack, deployment, graph, args.resolve_image)
    };
    if args.with_registry_auth {
        return submission.with_logins();
    }
    Ok(submission)
}

/// A rollback continues through an update that keeps the tasks. Then its end is no failure.
fn wish(before: Option<&Service>, after: &Service) -> Wish {
    let Some(before) = before else {
        return Wish::Spec;
    };
    let state = before.update_status.as_ref().map(|it| it.state.as_str());
    if state == Some("rollback_started") && before.spec.task_template == after.spec.task_template {
        return Wish::Rollback;
    }
    Wish::Spec
}

/// Why the command stops waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    Interrupted,
    TimeIsUp,
}

/// Returns on Ctrl-C, or when the time is up.
async fn stop(deadline: Option<Instant>) -> Stop {
    let time_is_up = async {
        match deadline {
            Some(deadline) => tokio::time::sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => Stop::Interrupted,
        () = time_is_up => Stop::TimeIsUp,
    }
}

/// Shows the progress of each service as Docker does, until all have converged.
async fn wait_for_all(
    client: &Client,
    args: &StackDeploy,
    services: Vec<Followed<'_>>,
    deadline: Option<Instant>,
) -> Result<()> {
    let (mut stop, mut failures) = (pin!(stop(deadline)), Vec::new());
    for service in services {
        let name = service.name.unwrap_or(service.id);
        match progress::wait(client, service, args.quiet, stop.as_mut()).await {
            Ok(Outcome::Converged) => {}
            Ok(Outcome::Stopped(Stop::TimeIsUp, last)) => {
                failures.push(format!("{name} was not ready in time: {}", last.overall));
                break;
            }
            Ok(Outcome::Stopped(Stop::Interrupted, _)) => {
                let stack = &args.stack;
                output::diagnostic(&format!(
                    "Operation continuing in background.\n\
                     Use `orchctl stack ps {stack}` to check progress."
                ));
                break;
            }
            Err(error) => failures.push(format!("{name}: {error}")),
        }
    }
    fail_with(failures)
}
