//! Describes a plan for the audit log, with the actions of the routes for single objects.

use orch_api_types::orch::PlanAccepted;
use orch_core::control::Command;
use orch_core::control::stack::{DryRun, StackCommand, Submission};
use orch_core::store::State;
use orch_project::plan::{Action, Effect, Kind, Step};
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;

use crate::access::caller::Caller;
use crate::audit::{Change, changed_fields};
use crate::error::ApiError;

/// Hands a request to the leader, and notes its changes. Returns its plan with the warnings.
pub(super) async fn submit(
    manager: &Control,
    caller: &Caller,
    submission: Submission,
) -> Result<PlanAccepted, ApiError> {
    let state = manager.state();
    // If it fails here, the leader refuses it or has a newer state.
    let tried = submission.dry_run(&state, now());
    let rollback = submission.origin.rollback_to.map(|_| Change {
        action: Some("stack.rollback"),
        objects: vec![submission.stack.clone()],
        ..Change::default()
    });
    let command = Command::Stack(StackCommand::Submit(Box::new(submission)));
    let id = caller.run(manager, command).await?.unwrap_or_default();
    let mut warnings = Vec::new();
    if let Ok(tried) = tried {
        let parts = Vec::from_iter(rollback.into_iter().chain(parts(&state, &tried)));
        let mut change = caller.change();
        (change.is_without_effect, change.parts) = (parts.is_empty(), parts);
        warnings = tried.warnings();
    }
    Ok(PlanAccepted { id, warnings })
}

/// One change for each step that is going to have an effect.
fn parts(before: &State, tried: &DryRun) -> Vec<Change> {
    let steps = tried.plan.steps.iter().filter(|step| step.is_required);
    let clones = tried.branching.copies.iter().map(|(name, source)| Change {
        action: Some("volume.clone"),
        objects: vec![source.clone(), name.clone()],
        ..Change::default()
    });
    clones
        .chain(steps.filter_map(|step| part(before, &tried.after, step)))
        .collect()
}

fn part(before: &State, after: &State, step: &Step) -> Option<Change> {
    let mut change = Change {
        objects: vec![step.name.clone()],
        ..Change::default()
    };
    let is_new = step.effect == Some(Effect::Created);
    change.action = Some(match &step.action {
        Action::Provide(Kind::Network) if is_new => "network.create",
        Action::Provide(Kind::Network) => "network.restrict",
        Action::ReplaceNetwork => "network.replace",
        Action::Provide(Kind::Secret) if is_new => "secret.create",
        Action::Provide(Kind::Secret) => "secret.update",
        Action::Provide(Kind::Config) if is_new => "config.create",
        Action::Provide(Kind::Config) => "config.update",
        Action::Deploy { .. } if is_new => "service.create",
        Action::Deploy { .. } | Action::Start | Action::Stop => {
            let (old, new) = (
                before.service_by_name(&step.name)?,
                after.service_by_name(&step.name)?,
            );
            let tasks = |state: &State| state.tasks_of(Some(&old.id)).count();
            change.fields = changed_fields(&old.spec, &new.spec);
            if step.effect != Some(Effect::Unchanged) {
                "service.update"
            } else if old != new || tasks(before) != tasks(after) {
                "service.start"
            } else {
                return None;
            }
        }
        Action::Remove(Kind::Service) => "service.remove",
        Action::Remove(Kind::Secret) => "secret.remove",
        Action::Remove(Kind::Config) => "config.remove",
        Action::Remove(Kind::Network) => "network.remove",
        Action::Remove(Kind::Image) => "image.remove",
        Action::RemoveVolumes(names) => {
            change.objects = names.iter().cloned().collect();
            "volume.remove"
        }
        Action::Await(_)
        | Action::Provide(Kind::Service | Kind::Image)
        | Action::TestTunnels
        | Action::ForgetData
        | Action::ForgetProject
        | Action::Save
        | Action::Stage
        | Action::Replace
        | Action::Install => return None,
    });
    Some(change)
}
