//! `compose wait`.

use anyhow::{Result, ensure};
use jiff::Timestamp;

use crate::advice;
use crate::args::{ComposeDown, ComposeWait, ProjectFlags, StopTimeout};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::removal::down;
use crate::commands::compose::replicas::{POLL, Snapshot, TERMINATED};
use crate::commands::compose::target::Target;
use crate::model::{Service, Task};
use crate::progress::snapshot::lost_nodes;
use crate::project::SERVICE;
use crate::{output, shell};

/// Waits for the tasks that have not ended, and returns the exit code of the last one. If all have
/// ended already, it returns theirs, so that a script cannot miss a short task.
pub async fn run(cluster: &Cluster, flags: &ProjectFlags, args: &ComposeWait) -> Result<()> {
    let target = Target::find(flags, &args.services, false)?;
    // Fails for an unknown name.
    cluster.shown(&target).await?;
    // As in Compose, a service's name also means its one-off tasks.
    let is_named = |key: &str, service: &Service| {
        let labels = &service.spec.task_template.container_spec.labels;
        let named = &target.selection.named;
        named.contains(key) || labels.get(SERVICE).is_some_and(|key| named.contains(key))
    };
    let mut snapshot = Snapshot::read(cluster, &target.project, is_named).await?;
    let mut awaited = Vec::from_iter(snapshot.tasks.iter().filter(|task| !task.is_over()));
    if awaited.is_empty() {
        let services = snapshot.services.values();
        awaited.extend(services.flat_map(|service| snapshot.replicas(service)));
    }
    let mut awaited = Vec::from_iter(awaited.into_iter().map(|task| task.id.clone()));
    ensure!(
        !awaited.is_empty(),
        "no task of {} to wait for: run \"{}\"",
        args.services.join(", "),
        advice::compose("up -d")
    );
    let mut code = 0;
    loop {
        let find = |id: &String| snapshot.tasks.iter().find(|task| task.id == *id);
        let mut ended =
            Vec::from_iter(awaited.extract_if(.., |id| find(id).is_none_or(Task::is_over)));
        ended.sort_by_key(|id| find(id)?.status.timestamp.parse::<Timestamp>().ok());
        for id in ended {
            code = find(&id).and_then(Task::exit_code).unwrap_or(TERMINATED);
            output::line(&format!(
                "container \"{id}\" exited with status code {code}"
            ))?;
        }
        if awaited.is_empty() {
            break;
        }
        for task in awaited.iter().filter_map(find) {
            let is_given_up = matches!(task.desired_state.as_str(), "shutdown" | "remove")
                && lost_nodes(&cluster.client).await?.contains(&task.node_id);
            ensure!(
                !is_given_up,
                "the exit code of task {} is unknown, because its node is down",
                task.id
            );
        }
        tokio::time::sleep(POLL).await;
        snapshot = Snapshot::read(cluster, &target.project, is_named).await?;
    }
    if args.down_project {
        // As in Compose, all of it goes: also orphans, and the services of other profiles.
        let whole = ProjectFlags {
            project_name: Some(target.project),
            profile: vec!["*".to_owned()],
            ..flags.clone()
        };
        let removal = ComposeDown {
            all: false,
            yes: false,
            volumes: false,
            remove_orphans: true,
            rmi: None,
            timeout: StopTimeout::default(),
            services: Vec::new(),
        };
        down::down(cluster, &whole, &removal, false).await?;
    }
    shell::exit_as(code)
}
