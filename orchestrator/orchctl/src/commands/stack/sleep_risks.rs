//! What `stack deploy` and `compose up` say about a stack that sleeps.

use orch_api_types::ServiceSpec;

use crate::client::Client;
use crate::commands::image::{self, Engine};
use crate::commands::warn;
use crate::stack::Stack;
use crate::stack::sleep::Risks;

/// Names the risks that the `deployed` services do not have yet.
pub async fn warn_of_risks(client: &Client, stack: &Stack, deployed: &[&ServiceSpec]) {
    let planned = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
    let mut risks = Risks::added(&planned, deployed);
    if !risks.unchecked.is_empty() {
        // Advice must not fail a deployment.
        let engines = image::engines(client).await.unwrap_or_default();
        for spec in planned.iter().chain(deployed) {
            if risks.unchecked.contains(&spec.name) && has_check_in_image(&engines, spec).await {
                risks.unchecked.remove(&spec.name);
            }
        }
    }
    warn(&risks.lines());
}

async fn has_check_in_image(engines: &[Engine], spec: &ServiceSpec) -> bool {
    let reference = spec.task_template.container_spec.image.as_str();
    // An engine does not know a pushed image by the cluster's digest.
    for name in [reference, reference.split('@').next().unwrap_or(reference)] {
        if let Ok(Some((_, image))) = Engine::find(engines, name).await {
            return image.has_health_check();
        }
    }
    false
}
