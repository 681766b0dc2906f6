//! Sends the leader what `orchctl` would, and waits for the end of each command.

use std::collections::BTreeMap;

use orch_common::labels::network::LINKS;
use orch_common::labels::{policy, volumes};
use orch_project::Names;
use orch_project::graph::{Dependencies, Dependency};
use orch_project::labels::{ANONYMOUS, GENERATION, NAMESPACE, PROJECT};
use orch_project::record::{Flags, Record};
use orch_project::request::{Deployment, Operation, Verb};
use orch_project::selection::{Declared, Selection};

use super::nodes::Nodes;
use super::{CommandLine, Files, KEYS, Project, Running, Subcommand};
use crate::base::ids::NetworkId;
use crate::control::stack::{Submission, current_stack};
use crate::control::{self, Command, ControlError};
use crate::objects::mount::{Mount, MountSource};
use crate::objects::service::ServiceMode;
use crate::objects::{Labels, ServiceSpec};
use crate::projects::stacks::tests::world::World;
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{network_spec, on_network, service_spec, with_labels};

pub(super) struct Cluster {
    world: World,
    nodes: Nodes,
    networks: BTreeMap<Project, NetworkId>,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let mut world = World::new();
        let networks = [Project::Production, Project::Branch].map(|project| {
            let spec = network_spec(&project.service("net"), None);
            let id = world.bench.write(|tx| control::create_network(tx, spec));
            (project, id.unwrap())
        });
        Self {
            world,
            nodes: Nodes::default(),
            networks: networks.into(),
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.world.bench.state.version()
    }

    pub(super) fn running(&self) -> Running {
        self.nodes.running(&self.world.bench.state)
    }

    pub(super) fn write(&mut self, service: &str, number: usize) {
        self.nodes.write(&self.world.bench.state, service, number);
    }

    /// Returns the time that each task which it has ended got to exit.
    pub(super) fn command(
        &mut self,
        files: &Files,
        line: &CommandLine,
    ) -> Result<Vec<Option<u32>>, ControlError> {
        let stack = current_stack(&self.world.bench.state, line.project.name());
        let mut submission = self.submission(files, line, &stack.record);
        (submission.stack, submission.version) = (stack.name, stack.version);
        submission.request.stop_timeout_seconds = line.timeout;
        let id = self.world.submit(submission)?;
        let timeouts = self.nodes.work(&mut self.world, line.election_after);
        let plan = self.world.plan(&id);
        assert!(plan.has_ended() && !plan.has_failed(), "{plan:#?}");
        Ok(timeouts)
    }

    pub(super) fn crash(&mut self, service: &str) {
        if let Some(service) = self.world.bench.state.service_by_name(service).cloned() {
            for task in self.world.bench.wanted(&service.id) {
                self.world.bench.report(&task, TaskState::Failed);
            }
            self.nodes.work(&mut self.world, usize::MAX);
        }
    }

    pub(super) fn protect(&mut self, service: &str) {
        if let Some(service) = self.world.bench.state.service_by_name(service).cloned() {
            let spec = with_labels(service.spec.clone(), &[(policy::TO, "none")]);
            let update = Command::UpdateService {
                id: service.id.clone(),
                version: service.meta.version,
                spec: Box::new(spec),
                credentials: None,
            };
            self.world.run(update).unwrap();
            self.nodes.work(&mut self.world, usize::MAX);
        }
    }

