//! `up --data-from` and `--egress`. The leader chooses the volumes and confines the services; the
//! client adds what only the project's files say.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use orch_api_types::orch::NodeVolume;
use orch_common::labels::http::PREFIX;
use orch_project::branch::{BranchRequest, Egress};

use crate::args::{ComposeUp, DataFrom};
use crate::client::{Client, segment};
use crate::commands::compose::data::files::Deployed;
use crate::commands::compose::stored::StoredProject;
use crate::commands::volume::await_copy;
use crate::output;
use crate::project::Project;
use crate::stack::Stack;

/// The request that follows from the flags and the stored settings. `None` for an ordinary project.
fn request(
    args: &ComposeUp,
    stored: &StoredProject,
    project: &Project,
) -> Result<Option<BranchRequest>> {
    let known = stored.record.branch.as_ref();
    let source = match (&args.data_from, known) {
        (Some(DataFrom::Source(source)), _) => Some(source.clone()),
        (None, Some(known)) => Some(known.source.clone()),
        (Some(DataFrom::Off), Some(_)) => None,
        (_, None) if args.egress == Some(Egress::Closed) => {
            bail!("--egress closed needs --data-from: restrict other projects with orch.policy.to")
        }
        (_, None) => return Ok(None),
    };
    let has_verdict = args.exit_code_from.is_some()
        || args.abort_on_container_exit
        || args.abort_on_container_failure;
    Ok(Some(BranchRequest {
        source,
        egress: args
            .egress
            .or(known.map(|known| known.egress))
            .unwrap_or_default(),
        excluded: project.services_without_copies(),
        is_drill: args.data_from.is_some() && (has_verdict || stored.services.is_empty()),
        ..BranchRequest::default()
    }))
}

/// Completes that request with the source's data directories. Appends the volumes that their copies
/// will be to `deployed`, so that the directories count as data from the first deployment on.
pub async fn prepare(
    client: &Client,
    args: &ComposeUp,
    stored: &StoredProject,
    project: &mut Project,
    deployed: &mut Deployed,
) -> Result<Option<BranchRequest>> {
    let Some(mut request) = request(args, stored, project)? else {
        return Ok(None);
    };
    let Some(source) = &request.source else {
        return Ok(Some(request));
    };
    project.disable_protection();
    let path = format!("/stacks/{}/data-source", segment(&project.name));
    let mut volumes: Vec<NodeVolume> = if source.checkpoint.is_some() {
        // A name may stand for a newer checkpoint by now, or for none.
        let mut known = stored.record.branch.iter();
        let known = known.find(|known| known.source == *source && !request.is_drill);
        let checkpoint = match known.and_then(|known| known.checkpoint.clone()) {
            Some(checkpoint) => checkpoint,
            None => {
                let call = client.get_orch(&format!("{path}/checkpoint"));
                call.query("source", &source.to_string()).json().await?
            }
        };
        let saved = request.checkpoint.insert(checkpoint).snapshots.iter();
        let copies = saved.map(|snapshot| NodeVolume {
            name: snapshot.volume.replacen(&source.stack, &project.name, 1),
            ..NodeVolume::default()
        });
        copies.collect()
    } else {
        let call = client.get_orch(&path);
        call.query("source", &source.stack).json().await?
    };
    volumes.retain(|volume| project.copies_directory(volume));
    request.directories = volumes.iter().map(|volume| volume.name.clone()).collect();
    volumes.retain(|volume| deployed.volumes.iter().all(|own| own.name != volume.name));
    deployed.volumes.extend(volumes);
    Ok(Some(request))
}

/// A stack for the check of rights. The leader checks a branch's routes after it has removed those
/// of the source.
pub fn for_rights(mut stack: Stack, request: Option<&BranchRequest>) -> Stack {
    if request.is_some_and(|request| request.source.is_some()) {
        for service in &mut stack.services {
            service
                .spec
                .labels
                .retain(|key, _| !key.starts_with(PREFIX) && !key.starts_with("traefik."));
        }
    }
    stack
}

/// Says what a deployment has copied. It waits for the copies that no task has waited for, such as
/// that of a scheduled job.
pub async fn announce(client: &Client, before: &StoredProject) -> Result<()> {
    let Some(branch) = StoredProject::read(client, &before.name)
        .await?
        .record
        .branch
    else {
        return Ok(());
    };
    let earlier = before.record.branch.as_ref();
    let mut results = BTreeSet::new();
    for (name, id) in &branch.copies {
        if earlier.and_then(|earlier| earlier.copies.get(name)) != Some(id) {
            results.insert(await_copy(client, name, id).await?);
        }
    }
    for result in &results {
        output::line(&format!("Data {result}"))?;
    }
    if branch.egress == Egress::Closed {
        output::diagnostic(&format!(
            "{} is a branch of {}, so it cannot connect to anything outside of its project. To \
             allow that, add \"--egress open\"",
            before.name, branch.source.stack
        ));
    }
    Ok(())
}
