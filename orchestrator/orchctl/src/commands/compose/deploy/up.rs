//! `compose up`.

use std::time::Duration;

use anyhow::{Result, anyhow};
use orch_project::Names;
use orch_project::request::{Deployment, Verb};

use super::attached::{Attached, Since};
use super::options::Purpose;
use super::prepare::Prepared;
use super::{branch, dry_run, no_recreate, safeguards};
use crate::args::{ComposeUp, ProjectFlags};
use crate::client::{self};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::data::files::Files;
use crate::commands::compose::history;
use crate::commands::compose::plans::{self, Submission};
use crate::commands::stack::notices::print_notices;
use crate::commands::stack::sleep_risks::warn_of_risks;
use crate::commands::{http, ports, warn};
use crate::spec::schedule;
use crate::view;

pub async fn run(
    cluster: &Cluster,
    flags: &ProjectFlags,
    args: &ComposeUp,
    is_dry_run: bool,
) -> Result<()> {
    let client = &cluster.client;
    if is_dry_run {
        let prepared = Prepared::new(cluster, flags, args, Purpose::DryRun).await?;
        print_warnings(cluster, &prepared).await;
        ports::confirm(client, &prepared.stack.specs(), true).await?;
        dry_run::print(client, &request(&prepared, args)?).await?;
        return prepared.describe();
    }
    let mut latest = None;
    let prepare = async || {
        let mut prepared = Box::pin(Prepared::new(cluster, flags, args, Purpose::Up)).await?;
        print_warnings(cluster, &prepared).await;
        if latest.is_none() {
            ports::confirm(client, &prepared.stack.specs(), args.yes).await?;
        }
        Files::confirm(&args.sync)?;
        prepared.send(cluster).await?;
        let since = Since::now(cluster, &prepared.project.name).await?;
        let (prepared, _) = latest.insert((prepared, since));
        Ok(Submission {
            commit: history::commit(flags),
            ..request(prepared, args)?
        })
    };
    let deployed = plans::run(client, prepare).await;
    let Some((prepared, since)) = &latest else {
        return deployed;
    };
    let is_attached = !args.detach && !args.wait;
    let attached = || Attached::new(cluster, &prepared.project, since, args);
    if let Err(mut error) = deployed {
        if error.is::<plans::Interrupted>() || error.is::<plans::GaveWay>() {
            return Err(error);
        }
        let has_logs = is_attached && !error.is::<client::Error>();
        if let Some(advice) = history::way_back(client, &prepared.stored).await {
            error = anyhow!("{error:#}\n{advice}");
        }
        if has_logs {
            error = Box::pin(attached()?.fail(error)).await;
        }
        return Err(error);
    }
    if prepared.branch.is_some() {
        branch::announce(client, &prepared.stored).await?;
    }
    if args.no_start {
        return prepared.finish(cluster).await;
    }
    announce(cluster, prepared).await?;
    if is_attached {
        Box::pin(attached()?.follow()).await?;
    }
    Ok(())
}

async fn print_warnings(cluster: &Cluster, prepared: &Prepared) {
    warn(&safeguards::warnings(prepared));
    warn_of_risks(&cluster.client, &prepared.stack, &prepared.stored.specs()).await;
}

fn request(prepared: &Prepared, args: &ComposeUp) -> Result<Submission> {
    let mut deployment = Deployment {
        waits_until_ready: args.wait,
        timeout_seconds: args.wait_timeout.unwrap_or_default().into(),
        ..Deployment::default()
    };
    if args.no_start {
        deployment.verb = Verb::Create;
    }
    if args.force_recreate {
        deployment.forced = named(prepared, args)?;
    }
    deployment.successors = safeguards::successors(prepared);
    let mut submission = prepared.draft().submission(deployment)?;
    if args.no_recreate {
        no_recreate::keep_deployed(&mut submission);
    }
    Ok(Submission {
        wait_timeout: args
            .wait_timeout
            .map(|seconds| Duration::from_secs(seconds.into())),
        ..submission.with_stop_timeout(args.timeout.timeout)
    })
}

/// The services on the command line, or else all. As in Compose, their dependencies are not
/// recreated by force.
fn named(prepared: &Prepared, args: &ComposeUp) -> Result<Names> {
    let keys = prepared.project.select(&args.services, false)?;
    Ok(keys
        .iter()
        .map(|key| prepared.project.cluster_name(key))
        .collect())
}

/// Says when jobs run, where the data lives, and which ports and URLs the project has.
async fn announce(cluster: &Cluster, prepared: &Prepared) -> Result<()> {
    let services = &prepared.stack.services;
    let mut published = Vec::new();
    for deployed in cluster.services(&prepared.project.name).await?.values() {
        let Some(service) = services.iter().find(|it| it.name == deployed.spec.name) else {
            continue;
        };
        if schedule::is_asked(&service.spec.labels) {
            print_notices(&cluster.client, service, &deployed.id).await;
        }
        published.extend(view::published_line(deployed));
    }
    prepared.finish(cluster).await?;
    let names = Vec::from_iter(services.iter().map(|service| service.name.clone()));
    warn(&published);
    http::announce(&cluster.client, &names).await;
    Ok(())
}
