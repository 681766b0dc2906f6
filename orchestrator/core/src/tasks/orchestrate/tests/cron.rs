//! Tests of scheduled jobs. The clock of a new bench shows 00:16:40.

use super::*;
use crate::cluster::plan::{Plan, foresee};
use crate::cluster::reconcile::Reconciler;
use crate::monitoring::health::{Condition, Health};
use crate::objects::Hindrance;
use crate::tasks::orchestrate::cron::next_run;
use crate::testing::fixture::with_labels;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
const EACH_MINUTE: (&str, &str) = ("orch.cron", "* * * * *");

fn job(labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = with_labels(with_restart(RestartCondition::None, 0), labels);
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    spec
}

pub(super) fn scheduled(nodes: u8, spec: ServiceSpec) -> (Bench, ServiceId) {
    let mut bench = Bench::with_nodes(nodes);
    let id = bench.create(spec);
    (bench, id)
}

/// Lets time pass, and the nodes obey.
pub(super) fn wait(bench: &mut Bench, span: Duration) {
    bench.advance(span);
    bench.simulate_nodes();
}

pub(super) fn working(bench: &Bench, id: &ServiceId) -> Vec<Arc<Task>> {
    let mut tasks = bench.tasks(id);
    tasks.retain(|task| task.is_serving());
    tasks
}

/// Ends the tasks that work, and returns their number.
pub(super) fn finish(bench: &mut Bench, id: &ServiceId, state: TaskState) -> usize {
    let tasks = working(bench, id);
    for task in &tasks {
        let mut task = Task::clone(task);
        if state == TaskState::Failed {
            task.status.error = "exit 1".to_owned();
        }
        bench.report(&task, state);
    }
    tasks.len()
}

fn at(seconds: u64) -> Timestamp {
    Timestamp::default() + Duration::from_secs(seconds)
}

fn left_out(bench: &Bench, id: &ServiceId) -> Option<(Timestamp, Hindrance)> {
    let left_out = bench.service(id).runs.unwrap().left_out;
    left_out.map(|time| (time.at, time.why))
}

#[test]
fn scheduled_job_is_started_by_its_time_and_by_no_deployment() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    for _ in 0..2 {
        let before = bench.tasks(&id);
        bench.update(&id, |_| {}).unwrap();
        bench.update(&id, new_image).unwrap();
        bench.update(&id, |s| s.task.force_update += 1).unwrap();
        let due = bench.wake_at.unwrap();
        assert_eq!(due.as_nanos() % 60_000_000_000, 0);
        let until_due = due.since(bench.now);
        wait(&mut bench, until_due - Duration::from_nanos(1));
        assert_eq!(bench.tasks(&id), before);
        wait(&mut bench, Duration::from_nanos(1));
        assert_eq!(working(&bench, &id)[0].spec.container.image, "image:2");
        assert_eq!(finish(&mut bench, &id, TaskState::Complete), 1);
    }
}

#[test]
fn update_and_run_do_not_disturb_each_other() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    let mut read = bench.service(&id);
    wait(&mut bench, 20 * SECOND);
    let run = working(&bench, &id);
    new_image(&mut read.spec);
    let updated = bench.write(|tx| control::update_service(tx, &id, read.meta.version, read.spec));
    updated.unwrap();
    wait(&mut bench, SECOND);
    assert_eq!((run.len(), bench.tasks(&id)), (1, run));
}

#[test]
fn scheduled_time_starts_one_run_whichever_manager_leads() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    wait(&mut bench, 20 * SECOND);
    assert_eq!(finish(&mut bench, &id, TaskState::Complete), 1);
    // The same instant, and a clock that is behind and then reaches the time again.
    for second in [1020, 1015, 1020, 900, 960, 1021] {
        let decided = Reconciler::default().step(&bench.state, at(second), &mut bench.entropy);
        assert_eq!(decided, [], "at {second}");
    }
}

#[test]
fn schedule_continues_after_a_clock_that_was_days_ahead() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    wait(&mut bench, 3000 * MINUTE);
    finish(&mut bench, &id, TaskState::Complete);
    bench.now = at(1010);
    wait(&mut bench, SECOND);
    assert_eq!(working(&bench, &id), []);
    wait(&mut bench, 9 * SECOND);
    assert_eq!(working(&bench, &id).len(), 1);
}

#[test]
fn run_is_left_out_while_the_one_before_works() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    wait(&mut bench, 20 * SECOND);
    let first = bench.tasks(&id);
    wait(&mut bench, MINUTE);
    assert_eq!(bench.tasks(&id), first);
    assert_eq!(left_out(&bench, &id), Some((at(1080), Hindrance::Overlap)));
    finish(&mut bench, &id, TaskState::Complete);
    wait(&mut bench, SECOND);
    assert_eq!(working(&bench, &id), [], "it is not made up for");
    wait(&mut bench, MINUTE);
    assert_eq!(working(&bench, &id).len(), 1);
    assert_eq!(left_out(&bench, &id), None);
}

