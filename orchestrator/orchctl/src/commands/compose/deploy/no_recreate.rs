//! `up --no-recreate`: creates, starts and scales services, but changes no deployed one.

use orch_project::request::Operation;

use crate::commands::compose::plans::Submission;

/// Gives each deployed service its own spec back, with the requested number of replicas.
pub fn keep_deployed(submission: &mut Submission) {
    for (name, spec) in &mut submission.specs {
        let Some(deployed) = submission.project.services.get(name) else {
            continue;
        };
        let requested = std::mem::replace(spec, deployed.spec.clone()).mode;
        if requested.replicated.is_some() && spec.mode.replicated.is_some() {
            spec.mode = requested;
        }
        // The leader would give it the new versions of these.
        let (container, resources) = (
            &spec.task_template.container_spec,
            &mut submission.resources,
        );
        for secret in &container.secrets {
            resources
                .secrets
                .retain(|it| it["Name"] != secret.secret_name);
        }
        for config in &container.configs {
            resources
                .configs
                .retain(|it| it["Name"] != config.config_name);
        }
    }
    if let Operation::Deploy(deployment) = &mut submission.request.operation {
        deployment.recreated.clear();
    }
}
