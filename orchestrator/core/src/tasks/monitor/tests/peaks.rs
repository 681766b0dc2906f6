//! What is stored about services, and how rarely.

use super::{Cluster, MIB};
use crate::control;
use crate::objects::service::ServiceMode;
use crate::objects::{Cause, Task};
use crate::store::usage::{NodeSample, TaskSample};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::service_spec;

#[test]
fn peak_is_coarse_and_steady_use_writes_nothing() {
    let mut cluster = Cluster::new(&[100, 100]);
    let web = cluster.deploy(service_spec("web", 2), 300);
    cluster.wait(20);
    assert_eq!(cluster.peak(&web), None, "its tasks are warming up");
    let service = cluster.bench.service(&web);
    cluster.wait(40);
    assert_eq!(cluster.peak(&web), Some(320));
    assert_eq!(cluster.bench.service(&web), service);
    let version = cluster.bench.state.version();
    for size in (0..100).map(|n| 200 + n * 7 % 120) {
        cluster.sizes.insert(web.clone(), size);
        cluster.wait(10);
    }
    assert_eq!(cluster.bench.state.version(), version);
    let removed = cluster.bench.write(|tx| control::remove_service(tx, &web));
    removed.unwrap();
    cluster.wait(60);
    assert_eq!(cluster.bench.state.stats().count(), 0);
}

#[test]
fn peak_falls_after_a_day_or_soon_after_an_update() {
    let mut cluster = Cluster::new(&[100]);
    let web = cluster.run("web", 1, 1024);
    cluster.sizes.insert(web.clone(), 512);
    cluster.skip(12);
    assert_eq!(cluster.peak(&web), Some(1024));
    cluster.skip(12);
    assert_eq!(cluster.peak(&web), Some(512));
    cluster.sizes.insert(web.clone(), 64);
    let updated = cluster
        .bench
        .update(&web, |spec| spec.task.force_update += 1);
    updated.unwrap();
    cluster.wait(60);
    assert_eq!(cluster.peak(&web), Some(512));
    cluster.skip(1);
    assert_eq!(cluster.peak(&web), Some(64));
}

#[test]
fn node_cannot_report_the_tasks_of_another_and_its_figures_expire() {
    let mut cluster = Cluster::new(&[100, 2000]);
    let web = cluster.run("web", 1, 100);
    let (bench, mut usage) = (&cluster.bench, cluster.bench.usage());
    let task = &bench.wanted(&web)[0];
    let huge = TaskSample {
        memory: Some(u64::MAX),
        ..TaskSample::default()
    };
    let sample = NodeSample {
        tasks: [(task.id.clone(), huge)].into(),
        ..NodeSample::default()
    };
    usage.record(&bench.node(1), sample, bench.now);
    assert!(usage.reports()[&bench.node(1)].sample.tasks.is_empty());
    assert_eq!(usage.of_task(task).unwrap().memory, Some(100 * MIB));
    usage.expire(bench.now + std::time::Duration::from_secs(40));
    assert_eq!(usage.of_task(task), None);
}

#[test]
fn restarts_and_oom_kills_are_counted() {
    let mut cluster = Cluster::new(&[100]);
    let web = cluster.run("web", 1, 100);
    for cause in [Cause::Exited, Cause::OutOfMemory] {
        let mut task = Task::clone(&cluster.bench.wanted(&web)[0]);
        task.status.cause = Some(cause);
        cluster.bench.report(&task, TaskState::Failed);
        cluster.wait(10);
    }
    let updated = cluster
        .bench
        .update(&web, |spec| spec.task.force_update += 1);
    updated.unwrap();
    cluster.wait(10);
    let stats = cluster.bench.state.stats_of(&web).unwrap();
    assert_eq!((stats.restarts, stats.oom_kills), (2, 1));
}

#[test]
fn job_has_succeeded_when_its_last_task_completes() {
    let replicated = ServiceMode::ReplicatedJob {
        max_concurrent: 2,
        total_completions: 2,
    };
    for mode in [replicated, ServiceMode::GlobalJob] {
        let (mut cluster, mut spec) = (Cluster::new(&[100, 100]), service_spec("job", 1));
        spec.mode = mode;
        let job = cluster.deploy(spec, 1);
        let bench = &mut cluster.bench;
        let successes = bench.wanted(&job).into_iter().map(|task| {
            bench.report(&task, TaskState::Complete);
            bench.state.stats_of(&job)?.last_success
        });
        assert_eq!(Vec::from_iter(successes), [None, Some(bench.now)]);
    }
}
