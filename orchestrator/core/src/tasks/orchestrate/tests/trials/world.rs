//! A routed Compose service on nodes whose tasks behave as the name of their image says.

use std::sync::Arc;

use orch_project::labels::{NAMESPACE, PROJECT};

use crate::base::ids::ServiceId;
use crate::cluster::dispatch::probes::{awaited, survey};
use crate::control;
use crate::objects::answer::Answer;
use crate::objects::options::placement::FAILOVER;
use crate::objects::service::{ServiceMode, UpdateConfig, UpdateOrder, UpdateState};
use crate::objects::task::{ContainerStatus, RestartCondition};
use crate::objects::{Cause, Check, ServiceSpec, Task};
use crate::tasks::orchestrate::is_settled;
use crate::tasks::orchestrate::tests::{SECOND, update_state, with_restart};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::testing::fixture::{Bench, with_labels};

pub(super) const GOOD: &str = "good";
pub(super) const BAD: [&str; 8] = [
    "exits",
    "finishes",
    "exits-later",
    "closed",
    "hangs",
    "errors",
    "unhealthy",
    "missing",
];

pub(super) struct Site {
    pub bench: Bench,
    pub id: ServiceId,
    /// An image that no further task can get.
    pub deleted_image: Option<&'static str>,
}

pub(super) fn spec(replicas: u64, restart: RestartCondition) -> ServiceSpec {
    let labels = [
        (FAILOVER, "always"),
        (NAMESPACE, "shop"),
        ("orch.http.80.hosts", "shop.test"),
    ];
    let mut spec = with_labels(with_restart(restart, 0), &labels);
    spec.mode = ServiceMode::Replicated { replicas };
    spec.task.container.image = GOOD.to_owned();
    spec.task
        .container
        .labels
        .insert(PROJECT.to_owned(), "shop".to_owned());
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    spec.rollback.clone_from(&spec.update);
    spec
}

/// What the ports of a running task do.
fn answer_of(task: &Task) -> Answer {
    match task.spec.container.image.as_str() {
        "closed" | "slow" => Answer::Refused,
        "hangs" => Answer::Accepted,
        "grpc" => Answer::NotHttp,
        "errors" => Answer::ServerError,
        _ => Answer::Response,
    }
}

impl Site {
    pub(super) fn new(spec: ServiceSpec) -> Self {
        let (bench, id) = Bench::running(spec);
        let mut site = Self {
            bench,
            id,
            deleted_image: None,
        };
        site.run_for(10);
        site
    }

    pub(super) fn deploy(&mut self, image: &str) {
        let change = |spec: &mut ServiceSpec| spec.task.container.image = image.to_owned();
        self.bench.update(&self.id, change).unwrap();
    }

    /// As `up` does with an unchanged file.
    pub(super) fn retry(&mut self) {
        let mut service = self.bench.service(&self.id);
        let retried = self.bench.write(|tx| {
            control::resume_update(tx, &mut service);
            control::start_service(tx, &service.id)
        });
        retried.unwrap();
    }

    pub(super) fn update_state(&self) -> Option<UpdateState> {
        update_state(&self.bench, &self.id)
    }

    /// The wanted tasks of an image.
    pub(super) fn tasks(&self, image: &str) -> Vec<Arc<Task>> {
        let mut tasks = self.bench.wanted(&self.id);
        tasks.retain(|task| task.spec.container.image == image);
        tasks
    }

    /// How many of them serve, on nodes where they may stay.
    pub(super) fn serving(&self, image: &str) -> u64 {
        let tasks = self.tasks(image).into_iter();
        tasks
            .filter(|task| is_settled(&self.bench.state, task))
            .count() as u64
    }

    /// Interrupts all tasks, as a reboot of every node does.
    pub(super) fn reboot(&mut self) {
        for task in self
            .bench
            .wanted(&self.id)
            .into_iter()
            .filter(|task| task.has_started())
        {
            let mut task = Arc::unwrap_or_clone(task);
            task.status.cause = Some(Cause::Interrupted);
            task.status.container = Some(ContainerStatus::default());
            self.bench.report(&task, TaskState::Failed);
        }
    }

    /// Lets time pass. The leader acts only after a report, or at a time that it has asked for.
    pub(super) fn run_for(&mut self, seconds: u64) {
        self.settle();
        for _ in 0..seconds {
            self.bench.now = self.bench.now + SECOND;
            if self.obey() || self.bench.wake_at.is_some_and(|at| at <= self.bench.now) {
                self.settle();
            }
        }
    }

    fn settle(&mut self) {
        let is_quiet = (0..200).any(|_| !self.obey() && self.bench.step().is_empty());
        assert!(
            is_quiet,
            "the leader does not come to rest: {:#?}",
            self.bench.wanted(&self.id)
        );
    }

    fn obey(&mut self) -> bool {
        let next = self
            .bench
            .state
            .tasks()
            .find_map(|task| self.next_status(task));
        next.inspect(|task| self.bench.report(task, task.status.state))
            .is_some()
    }

    /// The first port of a starting task that does not answer as it must.
    fn closed_port(&self, task: &Task) -> Option<u16> {
        let awaited = awaited(&self.bench.state, task)?;
        awaited.ports.into_iter().find(|port| {
            let demand = awaited.demands.0.get(port);
            answer_of(task) < demand.map_or(Answer::Accepted, |demand| demand.answer)
        })
    }

    fn next_status(&self, task: &Task) -> Option<Task> {
        let node = self.bench.state.node(task.node.as_ref()?)?;
        if !node.may_serve() || !task.occupies_node() {
            return None;
        }
        if let Some(survey) = survey(&self.bench.state, task)
            && task.status.answers.is_none()
        {
            let (mut task, answer) = (task.clone(), answer_of(task));
            task.status.answers = Some(survey.ports.keys().map(|port| (*port, answer)).collect());
            return Some(task);
        }
        let (age, mut container) = (
            self.bench.now.since(task.status.since),
            ContainerStatus::default(),
        );
        let state = match (task.desired, task.spec.container.image.as_str()) {
            (DesiredState::Shutdown | DesiredState::Remove, _) => TaskState::Shutdown,
            (_, "missing") => TaskState::Rejected,
            (_, image) if self.deleted_image == Some(image) && task.status.container.is_none() => {
                TaskState::Rejected
            }
            (DesiredState::Ready, _) => TaskState::Ready,
            (_, "exits") => TaskState::Failed,
            (_, "finishes") => TaskState::Complete,
            (_, "exits-later") if task.is_serving() && age >= 3 * SECOND => TaskState::Failed,
            (_, "slow") if age >= 400 * SECOND => TaskState::Running,
            _ if let Some(port) = self.closed_port(task) => {
                (container.closed_port, container.port_answer) = (Some(port), answer_of(task));
                TaskState::Starting
            }
            (_, "unhealthy") => {
                container.check = Some(Check::Unhealthy);
                TaskState::Starting
            }
            _ => TaskState::Running,
        };
        (state > task.status.state).then(|| {
            let mut task = task.clone();
            task.status.state = state;
            task.status.container = (state != TaskState::Rejected).then_some(container);
            if state == TaskState::Failed {
                task.status.error = "exit 1".to_owned();
            }
            task
        })
    }
}