#[test]
fn replacing_run_starts_when_the_one_before_has_stopped() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE, ("orch.cron.overlap", "replace")]));
    wait(&mut bench, 20 * SECOND);
    let first = working(&bench, &id).remove(0);
    bench.advance(MINUTE);
    assert!(!bench.task(&first.id).is_wanted());
    assert_eq!(bench.wanted(&id)[0].desired, DesiredState::Ready);
    bench.report(&first, TaskState::Shutdown);
    assert_eq!(bench.wanted(&id)[0].desired, DesiredState::Running);
}

#[test]
fn outage_is_followed_by_one_run_within_the_window_and_by_none_outside() {
    for (window, runs, missed) in [
        ("5h", 1, None),
        ("10m", 0, Some((at(3600), Hindrance::NoLeader))),
    ] {
        let labels = [("orch.cron", "@hourly"), ("orch.cron.window", window)];
        let (mut bench, id) = scheduled(1, job(&labels));
        wait(&mut bench, 180 * MINUTE);
        finish(&mut bench, &id, TaskState::Complete);
        wait(&mut bench, MINUTE);
        assert_eq!(bench.tasks(&id).len(), runs, "{window}");
        assert_eq!(left_out(&bench, &id), missed);
    }
}

#[test]
fn task_on_a_host_that_is_off_holds_up_no_run() {
    let (mut bench, id) = scheduled(2, job(&[EACH_MINUTE]));
    wait(&mut bench, 20 * SECOND);
    let first = working(&bench, &id).remove(0);
    assert_eq!(first.node, Some(bench.node(0)));
    bench.set_node(0, NodeState::Down);
    wait(&mut bench, MINUTE);
    // The late report of the earlier run does not end this one.
    bench.report(&first, TaskState::Complete);
    let nodes: Vec<_> = working(&bench, &id)
        .iter()
        .map(|t| t.node.clone())
        .collect();
    assert_eq!(nodes, [Some(bench.node(1))]);
}

#[test]
fn global_job_waits_for_no_host_and_starts_on_none_between_runs() {
    let mut spec = job(&[EACH_MINUTE]);
    spec.mode = ServiceMode::GlobalJob;
    let (mut bench, id) = scheduled(3, spec);
    bench.set_node(2, NodeState::Down);
    wait(&mut bench, 20 * SECOND);
    assert_eq!(finish(&mut bench, &id, TaskState::Complete), 2);
    bench.set_node(2, NodeState::Ready);
    assert_eq!(bench.wanted(&id), []);
    wait(&mut bench, MINUTE);
    let mut tasks = working(&bench, &id);
    let stranded = tasks.pop().unwrap();
    assert_eq!(stranded.node, Some(bench.node(2)));
    bench.set_node(2, NodeState::Down);
    for task in tasks {
        bench.report(&task, TaskState::Complete);
    }
    wait(&mut bench, MINUTE);
    assert_eq!(working(&bench, &id).len(), 2);
    assert!(!bench.task(&stranded.id).is_wanted());
}

#[test]
fn history_has_the_last_runs_with_their_results() {
    use TaskState::{Complete, Failed};
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    let results = [Failed, Failed, Complete, Failed, Complete, Complete, Failed];
    for result in results {
        wait(&mut bench, MINUTE);
        assert_eq!(finish(&mut bench, &id, result), 1);
    }
    let kept: Vec<_> = bench.tasks(&id).iter().map(|t| t.status.state).collect();
    assert_eq!(kept, results[2..]);
}

#[test]
fn restart_attempts_count_for_each_run() {
    let mut spec = job(&[EACH_MINUTE]);
    spec.task.restart = with_restart(RestartCondition::OnFailure, 2).task.restart;
    let (mut bench, id) = scheduled(1, spec);
    for _ in 0..3 {
        wait(&mut bench, MINUTE);
        let attempts = [(); 4].map(|()| {
            let failed = finish(&mut bench, &id, TaskState::Failed);
            wait(&mut bench, SECOND);
            failed
        });
        assert_eq!(attempts, [1, 1, 1, 0]);
    }
}

#[test]
fn user_starts_a_run_unless_one_works_and_the_schedule_stays() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    bench.write(|tx| control::run_service(tx, &id)).unwrap();
    wait(&mut bench, SECOND);
    let refused = bench.write(|tx| control::run_service(tx, &id)).unwrap_err();
    assert!(refused.to_string().starts_with("job s is still running"));
    assert_eq!(finish(&mut bench, &id, TaskState::Complete), 1);
    assert_eq!(bench.wake_at, Some(at(1020)));
    let web = bench.create(service_spec("web", 1));
    let refused = bench.write(|tx| control::run_service(tx, &web));
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("web is not a job")
    );
}

#[test]
fn job_that_gets_a_schedule_finishes_its_run() {
    let mut spec = job(&[]);
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 2,
    };
    let (mut bench, id) = scheduled(1, spec);
    let schedule = |spec: &mut ServiceSpec| spec.labels = job(&[EACH_MINUTE]).labels;
    bench.update(&id, schedule).unwrap();
    let finished = [(); 3].map(|()| {
        wait(&mut bench, SECOND);
        finish(&mut bench, &id, TaskState::Complete)
    });
    assert_eq!(finished, [1, 1, 0]);
}

