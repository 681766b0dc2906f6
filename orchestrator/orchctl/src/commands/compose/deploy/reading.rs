//! Reads a project as the stack that it becomes.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use orch_common::labels::namespace::NETWORK;
use orch_stack_file::Document;

use super::check::Problems;
use super::secrets;
use crate::commands::fail_with;
use crate::project::{NO_NETWORK, Plan, Project};
use crate::stack::{self, Stack};

/// Reads the stack file that a project has become.
pub fn read_stack(project: &Project, document: &Document) -> Result<Stack> {
    let source = stack::Project {
        name: &project.name,
        profiles: &[],
        // Compose has resolved all that are set.
        variables: &|_| None,
        read: &crate::input::read_small_file,
    };
    let mut stack = stack::read(document, &source).map_err(|fault| anyhow!(fault.words))?;
    // Whatever a stack would drop is an error here.
    fail_with(
        stack
            .warnings
            .iter()
            .map(|warning| warning.words.clone())
            .collect(),
    )?;
    let files = stack.secrets.iter_mut().chain(&mut stack.configs);
    files.for_each(secrets::allow_empty);
    let mut used = Vec::new();
    for task in stack
        .services
        .iter_mut()
        .map(|service| &mut service.spec.task_template)
    {
        let labels = &task.container_spec.labels;
        if labels.contains_key(NO_NETWORK) || labels.contains_key(NETWORK) {
            task.networks.clear();
        }
        used.extend(task.networks.iter().map(|network| network.target.clone()));
    }
    stack
        .networks
        .retain(|network| used.contains(&network.name));
    Ok(stack)
}

/// The stack of the `selected` services. If it has `problems`, only as much of it as is valid.
pub fn read_valid_part(
    project: &Project,
    plan: &Plan,
    selected: &BTreeSet<String>,
    problems: &mut Problems,
) -> Option<Stack> {
    let read = |project: &Project, names: &BTreeSet<String>| {
        read_stack(project, &project.stack(names, plan)?)
    };
    problems.note(read(project, selected)).or_else(|| {
        let (mut project, mut valid) = (project.clone(), selected.clone());
        problems
            .extend(project.salvage(&mut valid, &|project, names| read(project, names).map(drop)));
        valid
            .first()
            .and_then(|_| problems.note(read(&project, &valid)))
    })
}