    fn submission(&self, files: &Files, line: &CommandLine, record: &Record) -> Submission {
        let selection = selection(files, line);
        let (world, graph) = (&self.world, selection.dependencies());
        let operation = match line.subcommand {
            Subcommand::Up | Subcommand::UpWithConsent | Subcommand::UpRenewing => {
                let specs = line.keys().iter();
                let specs = specs.map(|key| self.spec(files, line, key, record));
                return world.deployment(up(files, line), specs.collect(), graph);
            }
            Subcommand::Restart => {
                let forced = selection.with_restarting_dependents(record);
                let deployed = |name: &String| world.bench.state.service_by_name(name).unwrap();
                let specs = forced
                    .iter()
                    .map(|name| deployed(name).spec.clone())
                    .collect();
                let deployment = Deployment {
                    verb: Verb::Restart,
                    forced,
                    ..Deployment::default()
                };
                return world.deployment(deployment, specs, graph);
            }
            Subcommand::Start => Operation::Start(selection.with_dependencies(record)),
            Subcommand::Stop => Operation::Stop(selection.services(record)),
            Subcommand::Down | Subcommand::DownWithVolumes => {
                let mut removal = selection.removal(record);
                if line.subcommand == Subcommand::DownWithVolumes {
                    removal.volumes = selection.volumes(record);
                }
                Operation::Remove(removal)
            }
        };
        world.request(operation, graph)
    }

    fn spec(&self, files: &Files, line: &CommandLine, key: &str, record: &Record) -> ServiceSpec {
        let project = line.project;
        let spec = service_spec(&project.service(key), if key == "web" { 2 } else { 1 });
        let labels = [(NAMESPACE, project.name()), (volumes::POLICY, "prefer")];
        let mut spec = on_network(with_labels(spec, &labels), &self.networks[&project]);
        let network = &mut spec.task.networks[0];
        network.aliases.push(key.to_owned());
        if key == "tests" {
            let link = format!("{}:db", project.service("testdb"));
            network.driver_options.insert(LINKS.to_owned(), link);
        }
        let container = &mut spec.task.container;
        let version = files.versions[KEYS.iter().position(|it| *it == key).unwrap()];
        container.env.push(format!("VERSION={version}"));
        for label in [NAMESPACE, PROJECT] {
            container
                .labels
                .insert(label.to_owned(), project.name().to_owned());
        }
        if key == "agent" {
            spec.mode = ServiceMode::Global;
        } else if key == "db" {
            let generation = record.generation(key, line.subcommand == Subcommand::UpRenewing);
            let infix = generation.as_deref().unwrap_or_default();
            let cache = format!("{}_cache{infix}_{{{{.Task.Slot}}}}", project.service(key));
            let mut labels = Labels::from([(ANONYMOUS.to_owned(), "image".to_owned())]);
            labels.extend(generation.map(|it| (GENERATION.to_owned(), it)));
            container.mounts = vec![
                mount(project, "/data", line.volume(files), Labels::new()),
                mount(project, "/cache", cache, labels),
            ];
        }
        spec
    }
}

fn selection(files: &Files, line: &CommandLine) -> Selection {
    let project = line.project;
    let services = Names::from_iter(line.keys().iter().map(|key| (*key).to_owned()));
    let mut declared = Declared {
        disabled: &Names::from(KEYS.map(str::to_owned)) - &services,
        volumes: [line.volume(files)].into(),
        services,
        ..Declared::default()
    };
    for key in line.keys() {
        let mut needed = Dependencies::new();
        if *key == "web" {
            needed.insert(project.service("db"), Dependency::ORDER_ONLY);
        }
        declared.dependencies.0.insert(project.service(key), needed);
    }
    Selection {
        files: Some(declared),
        ..Selection::default()
    }
}

fn up(files: &Files, line: &CommandLine) -> Deployment {
    let mut deployment = Deployment::default();
    if line.subcommand == Subcommand::UpWithConsent {
        deployment.chosen_data.insert(line.volume(files));
    }
    if line.project == Project::Branch {
        for key in line.keys() {
            let flags = Flags::from([("ports".to_owned(), "auto".to_owned())]);
            deployment.settings.insert(line.project.service(key), flags);
        }
    }
    deployment
}

fn mount(project: Project, target: &str, name: String, mut labels: Labels) -> Mount {
    labels.insert(NAMESPACE.to_owned(), project.name().to_owned());
    Mount {
        target: target.to_owned(),
        source: MountSource::Volume {
            name: Some(name),
            labels,
            driver: None,
            options: BTreeMap::new(),
            no_copy: false,
            subpath: None,
        },
        read_only: false,
    }
}