#[test]
fn zone_of_the_swarm_holds_from_its_change_on_for_jobs_without_their_own() {
    let nine = [("orch.cron", "0 9 * * *"), ("orch.cron.window", "1h")];
    let (mut bench, id) = scheduled(1, job(&nine));
    let mut own = with_labels(job(&nine), &[("orch.cron.zone", "UTC")]);
    own.name = "own".to_owned();
    let own = bench.create(own);
    wait(&mut bench, 60 * MINUTE);
    // In that zone, nine o'clock was a quarter of an hour ago.
    update_cluster(&mut bench, |spec| {
        let zone = "Asia/Shanghai".to_owned();
        spec.labels.insert("orch.cron-zone".to_owned(), zone);
    });
    wait(&mut bench, SECOND);
    assert_eq!((bench.tasks(&id), left_out(&bench, &id)), (vec![], None));
    let next = |id| next_run(&bench.state, &bench.service(id), bench.now);
    assert_eq!(next(&id), Some(at(25 * 3600)));
    assert_eq!(next(&own), Some(at(9 * 3600)));
}

#[test]
fn wrong_schedules_are_refused_at_once_with_the_reason() {
    let mut bench = Bench::with_nodes(1);
    let lasting = with_labels(service_spec("s", 1), &[EACH_MINUTE]);
    let global = ServiceSpec {
        mode: ServiceMode::Global,
        ..lasting.clone()
    };
    let with = |label| job(&[EACH_MINUTE, label]);
    for (spec, words) in [
        (lasting, "with --mode replicated-job"),
        (global, "with --mode global-job"),
        (
            job(&[("orch.cron", "0 0 30 2 *")]),
            "that day does not exist",
        ),
        (job(&[("orch.cron", "daily")]), "a schedule such as"),
        (job(&[("orch.cron.zone", "UTC")]), "require --schedule"),
        (with(("orch.cron.zone", "Mars")), "a time zone such as"),
        (
            with(("orch.cron.overlap", "allow")),
            "\"skip\" or \"replace\"",
        ),
        (with(("orch.cron.window", "1s")), "a duration from 10s"),
        (with(("orch.cron.zones", "UTC")), "is not known"),
    ] {
        let refused = bench.write(|tx| control::create_service(tx, spec));
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains(words), "{refused}");
    }
}

#[test]
fn plan_starts_no_run() {
    let (bench, _) = scheduled(2, job(&[EACH_MINUTE]));
    let steps = foresee(&bench.usage(), at(1020), Plan::Drain(bench.node(1)));
    assert_eq!(steps.unwrap().steps.len(), 0);
}

#[test]
fn health_of_a_scheduled_job_is_that_of_its_last_run() {
    let (mut bench, id) = scheduled(1, job(&[EACH_MINUTE]));
    let condition = |bench: &Bench| Health::of(&bench.state, &bench.service(&id)).condition;
    assert_eq!(condition(&bench), Condition::Done);
    for (result, then) in [
        (TaskState::Failed, Condition::Failed),
        (TaskState::Complete, Condition::Done),
    ] {
        bench.advance(MINUTE);
        assert_eq!(condition(&bench), Condition::Working, "while it starts");
        bench.simulate_nodes();
        finish(&mut bench, &id, result);
        assert_eq!(condition(&bench), then);
    }
}

#[test]
fn global_job_without_a_host_says_so_and_does_not_wait_for_one() {
    let mut spec = job(&[EACH_MINUTE]);
    spec.mode = ServiceMode::GlobalJob;
    let (mut bench, id) = scheduled(2, spec);
    bench.set_node(0, NodeState::Down);
    bench.set_node(1, NodeState::Down);
    wait(&mut bench, 20 * SECOND);
    assert_eq!(left_out(&bench, &id), Some((at(1020), Hindrance::NoHost)));
    bench.set_node(0, NodeState::Ready);
    wait(&mut bench, MINUTE);
    assert_eq!(
        (working(&bench, &id).len(), left_out(&bench, &id)),
        (1, None)
    );
    // The only task of the run is on a host that is down when another one returns.
    bench.set_node(0, NodeState::Down);
    bench.set_node(1, NodeState::Ready);
    assert_eq!(bench.tasks(&id).len(), 1);
}

#[test]
fn finished_job_that_gets_a_schedule_and_more_work_starts_nothing() {
    let (mut bench, id) = scheduled(1, job(&[]));
    wait(&mut bench, SECOND);
    assert_eq!(finish(&mut bench, &id, TaskState::Complete), 1);
    let change = |spec: &mut ServiceSpec| {
        spec.labels = job(&[EACH_MINUTE]).labels;
        spec.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 3,
            total_completions: 3,
        };
    };
    bench.update(&id, change).unwrap();
    assert_eq!(bench.tasks(&id).len(), 1);
}
