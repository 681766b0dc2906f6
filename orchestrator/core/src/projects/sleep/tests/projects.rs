//! How projects wake, also with finished scripts, failed services and updates.

use orch_project::graph::{Condition, Dependency};

use super::*;
use crate::objects::task::ContainerStatus;
use crate::objects::{Check, Reason};

impl Scene {
    /// Gives `shop` a record, in which each `(service, dependency)` has its condition.
    fn record(&mut self, edges: &[(&str, &str, Condition)]) {
        let mut stack = control::stack::current_stack(&self.bench.state, "shop");
        for &(service, needed, condition) in edges {
            let member = stack.record.services.get_mut(service).unwrap();
            let edge = Dependency {
                condition,
                restart: false,
                required: true,
            };
            member
                .dependencies
                .get_or_insert_default()
                .insert(needed.to_owned(), edge);
        }
        self.bench.change(|tx| tx.put(stack));
        self.bench.step();
    }

    fn fall_asleep(&mut self) {
        self.command(Command::Sleep("shop".to_owned()));
        self.wait(3);
        assert!(self.bench.state.tasks().all(|task| !task.is_wanted()));
    }

    fn wake(&mut self) {
        self.command(Command::Wake("shop".to_owned()));
        self.tick();
    }

    fn newest(&self, id: &ServiceId) -> Task {
        let mut tasks = self.bench.wanted(id);
        Task::sort_oldest_first(&mut tasks);
        Task::clone(tasks.last().unwrap())
    }

    fn report(&mut self, id: &ServiceId, state: TaskState) {
        self.bench.report(&self.newest(id), state);
    }

    /// The newest task runs, and has never been healthy.
    fn report_check(&mut self, id: &ServiceId, check: Check) {
        let mut task = self.newest(id);
        task.status.container = Some(ContainerStatus {
            check: Some(check),
            ..ContainerStatus::default()
        });
        self.bench.report(&task, TaskState::Starting);
    }

    fn change(&mut self, id: &ServiceId) {
        self.bench
            .update(id, |spec| spec.task.force_update += 1)
            .unwrap();
    }

    /// The number of changes that each wanted task has.
    fn versions(&self, id: &ServiceId) -> Vec<u64> {
        let mut versions = Vec::from_iter(
            self.bench
                .wanted(id)
                .iter()
                .map(|task| task.spec.force_update),
        );
        versions.sort_unstable();
        versions
    }
}

fn start_first() -> ServiceSpec {
    let update = UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    };
    ServiceSpec {
        update: Some(update),
        ..spec("shop_web", "")
    }
}

#[test]
fn failed_service_is_reported_in_its_sleep_and_wakes_but_jobs_and_finished_scripts_do_not() {
    let mut scene = Scene::new(1);
    let [seed, migrate, web] =
        ["shop_seed", "shop_migrate", "shop_web"].map(|name| scene.deploy(spec(name, "")));
    scene.report(&seed, TaskState::Complete);
    scene.report(&migrate, TaskState::Failed);
    scene.report(&web, TaskState::Failed);
    scene.fall_asleep();
    scene.wake();
    assert_eq!(
        scene.bench.wanted(&web),
        [],
        "only projects override the policy"
    );
    scene.fall_asleep();
    scene.record(&[("shop_web", "shop_migrate", Condition::Completed)]);
    assert_eq!(scene.problems("shop_web"), [Kind::ServiceDown]);
    assert_eq!(scene.problems("shop_seed"), []);

    scene.wake();
    scene.report(&web, TaskState::Failed);
    assert_eq!(scene.newest(&web).desired, DesiredState::Ready);
    scene.wait(15);
    assert!(scene.newest(&web).is_serving());
    assert_eq!(
        [&seed, &migrate].map(|id| scene.bench.tasks(id).len()),
        [1, 1]
    );
    scene.report(&web, TaskState::Failed);
    assert_eq!(scene.bench.wanted(&web), [], "the policy applies again");
}

#[test]
fn conditions_hold_through_a_job_and_the_gate_knows_who_is_awaited() {
    let mut scene = Scene::new(1);
    let [db, migrate, web, plain] = [
        ("shop_db", ""),
        ("shop_migrate", "db"),
        ("shop_web", "migrate"),
        ("shop_plain", "db"),
    ]
    .map(|(name, needed)| scene.deploy(spec(name, needed)));
    scene.record(&[
        ("shop_migrate", "shop_db", Condition::Healthy),
        ("shop_web", "shop_migrate", Condition::Completed),
        ("shop_plain", "shop_db", Condition::Started),
    ]);
    assert!(
        sleep_obstacle(&scene.bench.state, "shop")
            .unwrap()
            .contains("running job")
    );
    scene.report(&migrate, TaskState::Complete);
    scene.fall_asleep();
    scene.wake();
    let started =
        |scene: &Scene| [&plain, &web].map(|id| scene.newest(id).desired == DesiredState::Running);
    assert_eq!(started(&scene), [false, false]);
    scene.report_check(&db, Check::Starting);
    assert_eq!(started(&scene), [true, false]);
    let awaited = &crate::networking::network::common(&scene.bench.state).sleep["shop"].awaited;
    assert!(!awaited["shop_web"].is_empty() && awaited["shop_db"].is_empty());
    scene.report(&db, TaskState::Failed);
    assert_eq!(started(&scene), [true, false]);
    scene.wait(3);
    assert_eq!(started(&scene), [true, true]);
}

