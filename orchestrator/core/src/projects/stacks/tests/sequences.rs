//! Random commands, edits, renames and elections: no data goes that was not selected, the order
//! holds, and every command ends. The expectations come from a model that shares no code with the
//! record or the planner.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::Names;
use orch_project::graph::{Condition, Dependency};
use orch_project::plan::{Action, Deleted, Step, StepState};
use orch_project::request::{Deployment, Operation, Verb};
use orch_project::selection::{Declared, Selection};
use proptest::prelude::*;

use super::events::{
    CommandLine, Definition, Event, Files, JOB, KEYS, Subcommand, definition, event,
};
use super::world::{BROKEN, SHOP, World, name, volumes};
use crate::base::ids::PlanId;
use crate::control::stack::{StackCommand, Submission, current_stack};
use crate::control::{Command, ControlError};
use crate::objects::service::ServiceMode;
use crate::objects::task::TaskOwner;
use crate::objects::{ServiceSpec, Task};
use crate::store::State;
use crate::tasks::orchestrate::is_up_to_date;

/// What one command may do.
#[derive(Debug, Default)]
struct Expectation {
    /// The services that it may stop or remove.
    services: Names,
    /// The volumes that it may delete, and must delete if a task has used them.
    volumes: Names,
    /// The direct dependencies of each service.
    order: BTreeMap<String, Names>,
    /// The steps that were checked.
    begun: BTreeSet<usize>,
    /// The services that have been ready since it started them. Others may restart them later.
    ready: Names,
}

struct Model {
    world: World,
    keys: Vec<String>,
    /// The keys before renames.
    former_keys: Names,
    definitions: Vec<Definition>,
    /// The dependencies that each service was deployed with.
    deployed_order: BTreeMap<String, Names>,
    /// The volumes that tasks have used.
    disk: Names,
    commands: BTreeMap<PlanId, Expectation>,
}

impl Model {
    fn happen(&mut self, event: Event) {
        match event {
            Event::Command(line) => self.command(line),
            Event::Edit(index, definition) => self.definitions[index] = definition,
            Event::Rename(index) => {
                self.former_keys.insert(self.keys[index].clone());
                self.keys[index].push_str("_new");
            }
            Event::Progress(choices) => {
                for choice in choices {
                    self.world.obey(choice);
                    self.lead();
                }
                self.delete_volumes();
            }
            Event::Election => self.world.elect(),
            Event::Cancel => {
                let unfinished = self.world.bench.state.unfinished_plans().next().cloned();
                unfinished
                    .iter()
                    .for_each(|stored| self.world.cancel(&stored.id));
            }
        }
        self.lead();
    }

    /// What Compose would load.
    fn load(&self, line: &CommandLine) -> Declared {
        let mut files = Declared::default();
        for (index, (key, definition)) in self.keys.iter().zip(&self.definitions).enumerate() {
            let is_named = line.named == Some(index);
            if !is_named && definition.is_in_second_file != (line.files == Files::Second) {
                continue;
            } else if !is_named && definition.has_profile && line.files != Files::MainWithProfile {
                files.disabled.insert(key.clone());
                continue;
            }
            let needed = (0..index).filter(|other| {
                definition.depends_on & (1 << other) != 0
                    && files.services.contains(&self.keys[*other])
            });
            let needed = needed.map(|other| {
                let condition = if other == JOB {
                    Condition::Completed
                } else {
                    Condition::Healthy
                };
                (
                    name(&self.keys[other]),
                    Dependency {
                        condition,
                        restart: other == 0,
                        required: true,
                    },
                )
            });
            files.dependencies.0.insert(name(key), needed.collect());
            files.services.insert(key.clone());
            files.volumes.insert(volumes(key)[0].clone());
        }
        files
    }

