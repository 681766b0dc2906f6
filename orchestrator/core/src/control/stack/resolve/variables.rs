//! Refuses a deployment from a checkout that lacks the variables of the deployed one.

use std::collections::BTreeMap;

use orch_project::Names;
use orch_project::request::Deployment;
use orch_project::variables::{KnownVariables, Variables};

use crate::objects::{PlanInput, ServiceSpec, Stack};
use crate::store::State;

/// Stores where the variables come from. Returns a refusal for each one that would become blank.
pub(super) fn follow(
    state: &State,
    stack: &mut Stack,
    deployment: &Deployment,
    input: &PlanInput,
) -> Vec<String> {
    let (mut unset, mut refusals) = (BTreeMap::<String, Vec<&str>>::new(), Vec::new());
    for name in &deployment.services {
        let Some((new, planned)) = deployment.variables.get(name).zip(input.services.get(name))
        else {
            continue;
        };
        let known = stack.record.variables.entry(name.clone()).or_default();
        if let Some(deployed) = state.stack_service(&stack.name, name) {
            for variable in &known.assigned & &new.unset {
                unset.entry(variable).or_default().push(name);
            }
            refusals.extend(lost_with_file(known, new, &deployed.spec, &planned.spec));
        }
        known.follow(new);
    }
    refusals.extend(unset.into_iter().map(|(variable, services)| {
        format!(
            "{variable} is not set here, but has a value in the deployed {}: set it in the \
             environment or in .env. To blank it on purpose, set \"{variable}=\"",
            services.join(", ")
        )
    }));
    refusals
}

/// A commit that removes an `env_file` drops its variables on purpose.
fn lost_with_file(
    known: &KnownVariables,
    new: &Variables,
    deployed: &ServiceSpec,
    planned: &ServiceSpec,
) -> Option<String> {
    if !known.files.paths.is_subset(&new.files.paths) {
        return None;
    }
    let (before, after) = (
        deployed.task.container.variables(),
        planned.task.container.variables(),
    );
    let is_lost = |name: &&String| {
        before
            .get(name.as_str())
            .is_some_and(|value| !value.is_empty())
            && !after.contains_key(name.as_str())
    };
    let lost = Names::from_iter(known.files.names.iter().filter(is_lost).cloned());
    (!lost.is_empty()).then(|| {
        format!(
            "{} would lose {}, which this checkout lacks in {}: add the values. To drop a variable \
             on purpose, deploy it once as \"NAME=\"",
            deployed.name,
            Vec::from_iter(lost).join(", "),
            Vec::from_iter(known.files.paths.iter().cloned()).join(", ")
        )
    })
}
