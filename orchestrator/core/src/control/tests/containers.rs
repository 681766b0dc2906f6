//! The names by which users mean the container of a task.

use super::*;
use crate::objects::service::ServiceMode;
use crate::objects::{ServiceSpec, Task};

/// Reports that a task runs in a container whose id consists of `digits`, repeated.
fn start(bench: &mut Bench, task: &Task, digits: &str) {
    let mut task = task.clone();
    task.status.container = Some(ContainerStatus {
        id: digits.repeat(32),
        ..ContainerStatus::default()
    });
    bench.report(&task, TaskState::Running);
}

/// Two nodes with `web.1` in the container `a1…` and `web.2` in `a2…`. Returns these tasks.
fn with_web() -> (Bench, Vec<Task>) {
    let mut bench = Bench::with_nodes(2);
    let id = bench.create(service_spec("web", 2));
    let mut tasks: Vec<Task> = bench.wanted(&id).iter().map(|t| Task::clone(t)).collect();
    tasks.sort_by_key(|task| task.slot().cloned());
    start(&mut bench, &tasks[0], "a1");
    start(&mut bench, &tasks[1], "a2");
    (bench, tasks)
}

#[test]
fn dockers_api_finds_containers_but_leaves_names_of_other_objects_alone() {
    let (bench, tasks) = with_web();
    let find = |text: &str| find_container(&bench.state, text).map(|found| &found.id[..2]);
    let name = format!("web.2.{}", tasks[1].id);
    for text in ["web.2", &name, &"a2".repeat(6), &"a2".repeat(32)] {
        assert_eq!(find(text), Some("a2"), "{text}");
    }
    for text in ["web", tasks[1].id.as_str(), "a2a2", "web.3", "web.", ""] {
        assert_eq!(find(text), None, "{text}");
    }
}

#[test]
fn orchctl_also_takes_a_service_and_the_beginning_of_an_id() {
    let (bench, tasks) = with_web();
    let near = tasks[1].node.clone().unwrap();
    let choose = |text: &str| choose_container(&bench.state, text, &near).map(|f| &f.id[..2]);
    assert_eq!(choose("web"), Ok("a2"));
    assert_eq!(choose("a1a1a1"), Ok("a1"));
    assert_eq!(choose(tasks[0].id.as_str()), Ok("a1"));
    assert!(matches!(choose("a"), Err(ControlError::Ambiguous { .. })));
    assert!(matches!(choose("db"), Err(ControlError::NotFound { .. })));
    assert!(choose("").is_err());
}

#[test]
fn slot_means_its_failed_task_until_the_next_one_runs() {
    let (mut bench, tasks) = with_web();
    let failed = bench.task(&tasks[0].id);
    bench.report(&failed, TaskState::Failed);
    let find = |bench: &Bench| find_container(&bench.state, "web.1").unwrap().id[..2].to_owned();
    assert_eq!(find(&bench), "a1");
    bench.advance(Duration::from_secs(5));
    let wanted = bench.wanted(failed.service().unwrap());
    let next = wanted.iter().find(|task| task.slot() == failed.slot());
    start(&mut bench, &Task::clone(next.unwrap()), "b1");
    assert_eq!(find(&bench), "b1");
}

#[test]
fn task_of_a_global_service_is_named_after_its_host() {
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(ServiceSpec {
        mode: ServiceMode::Global,
        ..service_spec("agent", 0)
    });
    let task = Task::clone(&bench.wanted(&id)[0]);
    start(&mut bench, &task, "c1");
    let host = bench.state.node(&bench.node(0)).unwrap().name();
    let name = task_name(&bench.state, &task);
    assert_eq!(name, format!("agent.{host}"));
    assert_eq!(
        find_container(&bench.state, &name).unwrap().task.id,
        task.id
    );
}

#[test]
fn task_whose_node_reports_a_name_as_its_container_has_none() {
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(service_spec("web", 1));
    let task = Task::clone(&bench.wanted(&id)[0]);
    start(&mut bench, &task, "xy");
    assert_eq!(find_container(&bench.state, "web.1"), None);
}

#[test]
fn dockers_api_finds_what_compose_prints_unless_that_could_mean_something_else() {
    use orch_project::labels::{ONE_OFF, PROJECT, RUN_NAME};

    let (mut bench, _) = with_web();
    let mut run = |service: &str, name: &str, digits: &str| {
        let labels = [(ONE_OFF, "True"), (RUN_NAME, name)];
        let mut spec = crate::testing::fixture::with_labels(service_spec(service, 1), &labels);
        let labels = &mut spec.task.container.labels;
        labels.insert(PROJECT.to_owned(), "shop".to_owned());
        let id = bench.create(spec);
        let task = Task::clone(&bench.wanted(&id)[0]);
        start(&mut bench, &task, digits);
        task.id
    };
    let task = run("db-run-1", "seed.v2", "b1");
    let other_id = "ee".repeat(32);
    let taken = ["twice", "twice", "web", "web.3", &other_id];
    for (index, name) in taken.into_iter().enumerate() {
        run(&format!("app-run-{index}"), name, &format!("c{index}"));
    }
    let find = |text: &str| find_container(&bench.state, text).map(|found| &found.id[..2]);
    for text in [task.as_str(), "db-run-1", "seed.v2"] {
        assert_eq!(find(text), Some("b1"), "{text}");
    }
    for text in taken {
        assert_eq!(find(text), None, "{text}");
    }
}