    fn expect(&self, line: &CommandLine, files: &Declared) -> Expectation {
        let mut expected = Expectation {
            order: self.deployed_order.clone(),
            ..Expectation::default()
        };
        let is_name_only = line.files == Files::NameOnly;
        if !is_name_only {
            let declared = files.dependencies.0.iter();
            expected.order.extend(
                declared.map(|(name, needed)| (name.clone(), needed.keys().cloned().collect())),
            );
        }
        for key in self.keys.iter().chain(&self.former_keys) {
            let is_enabled = is_name_only || files.services.contains(key);
            let is_orphan = !is_enabled && !files.disabled.contains(key);
            let is_meant = line
                .named
                .map_or(is_enabled, |index| self.keys[index] == *key);
            if is_meant || (is_orphan && line.removes_orphans) {
                expected.services.insert(name(key));
                expected
                    .volumes
                    .extend([1, 2].map(|slot| format!("{SHOP}_{key}.c{slot}")));
            }
            if is_enabled && line.named.is_none() {
                expected.volumes.insert(volumes(key)[0].clone());
            }
        }
        if line.subcommand != Subcommand::DownWithVolumes {
            expected.volumes.clear();
        }
        expected
    }

    fn command(&mut self, mut line: CommandLine) {
        if (line.subcommand, line.files) == (Subcommand::Up, Files::NameOnly) {
            line.files = Files::Main;
        }
        line.removes_orphans &= matches!(
            line.subcommand,
            Subcommand::Down | Subcommand::DownWithVolumes
        );
        let files = self.load(&line);
        let expected = self.expect(&line, &files);
        let selection = Selection {
            files: (line.files != Files::NameOnly).then_some(files),
            named: line
                .named
                .iter()
                .map(|index| self.keys[*index].clone())
                .collect(),
            with_orphans: line.removes_orphans,
        };
        let submission = self.submission(line.subcommand, &selection);
        if let Operation::Remove(removal) = &submission.request.operation {
            assert!(
                (&expected.volumes & &self.disk).is_subset(&removal.volumes),
                "{removal:?} misses a volume"
            );
        }
        let is_deleting = self.world.bench.state.volumes_being_deleted(SHOP).count() > 0;
        let meets_job = line.subcommand == Subcommand::Up
            && self
                .world
                .bench
                .state
                .tasks()
                .any(|task| task.runs_once && task.is_wanted() && task.occupies_node());
        match self.world.submit(submission) {
            Err(ControlError::OutOfSequence) if is_deleting || meets_job => {}
            accepted => drop(self.commands.insert(accepted.unwrap(), expected)),
        }
    }

    /// What `orchctl` would send.
    fn submission(&self, subcommand: Subcommand, selection: &Selection) -> Submission {
        let (world, graph) = (&self.world, selection.dependencies());
        let record = &current_stack(&world.bench.state, SHOP).record;
        let operation = match subcommand {
            Subcommand::Up => {
                let selected =
                    (0..KEYS.len()).filter(|index| selection.includes(&self.keys[*index]));
                return world.deployment(
                    Deployment::default(),
                    selected.map(|index| self.spec(index)).collect(),
                    graph,
                );
            }
            Subcommand::Restart => {
                let mut forced = selection.with_restarting_dependents(record);
                forced.retain(|name| !record.services[name].is_stopped);
                let specs = forced
                    .iter()
                    .map(|name| {
                        world
                            .bench
                            .state
                            .service_by_name(name)
                            .unwrap()
                            .spec
                            .clone()
                    })
                    .collect();
                return world.deployment(
                    Deployment {
                        verb: Verb::Restart,
                        forced,
                        ..Deployment::default()
                    },
                    specs,
                    graph,
                );
            }
            Subcommand::Start => Operation::Start(selection.with_dependencies(record)),
            Subcommand::Stop => Operation::Stop(selection.services(record)),
            Subcommand::Down | Subcommand::DownWithVolumes => {
                let mut removal = selection.removal(record);
                // The world's specs need its one network.
                removal.networks.clear();
                if subcommand == Subcommand::DownWithVolumes {
                    removal.volumes = selection.volumes(record);
                }
                Operation::Remove(removal)
            }
        };
        world.request(operation, graph)
    }

    fn spec(&self, index: usize) -> ServiceSpec {
        let definition = &self.definitions[index];
        let mut spec = self.world.spec(&self.keys[index], definition.replicas);
        spec.task.container.image = match definition.image {
            0 => BROKEN.to_owned(),
            tag => format!("image:{tag}"),
        };
        if index == JOB {
            spec.mode = ServiceMode::ReplicatedJob {
                max_concurrent: 1,
                total_completions: 1,
            };
            spec.task.container.mounts.pop();
        }
        spec
    }

