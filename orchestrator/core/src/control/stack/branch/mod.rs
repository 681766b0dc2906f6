//! Applies `--data-from` and `--egress` when a plan is accepted. All copies are ordered at once,
//! because the volumes of a group must be from one instant, while their services start in turn.

mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use orch_project::Names;
use orch_project::branch::{Branch, BranchRequest, DataSource, Egress};
use orch_project::hint;
use orch_project::labels::ONE_OFF;
use orch_project::record::OwnedVolume;
use orch_project::request::{Operation, Removal};

pub(super) use volumes::places;

use super::record::current_stack;
use crate::control::networking::confinement::{close_egress, drop_routes};
use crate::control::{Actor, ControlError};
use crate::objects::token::stack_of;
use crate::objects::{PlanInput, ServiceSpec, Stack};
use crate::store::{State, Tx};
use crate::volumes::volume_lifecycle::clones;

/// What a plan does because its project is a branch.
#[derive(Debug, Default)]
pub struct Branching {
    /// The source of each volume that it copies.
    pub copies: BTreeMap<String, String>,
    /// What its user should know.
    pub notices: Vec<String>,
}

/// Stores the settings, orders the copies, and adapts the specs in `input`.
pub(super) fn apply(
    tx: &mut Tx<'_>,
    name: &str,
    operation: &Operation,
    input: &mut PlanInput,
) -> Result<Branching, ControlError> {
    if let Operation::Remove(removal) = operation {
        cancel_copies(tx, name, removal);
    }
    let Operation::Deploy(deployment) = operation else {
        return Ok(Branching::default());
    };
    let Some(request) = &deployment.branch else {
        return Ok(Branching::default());
    };
    let stack = current_stack(tx, name);
    let Some(source) = &request.source else {
        return end(tx, stack, request).map(|()| Branching::default());
    };
    let mut branching = begin(tx, stack, source, request, input)?;
    check_left_out(tx, name, input)?;
    for service in input.services.values_mut() {
        for host in adapt_to_branch(tx, &mut service.spec)? {
            branching.notices.push(format!(
                "{} does not serve {host}, because a copy takes over no route of {}. To reach the \
                 copy, give it another name",
                service.spec.name, source.stack
            ));
        }
    }
    Ok(branching)
}

/// Makes a spec what its project would deploy. Returns the host names that it has lost.
pub fn adapt_to_branch(state: &State, spec: &mut ServiceSpec) -> Result<Names, ControlError> {
    let stack = stack_of(&spec.labels).and_then(|name| state.stack_by_name(name));
    let Some(branch) = stack.and_then(|stack| stack.record.branch.as_ref()) else {
        return Ok(Names::new());
    };
    close_egress(state, spec)?;
    let sources = branch.earlier_sources.iter().chain([&branch.source.stack]);
    let reserved = sources.flat_map(|name| {
        let record = current_stack(state, name).record;
        record.host_names.into_values().flatten()
    });
    Ok(drop_routes(spec, &reserved.collect()))
}

/// Fails if a closed branch has a service that the deployment would leave able to call out.
fn check_left_out(state: &State, stack: &str, input: &PlanInput) -> Result<(), ControlError> {
    let planned = Names::from_iter(input.services.values().map(|it| it.spec.name.clone()));
    for spec in state.stack_services(stack).map(|service| &service.spec) {
        // A one-off job has the policy of its service.
        if planned.contains(&spec.name) || spec.labels.contains_key(ONE_OFF) {
            continue;
        }
        let mut closed = spec.clone();
        close_egress(state, &mut closed)?;
        if closed != *spec {
            return Err(ControlError::FailedPrecondition(format!(
                "service {} is not part of this deployment, and could still call out with copied \
                 data: deploy it too, remove it, or add \"--egress open\"",
                spec.name
            )));
        }
    }
    Ok(())
}

