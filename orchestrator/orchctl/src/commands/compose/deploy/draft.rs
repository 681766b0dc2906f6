//! Builds the request that deploys a project, for its dry runs and for its submission.

use anyhow::Result;
use orch_project::Names;
use orch_project::branch::BranchRequest;
use orch_project::request::{Deployment, Operation, Verb};

use crate::args::ResolveImage;
use crate::commands::compose::plans::Submission;
use crate::commands::compose::stored::StoredProject;
use crate::commands::compose::tool::sources::Sources;
use crate::model::Node;
use crate::project::Project;
use crate::stack::Stack;

/// All that a deployment is made from.
pub struct Draft<'a> {
    pub project: &'a Project,
    pub stack: &'a Stack,
    pub sources: &'a Sources,
    pub stored: &'a StoredProject,
    /// The services to remove, by their names in the cluster.
    pub orphans: &'a [String],
    /// See [`Deployment::ended_imports`].
    pub ended_imports: &'a Names,
    pub branch: Option<&'a BranchRequest>,
    pub home: Option<&'a Node>,
    /// For `run`: the name in the cluster of its service. That is checked, and its volumes get
    /// their data, but only its dependencies are deployed.
    pub one_off: Option<&'a str>,
}

impl Draft<'_> {
    /// Completes a deployment that has only the command's own options.
    pub fn submission(&self, mut deployment: Deployment) -> Result<Submission> {
        let graph = self.project.graph()?;
        deployment.orphans.extend(self.orphans.iter().cloned());
        deployment.ended_imports.clone_from(self.ended_imports);
        deployment.branch = self.branch.cloned().map(Box::new);
        deployment.settings = self.project.settings();
        deployment.variables = self.sources.of(self.project, self.stack);
        deployment.home = self.home.map(|node| node.id.clone());
        deployment.chosen_data = self.project.chosen_data();
        if let Some(name) = self.one_off {
            deployment.verb = Verb::Run;
            deployment.awaited = graph.0.get(name).cloned().unwrap_or_default();
        }
        let (stored, resolve) = (self.stored.clone(), ResolveImage::Never);
        let mut submission = Submission::deploying(stored, self.stack, deployment, graph, resolve);
        if let Some(name) = self.one_off
            && let Operation::Deploy(deployment) = &mut submission.request.operation
        {
            deployment.services.remove(name);
        }
        submission.with_logins()
    }
}