    /// Lets the leader work, and checks each step right after the commit that has begun it.
    fn lead(&mut self) {
        loop {
            let state = self.world.bench.state.clone();
            self.disk.extend(
                state
                    .tasks()
                    .filter(|task| task.has_started())
                    .flat_map(|task| task.local_volumes()),
            );
            for stored in state.stack_plans() {
                for (index, step) in stored.plan.steps.iter().enumerate() {
                    let expected = self.commands.get_mut(&stored.id).unwrap();
                    if step.state == StepState::Done && is_ready(&state, &step.name) {
                        expected.ready.insert(step.name.clone());
                    }
                    if matches!(step.state, StepState::Running | StepState::Done)
                        && expected.begun.insert(index)
                    {
                        self.check(&stored.id, step);
                    }
                }
            }
            if !self.world.lead() {
                return;
            }
        }
    }

    fn check(&mut self, id: &PlanId, step: &Step) {
        let (expected, plan, state) = (
            &self.commands[id],
            self.world.plan(id),
            &self.world.bench.state,
        );
        let depends = |service: &String, other: &String| {
            expected
                .order
                .get(service)
                .is_some_and(|needed| needed.contains(other))
        };
        for other in plan.steps.iter().filter(|other| other.changes_service()) {
            let is_its = |task: &&Task| match &task.owner {
                TaskOwner::Service { name, .. } => *name == other.name,
                TaskOwner::Attachment { .. } => false,
            };
            let mut tasks = state.tasks().map(AsRef::as_ref).filter(is_its);
            if step.stops_tasks() && depends(&other.name, &step.name) {
                assert!(
                    !tasks.any(Task::occupies_node),
                    "{} stops before {}",
                    step.name,
                    other.name
                );
            } else if step.changes_service()
                && !step.stops_tasks()
                && depends(&step.name, &other.name)
            {
                assert!(
                    expected.ready.contains(&other.name),
                    "{} starts before {}",
                    step.name,
                    other.name
                );
            }
        }
        if step.stops_tasks() {
            assert!(
                expected.services.contains(&step.name),
                "{} was not selected",
                step.name
            );
        } else if let Action::RemoveVolumes(names) = &step.action {
            assert_eq!(
                names - &expected.volumes,
                Names::new(),
                "these were not selected"
            );
            let live = state.tasks().filter(|task| task.occupies_node());
            let mounted = Names::from_iter(live.flat_map(|task| task.local_volumes()));
            assert_eq!(names & &mounted, Names::new(), "tasks still have these");
        } else if plan.verb == Verb::Up && step.changes_service() {
            self.deployed_order
                .insert(step.name.clone(), expected.order[&step.name].clone());
        }
    }

    fn delete_volumes(&mut self) {
        for stored in self.world.bench.state.clone().unfinished_plans() {
            if let Some((_, names)) = stored.plan.deletion() {
                self.disk = &self.disk - names;
                let report = StackCommand::ReportDeletion {
                    stack: SHOP.to_owned(),
                    id: stored.id.clone(),
                    deleted: Deleted::default(),
                };
                self.world.run(Command::Stack(report)).unwrap();
            }
        }
    }
}

fn is_ready(state: &State, name: &str) -> bool {
    state.service_by_name(name).is_some_and(|service| {
        state
            .tasks_of(Some(&service.id))
            .any(|task| is_up_to_date(service, task) && (task.is_serving() || task.is_done()))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn commands_keep_their_order_delete_only_what_they_select_and_end(
        definitions in prop::collection::vec(definition(), KEYS.len()),
        events in prop::collection::vec(event(), 1..50),
    ) {
        play(definitions, events);
    }
}

fn play(definitions: Vec<Definition>, events: Vec<Event>) {
    let mut model = Model {
        world: World::new(),
        keys: KEYS.map(str::to_owned).into(),
        former_keys: Names::new(),
        definitions,
        deployed_order: BTreeMap::new(),
        disk: Names::new(),
        commands: BTreeMap::new(),
    };
    for event in events {
        model.happen(event);
    }
    // Each level of the graph can run into its deadline.
    for _ in 0..=KEYS.len() {
        while model.world.obey(0) {
            model.lead();
        }
        model.delete_volumes();
        model.world.wait(1000);
        model.lead();
    }
    assert_eq!(model.world.bench.state.unfinished_plans().next(), None);
}
