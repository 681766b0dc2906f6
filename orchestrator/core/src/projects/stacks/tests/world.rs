//! A cluster with the project `shop`, a leader that runs its plans, and nodes that obey on demand.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_project::graph::{Condition, Dependency, Graph};
use orch_project::history::Origin;
use orch_project::labels::{ANONYMOUS, DIRECTORY, NAMESPACE, PROJECT};
use orch_project::plan::Plan;
use orch_project::request::{Deployment, Operation, Request};

use crate::base::ids::{NetworkId, PlanId};
use crate::cluster::consensus::Group;
use crate::control::stack::{Resources, StackCommand, Submission, current_stack};
use crate::control::{self, Actor, Command, ControlError};
use crate::objects::mount::{Mount, MountSource};
use crate::objects::stack::PlannedService;
use crate::objects::token::Role;
use crate::objects::{Labels, Service, ServiceSpec, Task};
use crate::projects::stacks::PlanRunner;
use crate::store::State;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::testing::fixture::{Bench, network_spec, on_network, service_spec, with_labels};

pub(super) const SHOP: &str = "shop";
/// The tasks of this image never get beyond starting.
pub(super) const BROKEN: &str = "broken:1";

pub(super) struct World {
    pub bench: Bench,
    pub actor: Actor,
    network: NetworkId,
    runner: PlanRunner,
    /// The last state that the runner was told of.
    seen: State,
}

pub(super) fn name(key: &str) -> String {
    format!("{SHOP}_{key}")
}

/// Each pair says that its first service waits for the second one to be healthy.
pub(super) fn graph(edges: &[(&str, &str)]) -> Graph {
    let mut graph = Graph::default();
    for (service, needed) in edges {
        let dependency = Dependency {
            condition: Condition::Healthy,
            restart: true,
            required: true,
        };
        graph
            .0
            .entry(name(service))
            .or_default()
            .insert(name(needed), dependency);
    }
    graph
}

/// The volumes of a service: a named one, a directory, and an anonymous one for each replica. Their
/// names do not show which is which.
pub(super) fn volumes(key: &str) -> [String; 3] {
    ["a", "b", "c{{ .Task.Slot }}"].map(|suffix| format!("{SHOP}_{key}.{suffix}"))
}

impl World {
    pub(super) fn new() -> Self {
        Self::on(Bench::with_nodes(2))
    }

    pub(super) fn on(mut bench: Bench) -> Self {
        let mut spec = network_spec("shop_default", None);
        spec.labels.insert(NAMESPACE.to_owned(), SHOP.to_owned());
        let network = bench.write(|tx| control::create_network(tx, spec)).unwrap();
        Self {
            bench,
            network,
            actor: Actor::with_role(Role::Admin),
            runner: PlanRunner::default(),
            seen: State::default(),
        }
    }

    /// A spec as `compose up` writes it.
    pub(super) fn spec(&self, key: &str, replicas: u64) -> ServiceSpec {
        let spec = with_labels(service_spec(&name(key), replicas), &[(NAMESPACE, SHOP)]);
        let mut spec = on_network(spec, &self.network);
        let container = &mut spec.task.container;
        container.labels.insert(PROJECT.to_owned(), SHOP.to_owned());
        for (index, (volume, kind)) in volumes(key)
            .into_iter()
            .zip([PROJECT, DIRECTORY, ANONYMOUS])
            .enumerate()
        {
            let source = MountSource::Volume {
                name: Some(volume),
                labels: Labels::from(
                    [NAMESPACE, kind].map(|key| (key.to_owned(), SHOP.to_owned())),
                ),
                driver: None,
                options: BTreeMap::new(),
                no_copy: false,
                subpath: None,
            };
            container.mounts.push(Mount {
                target: format!("/{index}"),
                source,
                read_only: false,
            });
        }
        spec
    }

    pub(super) fn request(&self, operation: Operation, dependencies: Graph) -> Submission {
        Submission {
            stack: SHOP.to_owned(),
            version: current_stack(&self.bench.state, SHOP).version,
            request: Request {
                operation,
                dependencies,
                stop_timeout_seconds: None,
            },
            services: BTreeMap::new(),
            resources: Resources::default(),
            actor: self.actor.clone(),
            origin: Origin::default(),
        }
    }

    pub(super) fn deployment(
        &self,
        mut deployment: Deployment,
        specs: Vec<ServiceSpec>,
        dependencies: Graph,
    ) -> Submission {
        let planned = specs.into_iter().map(|spec| {
            (
                spec.name.clone(),
                PlannedService {
                    spec,
                    credentials: None,
                },
            )
        });
        let services = BTreeMap::from_iter(planned);
        deployment.services = services.keys().cloned().collect();
        for name in services.keys() {
            deployment.variables.entry(name.clone()).or_default();
        }
        Submission {
            services,
            ..self.request(Operation::Deploy(deployment), dependencies)
        }
    }

    pub(super) fn run(&mut self, command: Command) -> Result<Option<String>, ControlError> {
        self.bench
            .write(|tx| control::run(tx, command, &Group::default()))
    }

    pub(super) fn submit(&mut self, submission: Submission) -> Result<PlanId, ControlError> {
        let id = self.run(Command::Stack(StackCommand::Submit(Box::new(submission))))?;
        Ok(PlanId::parse(&id.unwrap()).unwrap())
    }

    pub(super) fn cancel(&mut self, id: &PlanId) {
        self.run(Command::Stack(StackCommand::Cancel {
            stack: SHOP.to_owned(),
            id: id.clone(),
        }))
        .unwrap();
    }

    pub(super) fn plan(&self, id: &PlanId) -> &Plan {
        &self.bench.state.stack_plan(id).unwrap().plan
    }

    pub(super) fn service(&self, key: &str) -> Option<&Service> {
        self.bench
            .state
            .service_by_name(&name(key))
            .map(AsRef::as_ref)
    }

    /// The next leader remembers nothing.
    pub(super) fn elect(&mut self) {
        (self.runner, self.seen) = Default::default();
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        self.bench.now = self.bench.now + Duration::from_secs(seconds);
    }

    /// Reconciles, and lets the runner make one commit if it asks for a turn. Returns if it did.
    pub(super) fn lead(&mut self) -> bool {
        while !self.bench.step().is_empty() {}
        self.runner.committed(&self.seen, &self.bench.state);
        self.seen = self.bench.state.clone();
        let now = self.bench.now;
        let is_due = self.runner.due().is_some_and(|due| due <= now);
        if is_due {
            let review = self.bench.write(|tx| {
                self.runner.review(tx, now);
                Ok(())
            });
            review.unwrap();
        }
        is_due
    }

    /// Brings one task to its desired state. Returns whether any had to change.
    pub(super) fn obey(&mut self, choice: usize) -> bool {
        let target = |task: &Task| match task.desired {
            DesiredState::Ready => TaskState::Ready,
            DesiredState::Running if task.spec.container.image == BROKEN => TaskState::Starting,
            DesiredState::Running if task.runs_once => TaskState::Complete,
            DesiredState::Running => TaskState::Running,
            DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
        };
        let mut due = Vec::from_iter(self.bench.state.tasks().cloned());
        due.retain(|task| task.occupies_node() && task.status.state < target(task));
        if let Some(task) = due.get(choice % due.len().max(1)) {
            self.bench.report(task, target(task));
        }
        !due.is_empty()
    }

    /// Goes on until only time or a user can change something.
    pub(super) fn settle(&mut self) {
        while self.lead() || self.obey(0) {}
    }
}
