//! Lets `exec` find the task of a `run -d`.

use anyhow::Result;

use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::lifecycle;
use crate::model::Service;
use crate::project::{ONE_OFF, SERVICE, cluster_name};

/// What `exec` asks the cluster for. As in Compose, that is a one-off task of the service `key` if
/// no other one runs.
pub async fn task_for_exec(
    cluster: &Cluster,
    project: &str,
    key: &str,
    index: Option<u64>,
) -> Result<String> {
    let name = cluster_name(project, key);
    if let Some(index) = index {
        return Ok(format!("{name}.{index}"));
    }
    let services = cluster.services(project).await?;
    let is_one_off = |service: &&Service| {
        let labels = &service.spec.task_template.container_spec.labels;
        service.spec.labels.contains_key(ONE_OFF) && labels.get(SERVICE).is_some_and(|it| it == key)
    };
    let one_offs = Vec::from_iter(services.values().filter(is_one_off));
    if one_offs.is_empty() {
        return Ok(name);
    }
    for service in services.get(key).into_iter().chain(one_offs) {
        let tasks = lifecycle::live_tasks(cluster, service).await?;
        if tasks.iter().any(|task| task.status.is_up()) {
            return Ok(service.spec.name.clone());
        }
    }
    Ok(name)
}
