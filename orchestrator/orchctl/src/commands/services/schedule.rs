//! `service run`, and what other commands say about scheduled jobs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use jiff::tz::TimeZone;
use orch_api_types::orch::Run;

use crate::args::ServiceRun;
use crate::client::{Client, segment};
use crate::commands::service::wait;
use crate::model::{Service, Task};
use crate::progress::{self, Wish};
use crate::spec::schedule::is_asked;
use crate::{output, view};

/// `service run`
pub async fn run(client: &Client, args: &ServiceRun) -> Result<()> {
    let path = format!("/services/{}/run", segment(&args.service));
    let run: Run = client.post_orch(&path).json().await?;
    output::line(&args.service)?;
    let wish = Wish::Run(run.job_iteration.index);
    wait(client, &run.id, wish, &args.wait).await
}

/// Says when a service runs next, if orchd runs it on a schedule. The change before has succeeded,
/// so a failure to ask is no error.
pub async fn announce(client: &Client, id: &str, name: &str) {
    if let Ok(Some(at)) = progress::next_run(client, id).await {
        let at = view::local_time(&at, &TimeZone::system());
        output::diagnostic(&format!("{name} runs next at {at}"));
    }
}

/// The ids of the scheduled jobs, if some of these tasks may belong to one.
pub async fn scheduled(client: &Client, tasks: &[Task]) -> Result<BTreeSet<String>> {
    let of_jobs = tasks.iter().filter(|task| task.job_iteration.is_some());
    let ids: BTreeMap<&str, bool> = of_jobs.map(|task| (&*task.service_id, true)).collect();
    if ids.is_empty() {
        return Ok(BTreeSet::new());
    }
    let filters = serde_json::json!({ "id": ids }).to_string();
    let call = client.get("/services").query("filters", &filters);
    let mut services: Vec<Service> = call.json().await?;
    services.retain(|service| is_asked(&service.spec.labels));
    Ok(services.into_iter().map(|service| service.id).collect())
}

/// What `why` says about the schedule of the service with this name; empty if it has none.
pub async fn summary(client: &Client, name: &str) -> Result<String> {
    let filter = |key: &str, value: &str| serde_json::json!({ key: { value: true } }).to_string();
    let call = client
        .get("/services")
        .query("filters", &filter("name", name));
    let services: Vec<Service> = call.query("status", "true").json().await?;
    // The filter also matches longer names.
    let service = services.iter().find(|service| service.spec.name == name);
    let Some(job) = service.filter(|service| service.schedule().is_some()) else {
        return Ok(String::new());
    };
    let call = client
        .get("/tasks")
        .query("filters", &filter("service", &job.id));
    let tasks: Vec<Task> = call.json().await?;
    Ok(view::schedule_summary(job, &tasks, &TimeZone::system()))
}
