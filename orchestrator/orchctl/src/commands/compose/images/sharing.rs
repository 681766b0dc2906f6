//! Keeps a branch from pushing its build under the name of another project's image.

use anyhow::Result;

use crate::client::Client;
use crate::model::Service;
use crate::project::Project;
use crate::stack::NAMESPACE;

/// A refusal for each such image. The other service would get it with its next update. The push
/// comes before the plan, so the leader cannot refuse this with the rest.
pub async fn shared_with_others(client: &Client, project: &Project) -> Result<Vec<String>> {
    let common = project.common_images();
    if common.is_empty() {
        return Ok(Vec::new());
    }
    let mut others: Vec<Service> = client.get("/services").json().await?;
    others.retain(|other| other.spec.labels.get(NAMESPACE) != Some(&project.name));
    let refusal = |(image, key): (&str, &str)| {
        let user = others.iter().find(|other| {
            let reference = &other.spec.task_template.container_spec.image;
            reference.split('@').next() == Some(image)
        })?;
        Some(format!(
            "services.{key}.image: this branch would replace {image}, which service {} runs. \
             Remove that key, or put ${{COMPOSE_PROJECT_NAME}} into the name",
            user.spec.name
        ))
    };
    Ok(common.into_iter().filter_map(refusal).collect())
}