#[test]
fn order_does_not_delay_a_restart() {
    let mut scene = Scene::new(1);
    let [db, web] = [spec("shop_db", ""), spec("shop_web", "db")].map(|mut spec| {
        spec.task.restart = None;
        scene.deploy(spec)
    });
    scene.fall_asleep();
    scene.wake();
    scene.wait(1);
    scene.report(&db, TaskState::Failed);
    scene.report(&web, TaskState::Failed);
    (0..6).for_each(|_| scene.tick());
    assert_eq!(scene.newest(&web).desired, DesiredState::Running);
}

#[test]
fn dependent_that_never_exits_is_waited_for_only_until_the_deadline() {
    let mut scene = Scene::new(1);
    let db = scene.deploy(spec("shop_db", ""));
    scene.deploy(spec("shop_web", "db"));
    scene.command(Command::Sleep("shop".to_owned()));
    for wanted in [1, 0] {
        (0..50).for_each(|_| scene.tick());
        assert_eq!(scene.bench.wanted(&db).len(), wanted);
    }
}

#[test]
fn paused_update_sleeps_and_wakes_with_the_old_version_unless_the_new_one_had_its_data() {
    let with_data = with_labels(
        with_volume(start_first(), "data"),
        &[("orch.volumes", "prefer")],
    );
    for (spec, version) in [(start_first(), 0), (with_data, 1)] {
        let mut scene = Scene::new(1);
        let web = scene.deploy(spec);
        scene.change(&web);
        assert!(sleep_obstacle(&scene.bench.state, "shop").is_some());
        scene.report(&web, TaskState::Failed);
        for _ in 0..7 {
            scene.fall_asleep();
            assert_eq!(scene.problems("shop_web"), [Kind::UpdatePaused]);
            scene.wake();
            scene.wait(1);
            assert_eq!(scene.versions(&web), [version]);
        }
    }
}

#[test]
fn unhealthy_version_that_is_deployed_during_sleep_leaves_the_old_one_serving() {
    let mut scene = Scene::new(1);
    let web = scene.deploy(start_first());
    scene.fall_asleep();
    scene.change(&web);
    scene.wake();
    assert_eq!(scene.versions(&web), [0]);
    scene.report(&web, TaskState::Running);
    scene.report_check(&web, Check::Unhealthy);
    assert_eq!(scene.versions(&web), [0, 1]);
    assert_eq!(unready_service(&scene.bench.state, "shop"), None);
    scene.fall_asleep();
    // The update has failed, so only the old version wakes.
    scene.wake();
    scene.wait(1);
    assert_eq!(scene.versions(&web), [0]);
    scene.fall_asleep();
    scene.change(&web);
    scene.wake();
    scene.wait(30);
    assert_eq!(scene.versions(&web), [2]);
    assert!(!scene.bench.service(&web).is_updating());
}

#[test]
fn replicas_that_a_stalled_update_has_not_reached_keep_their_version() {
    let mut scene = Scene::new(1);
    let mode = ServiceMode::Replicated { replicas: 3 };
    let web = scene.deploy(ServiceSpec {
        mode,
        ..spec("shop_web", "")
    });
    scene.change(&web);
    scene.report(&web, TaskState::Ready);
    let old = scene
        .bench
        .tasks(&web)
        .into_iter()
        .find(|task| task.is_leaving());
    scene.bench.report(&old.unwrap(), TaskState::Shutdown);
    scene.report_check(&web, Check::Unhealthy);
    scene.fall_asleep();
    scene.wake();
    for task in scene.bench.wanted(&web) {
        if task.spec.force_update == 0 {
            scene.bench.report(&task, TaskState::Running);
        }
    }
    assert_eq!(scene.versions(&web), [0, 0, 1]);
}

#[test]
fn held_canary_sleeps_and_returns_after_its_dependencies() {
    let mut scene = Scene::new(1);
    scene.deploy(spec("shop_db", ""));
    let web = scene.deploy(with_labels(
        spec("shop_web", "db"),
        &[("orch.update.canary", "10%")],
    ));
    scene.change(&web);
    scene.wait(40);
    scene.fall_asleep();
    assert_eq!(scene.problems("shop_web"), []);
    scene.wake();
    assert_eq!(scene.versions(&web), [0]);
    scene.wait(1);
    assert_eq!(scene.versions(&web), [0, 1]);
    assert_eq!(scene.newest(&web).reason(), Some(Reason::Canary));
}

#[test]
fn ports_are_checked_for_two_minutes_although_the_stack_is_awake() {
    let mut scene = Scene::new(1);
    scene.deploy(spec("shop_web", ""));
    scene.fall_asleep();
    scene.wake();
    scene.open.push("shop");
    for (seconds, holds) in [(15, true), (100, true), (5, false)] {
        scene.wait(seconds);
        assert_eq!(
            (scene.group("shop").phase, scene.holds()),
            (SleepPhase::Awake, holds)
        );
    }
}
