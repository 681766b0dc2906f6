//! A request for a project, and the leader's dry run of it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use hyper::StatusCode;
use orch_api_types::orch::{PlanRequest, PlanResources, Preview};
use orch_api_types::{Labels, ServiceSpec};
use orch_project::Names;
use orch_project::graph::Graph;
use orch_project::request::{Deployment, Operation, Request};

use crate::args::ResolveImage;
use crate::client::{Client, Error, credentials, segment};
use crate::commands::compose::stored::StoredProject;
use crate::stack::{IMAGE, Stack};
use crate::view::mode_name;

/// A request, with all that it was made from.
pub struct Submission {
    pub project: StoredProject,
    pub request: Request,
    /// The specs of the services that it deploys, by name.
    pub specs: BTreeMap<String, ServiceSpec>,
    /// Their networks, secrets and configs.
    pub resources: PlanResources,
    /// Those of them whose image gets the digest of its tag.
    pub resolve_images: Names,
    /// Their registry logins.
    pub logins: Labels,
    /// `--wait-timeout`: the time after which the plan is canceled.
    pub wait_timeout: Option<Duration>,
    /// The Git commit of the files, for the history.
    pub commit: Option<String>,
    /// Whether the progress of its waits stays hidden.
    pub is_quiet: bool,
}

impl Submission {
    /// A request without specs and timeouts.
    pub fn new(project: StoredProject, operation: Operation, dependencies: Graph) -> Self {
        Self {
            project,
            request: Request {
                operation,
                dependencies,
                stop_timeout_seconds: None,
            },
            specs: BTreeMap::new(),
            resources: PlanResources::default(),
            resolve_images: Names::new(),
            logins: Labels::new(),
            wait_timeout: None,
            commit: None,
            is_quiet: false,
        }
    }

    /// The same request with `--timeout`.
    pub fn with_stop_timeout(mut self, seconds: Option<u32>) -> Self {
        self.request.stop_timeout_seconds = seconds;
        self
    }

    /// Completes a deployment with all services of a stack.
    pub fn deploying(
        project: StoredProject,
        stack: &Stack,
        mut deployment: Deployment,
        dependencies: Graph,
        resolve: ResolveImage,
    ) -> Self {
        let (mut specs, mut resolve_images) = (BTreeMap::new(), Names::new());
        for service in &stack.services {
            let (name, mut spec) = (&service.name, service.spec.clone());
            let mut resolves = resolve != ResolveImage::Never;
            if let Some(old) = project.services.get(name) {
                if mode_name(&old.spec.mode) == mode_name(&spec.mode) {
                    resolves = keep_what_is_known(&mut spec, &old.spec, resolve);
                } else {
                    deployment.recreated.insert(name.clone());
                }
            }
            if resolves {
                resolve_images.insert(name.clone());
            }
            specs.insert(name.clone(), spec);
            deployment.services.insert(name.clone());
        }
        Self {
            specs,
            resources: stack.resources(),
            resolve_images,
            ..Self::new(project, Operation::Deploy(deployment), dependencies)
        }
    }

    /// Adds the logins that Docker has stored for the images of its specs.
    pub fn with_logins(mut self) -> Result<Self> {
        for (name, spec) in &self.specs {
            if let Some(login) = credentials(&spec.task_template.container_spec.image)? {
                self.logins.insert(name.clone(), login);
            }
        }
        Ok(self)
    }

    /// What it would do, or why it would be refused.
    pub async fn preview(&self, client: &Client) -> Result<Preview> {
        let call = client.post_orch(&format!("/stacks/{}/preview", segment(&self.project.name)));
        match call.body(&self.body())?.json().await {
            // These lines are listed together with the client's own.
            Err(Error::Daemon {
                status: StatusCode::BAD_REQUEST,
                message,
                ..
            }) => bail!(message),
            preview => Ok(preview?),
        }
    }

    pub(super) fn body(&self) -> PlanRequest<&ServiceSpec> {
        PlanRequest {
            version: self.project.version,
            request: self.request.clone(),
            services: self.specs.values().collect(),
            resources: self.resources.clone(),
            resolve_images: self.resolve_images.clone(),
            registry_auth: self.logins.clone(),
            commit: self.commit.clone(),
        }
    }
}

/// Keeps what the files do not define, so that tasks without changes are not replaced. Returns
/// whether the manager is to resolve the image's tag to a digest.
fn keep_what_is_known(spec: &mut ServiceSpec, before: &ServiceSpec, resolve: ResolveImage) -> bool {
    let is_same_image = before.labels.get(IMAGE) == spec.labels.get(IMAGE);
    let (task, before) = (&mut spec.task_template, &before.task_template);
    task.force_update = before.force_update;
    let resolve = match resolve {
        ResolveImage::Always => true,
        ResolveImage::Changed => !is_same_image,
        ResolveImage::Never => false,
    };
    if is_same_image && !resolve {
        task.container_spec
            .image
            .clone_from(&before.container_spec.image);
        // The manager got them together with the digest.
        let platforms = &before.placement.platforms;
        task.placement.platforms.clone_from(platforms);
    }
    resolve
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn image_that_is_not_resolved_again_keeps_its_digest_and_platforms() {
        let read = |spec: Value| -> ServiceSpec { serde_json::from_value(spec).unwrap() };
        let before = read(json!({
            "Labels": { IMAGE: "redis" },
            "TaskTemplate": {
                "ContainerSpec": { "Image": "redis@sha256:ab" },
                "Placement": { "Platforms": [{ "OS": "linux" }] },
                "ForceUpdate": 2,
            },
        }));
        let file = |image: &str| {
            let container = json!({ "ContainerSpec": { "Image": image } });
            read(json!({ "Labels": { IMAGE: image }, "TaskTemplate": container }))
        };
        for (image, resolve, asks) in [
            ("redis", ResolveImage::Always, true),
            ("redis", ResolveImage::Changed, false),
            ("redis", ResolveImage::Never, false),
            ("nginx", ResolveImage::Changed, true),
            ("nginx", ResolveImage::Never, false),
        ] {
            let mut spec = file(image);
            assert_eq!(keep_what_is_known(&mut spec, &before, resolve), asks);
            let mut expected = file(image);
            expected.task_template.force_update = 2;
            if image == "redis" && !asks {
                expected.task_template = before.task_template.clone();
            }
            assert_eq!(spec, expected, "{image} {resolve:?}");
        }
    }
}