fn begin(
    tx: &mut Tx<'_>,
    mut stack: Stack,
    source: &DataSource,
    request: &BranchRequest,
    input: &PlanInput,
) -> Result<Branching, ControlError> {
    let actor = Actor {
        token: input.token.clone(),
        rights: input.rights.clone(),
    };
    let actor = actor.current(tx, tx.now())?;
    check_data_source(tx, &actor, &stack, source)?;
    if source.checkpoint.is_some() != request.checkpoint.is_some() {
        return Err(ControlError::invalid(
            "Branch.Checkpoint is needed if the source names a checkpoint, and only then",
        ));
    }
    let specs = input.services.values().map(|service| &service.spec);
    let mut found = volumes::survey(tx, &stack, source, request, specs)?;
    let mut copies = BTreeMap::new();
    for new in &found.new {
        actor.authorize_data_source(tx, &source.stack)?;
        actor.authorize_clone(tx, &new.source, &new.name)?;
        if let Some(snapshot) = &new.snapshot {
            actor.authorize_snapshot(tx, snapshot)?;
        }
        copies.insert(new.name.clone(), new.source.clone());
    }
    // A stack in between may be removed, or have lost the routes that the files still have.
    let of_source = current_stack(tx, &source.stack).record.branch;
    let mut earlier_sources = Names::new();
    for known in of_source.iter().chain(&stack.record.branch) {
        earlier_sources.extend(known.earlier_sources.iter().cloned());
        earlier_sources.insert(known.source.stack.clone());
    }
    earlier_sources.retain(|name| *name != source.stack && *name != stack.name);
    let mut operations = stack
        .record
        .branch
        .take()
        .map(|branch| branch.copies)
        .unwrap_or_default();
    for name in operations
        .keys()
        .filter(|name| found.excluded.contains(*name))
    {
        clones::withdraw(tx, name);
    }
    let ordered = clones::order(tx, found.new, Some(source))?;
    if source.checkpoint.is_none() && BTreeSet::from_iter(ordered.values()).len() > 1 {
        found
            .notices
            .push("volumes that no service connects are copied at different instants".to_owned());
    }
    operations.extend(ordered.into_iter().map(|(name, id)| (name, id.into())));
    stack.record.volumes.extend(found.owned);
    stack.record.branch = Some(Branch {
        source: source.clone(),
        earlier_sources,
        egress: request.egress,
        copies: operations,
        checkpoint: request.checkpoint.clone(),
    });
    tx.put(stack);
    Ok(Branching {
        copies,
        notices: found.notices,
    })
}

/// Fails unless a project may become a branch of `source`. One that is so already goes on without
/// the source and without the grant, as long as it needs no further copy.
pub fn check_data_source(
    state: &State,
    actor: &Actor,
    stack: &Stack,
    data: &DataSource,
) -> Result<(), ControlError> {
    let (name, branch, source) = (&stack.name, stack.record.branch.as_ref(), &data.stack);
    if branch.is_some_and(|branch| branch.source.stack == *source) {
        return Ok(());
    }
    actor.authorize_data_source(state, source)?;
    let record = current_stack(state, source).record;
    let refusal = if name == source {
        format!("project {name} cannot copy its own data: name the copy with -p")
    } else if record.services.is_empty() && record.volumes.is_empty() && data.checkpoint.is_none() {
        format!(
            "cannot copy the data of {source}: no such stack, see \"orchctl stack ls\". If it was \
             removed, use {source}@ID with a backup from \"{}\"",
            hint::compose(source, "backup ls")
        )
    } else if branch.is_none() && !stack.record.services.is_empty() {
        // A forgotten -p would otherwise cut production off, and end its backups.
        format!(
            "project {name} is deployed with its own data, and --data-from replaces none: name a \
             new project with -p"
        )
    } else if branch.is_none()
        && let Some(volume) = own_data(state, stack)
    {
        format!(
            "project {name} has its own data in {volume}, and --data-from replaces none: name a \
             new project with -p"
        )
    } else {
        return Ok(());
    };
    Err(ControlError::FailedPrecondition(refusal))
}

/// A volume with data that `down` has left of a project.
fn own_data<'a>(state: &State, stack: &'a Stack) -> Option<&'a String> {
    let has_data = |name: &String, kind: &OwnedVolume| match (state.volume(name), kind) {
        (None, _) | (_, OwnedVolume::External) => false,
        // Tasks also write caches to the directories of their code.
        (Some(volume), OwnedVolume::Directory(_)) => volume.backups.last.is_some(),
        (Some(volume), OwnedVolume::Named(_) | OwnedVolume::Anonymous(_)) => {
            volume.current.is_some()
        }
    };
    let mut volumes = stack.record.volumes.iter();
    Some(volumes.find(|(name, kind)| has_data(name, kind))?.0)
}

fn end(tx: &mut Tx<'_>, mut stack: Stack, request: &BranchRequest) -> Result<(), ControlError> {
    let Some(branch) = stack.record.branch.take() else {
        return Ok(());
    };
    if request.egress == Egress::Closed {
        return Err(ControlError::FailedPrecondition(format!(
            "as an ordinary project, {} could call out with the data of {}: confirm that with \
             \"--egress open\"",
            stack.name, branch.source.stack
        )));
    }
    branch
        .copies
        .keys()
        .for_each(|name| clones::withdraw(tx, name));
    tx.put(stack);
    Ok(())
}

/// A volume cannot be deleted during its operation.
fn cancel_copies(tx: &mut Tx<'_>, stack: &str, removal: &Removal) {
    if let Some(branch) = tx
        .stack_by_name(stack)
        .and_then(|stack| stack.record.branch.clone())
    {
        for name in branch
            .copies
            .keys()
            .filter(|name| removal.volumes.contains(*name))
        {
            clones::cancel(tx, name);
        }
    }
}
