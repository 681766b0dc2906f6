//! Sends the leader what `orchctl` would, and plays nodes whose disks and repository have files.

use std::collections::BTreeMap;

use orch_project::Names;
use orch_project::branch::{BranchRequest, DataSource};
use orch_project::data::RestoreSource;
use orch_project::graph::Graph;
use orch_project::labels::{self, GENERATION, NAMESPACE};
use orch_project::plan::Deleted;
use orch_project::record::Record;
use orch_project::request::{Deployment, Operation as Request, Removal};
use orch_project::selection::Selection;
use orch_project::teardown::{Shared, Teardown};

use super::{ANONYMOUS, Data, Files, KEYS, NAMED, Restore, Seen};
use crate::base::ids::{CopyId, PlanId};
use crate::base::time::Timestamp;
use crate::control::stack::data::{source_checkpoint, stack_with_recovered_volumes};
use crate::control::stack::{StackCommand, Submission, current_stack};
use crate::control::{self, Command, VolumeCommand};
use crate::objects::mount::{Mount, MountSource};
use crate::objects::node::Availability;
use crate::objects::operation::{OperationEvent, Progress, RestoreRequest, Work};
use crate::objects::options::volumes::{BACKUP, POLICY};
use crate::objects::{Labels, Operation, ServiceSpec, Volume};
use crate::projects::stacks::tests::data_world::{Shop, TO};
use crate::projects::stacks::tests::world::{SHOP, World};
use crate::store::State;
use crate::testing::fixture::{Bench, network_spec, on_network, with_labels};
use crate::volumes::snapshots::{Catalog, Viewpoint, VolumeSnapshot, choose_all};
use crate::volumes::volume_lifecycle::recovery_plan::Plan;

/// Of the schedule, in seconds.
pub(super) const INTERVAL: u64 = 24 * 3600;
/// The first one is the manager, and runs no task.
const NODES: usize = 5;
const BRANCH: &str = "branch";

pub(super) struct Cluster {
    shop: Shop,
    storage: Storage,
    /// The cluster's backup, which lacks the project.
    backup: State,
    has_asked: bool,
}

/// The files on the nodes and in the repository.
#[derive(Default)]
struct Storage {
    /// By the volume's name and the ID of its copy.
    copies: BTreeMap<(String, CopyId), Files>,
    /// By the snapshot's ID.
    snapshots: BTreeMap<String, Files>,
}

impl Storage {
    fn files(&mut self, volume: &Volume) -> &mut Files {
        let copy = volume.current.as_ref().unwrap().id.clone();
        self.copies.entry((volume.name.clone(), copy)).or_default()
    }

    fn carry_out(&mut self, shop: &mut Shop, operation: &Operation) -> OperationEvent {
        let catalog = Catalog::new(&shop.repository, Vec::new());
        match &operation.work {
            Work::Check(check) => {
                let earlier = Viewpoint::from(&check.subject).earlier(&catalog);
                OperationEvent::Surveyed(earlier.map(VolumeSnapshot::summary))
            }
            Work::Restore(restore) => {
                let catalogs = BTreeMap::from([(operation.secrets()[0].clone(), catalog)]);
                let mut progress = Progress::default();
                for (name, chosen) in choose_all(restore, &catalogs).unwrap() {
                    let files = self.snapshots[&chosen.snapshot.id].clone();
                    self.copies
                        .insert((name.clone(), operation.id.clone()), files);
                    progress.fetched.insert(name, chosen.report());
                }
                OperationEvent::Done(progress)
            }
            Work::Backup(_) => {
                let event = shop.carry_out(operation);
                if let OperationEvent::Saved { snapshots, .. } = &event {
                    for (name, id) in snapshots {
                        let files = self.files(shop.world.bench.state.volume(name).unwrap());
                        let files = files.clone();
                        self.snapshots.insert(id.clone(), files);
                    }
                }
                event
            }
            Work::Archive(archive) => {
                let event = shop.carry_out(operation);
                if let OperationEvent::Saved { snapshots, .. } = &event {
                    let files = self
                        .copies
                        .get(&(archive.volume.clone(), archive.copy.clone()));
                    let id = snapshots[&archive.volume].clone();
                    self.snapshots
                        .insert(id, files.cloned().unwrap_or_default());
                }
                event
            }
            Work::Clone(cloning) => {
                for (source, name) in &cloning.targets {
                    let files = self
                        .files(shop.world.bench.state.volume(source).unwrap())
                        .clone();
                    self.copies
                        .insert((name.clone(), operation.id.clone()), files);
                }
                OperationEvent::Done(Progress::default())
            }
            Work::Move { .. } => panic!("no event asks for {operation:?}"),
        }
    }
}

impl Cluster {
    pub(super) fn new() -> Self {
        let mut bench = Bench::with_nodes(NODES.try_into().unwrap());
        bench.update_node(0, |spec| spec.availability = Availability::Drain);
        let shop = Shop::undeployed(World::on(bench));
        Self {
            backup: shop.world.bench.state.clone(),
            storage: Storage::default(),
            has_asked: false,
            shop,
        }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.shop.world.bench.now
    }

    fn state(&self) -> State {
        self.shop.world.bench.state.clone()
    }

    fn live_nodes(&self) -> Vec<usize> {
        let bench = &self.shop.world.bench;
        let is_up = |index: &usize| {
            let node = bench.state.node(&bench.node(*index));
            node.is_some_and(|node| node.may_serve())
        };
        (1..NODES).filter(is_up).collect()
    }

    /// Goes on until only time or a user can change something.
    fn work(&mut self) {
        self.carry_out_operations();
        self.shop.report_disks();
        self.carry_out_operations();
    }

    fn carry_out_operations(&mut self) {
        loop {
            self.shop.world.settle();
            let mut has_worked = false;
            for index in self.live_nodes() {
                let storage = &mut self.storage;
                has_worked |= self
                    .shop
                    .work_once_with(index, |shop, operation| storage.carry_out(shop, operation));
            }
            if !has_worked {
                return;
            }
        }
    }

    pub(super) fn pass_time(&mut self, seconds: u64) {
        self.shop.world.wait(seconds);
        self.work();
    }

    fn finish(&mut self, id: &PlanId) {
        self.work();
        let plan = self.shop.world.plan(id);
        assert!(plan.has_ended() && !plan.has_failed(), "{plan:#?}");
    }

    /// Calls `visit` with each volume of each running task.
    fn visit(
        &mut self,
        stack: &str,
        mut visit: impl FnMut((&'static str, &'static str), &mut Files),
    ) {
        let state = self.state();
        for key in KEYS {
            let Some(service) = state.service_by_name(&format!("{stack}_{key}")) else {
                continue;
            };
            let task = self.shop.world.bench.serving(&service.id);
            for (path, mount) in [NAMED, ANONYMOUS]
                .into_iter()
                .zip(&task.spec.container.mounts)
            {
                let volume = state
                    .volume(&service.volume_name(mount, 1).unwrap())
                    .unwrap();
                assert_eq!(volume.owner(), task.node.as_ref(), "{}", volume.name);
                visit((key, path), self.storage.files(volume));
            }
        }
    }

    pub(super) fn write(&mut self, number: usize) {
        self.visit(SHOP, |_, files| files.extend([number]));
    }

    fn data(&mut self, stack: &str) -> Data {
        let mut data = Data::new();
        self.visit(stack, |place, files| {
            drop(data.insert(place, files.clone()))
        });
        data.retain(|_, files| !files.is_empty());
        data
    }

    pub(super) fn seen(&mut self) -> Seen {
        let (data, mut versions) = (self.data(SHOP), BTreeMap::new());
        for key in KEYS {
            if let Some(service) = self.shop.world.service(key) {
                let task = self.shop.world.bench.serving(&service.id);
                let version = task.spec.container.image.strip_prefix("app:").unwrap();
                versions.insert(key, version.parse().unwrap());
            }
        }
        Seen { versions, data }
    }

    /// The project's record, with the volumes that only the nodes know to be its own.
    fn record(&self) -> Record {
        let state = self.state();
        let mut record = stack_with_recovered_volumes(&state, SHOP).record;
        for volume in state.volumes() {
            let mut labels = Labels::from([(NAMESPACE.to_owned(), SHOP.to_owned())]);
            if labels::owner_of_anonymous(&volume.name, SHOP).is_some() {
                labels.insert(labels::ANONYMOUS.to_owned(), "image".to_owned());
            }
            record.take_up_volume(SHOP, &volume.name, &labels);
        }
        record
    }

    pub(super) fn up(&mut self, version: usize) {
        let record = self.record();
        let specs = KEYS.map(|key| self.spec(SHOP, key, version, &record));
        let world = &mut self.shop.world;
        let up = world.deployment(Deployment::default(), specs.into(), Graph::default());
        let id = world.submit(up).unwrap();
        self.await_deployment(&id);
    }

    fn spec(&self, stack: &str, key: &str, version: usize, record: &Record) -> ServiceSpec {
        let schedule = format!("@every {INTERVAL}s");
        let mut spec = with_labels(self.shop.world.spec(key, 1), &[TO, (BACKUP, &schedule)]);
        spec.name = format!("{stack}_{key}");
        spec.labels.insert(NAMESPACE.to_owned(), stack.to_owned());
        spec.task
            .container
            .labels
            .insert(labels::PROJECT.to_owned(), stack.to_owned());
        let generation = record.generation(key, false);
        let infix = generation.iter().map(|text| format!("{text}_"));
        let infix = String::from_iter(infix);
        let cache = format!("{}_cache-4823e769_{infix}{{{{.Task.Slot}}}}", spec.name);
        let mut labels = Labels::from([(labels::ANONYMOUS.to_owned(), "image".to_owned())]);
        labels.extend(generation.map(|text| (GENERATION.to_owned(), text)));
        spec.task.container.image = format!("app:{version}");
        spec.task.container.mounts = vec![
            mount(stack, NAMED, format!("{}-data", spec.name), Labels::new()),
            mount(stack, ANONYMOUS, cache, labels),
        ];
        spec
    }

    fn begin_removal(&mut self, stack: &str, mut removal: Removal) -> PlanId {
        // The next `up` has no step that would create the network again.
        removal.networks.clear();
        let request = self
            .shop
            .world
            .request(Request::Remove(removal), Graph::default());
        self.submit(stack, request)
    }

    pub(super) fn down(&mut self) {
        let record = self.record();
        let id = self.begin_removal(SHOP, Selection::default().removal(&record));
        self.finish(&id);
    }

    pub(super) fn remove(&mut self, stack: &str) {
        let record = match stack {
            SHOP => self.record(),
            _ => current_stack(&self.state(), stack).record,
        };
        let removal = Teardown::new(stack, &record, &Shared::default(), &Names::new()).removal;
        let volumes = removal.volumes.clone();
        let id = self.begin_removal(stack, removal);
        self.work();
        for name in volumes {
            if self.state().volume(&name).is_some() {
                let remove = Command::Volume(VolumeCommand::Remove(name));
                self.shop.world.run(remove).unwrap();
            }
        }
        self.shop.report_disks();
        let report = StackCommand::ReportDeletion {
            stack: stack.to_owned(),
            id: id.clone(),
            deleted: Deleted::default(),
        };
        self.shop.world.run(Command::Stack(report)).unwrap();
        self.finish(&id);
    }

    /// Deploys a branch, and returns what its tasks see. They write before it is removed.
    pub(super) fn branch(&mut self, source: &str) -> Data {
        let world = &mut self.shop.world;
        let network = network_spec(&format!("{BRANCH}_default"), None);
        let network = world
            .bench
            .write(|tx| control::create_network(tx, network))
            .unwrap();
        let specs = KEYS.map(|key| {
            let mut spec = self.spec(BRANCH, key, 0, &Record::default());
            spec.labels
                .retain(|label, _| ![TO.0, BACKUP].contains(&label.as_str()));
            spec.task.networks.clear();
            on_network(with_labels(spec, &[(POLICY, "move")]), &network)
        });
        let source: DataSource = source.parse().unwrap();
        let checkpoint = source.checkpoint.as_ref().map(|name| {
            source_checkpoint(&self.state(), SHOP, &self.shop.contents(), name).unwrap()
        });
        let deployment = Deployment {
            branch: Some(Box::new(BranchRequest {
                source: Some(source),
                checkpoint,
                ..BranchRequest::default()
            })),
            ..Deployment::default()
        };
        let up = self
            .shop
            .world
            .deployment(deployment, specs.into(), Graph::default());
        let id = self.submit(BRANCH, up);
        self.await_deployment(&id);
        let data = self.data(BRANCH);
        self.visit(BRANCH, |_, files| files.extend([usize::MAX]));
        self.remove(BRANCH);
        self.shop
            .world
            .run(Command::RemoveNetwork(network))
            .unwrap();
        data
    }

    fn submit(&mut self, stack: &str, mut submission: Submission) -> PlanId {
        submission.version = current_stack(&self.shop.world.bench.state, stack).version;
        stack.clone_into(&mut submission.stack);
        self.shop.world.submit(submission).unwrap()
    }

    fn await_deployment(&mut self, id: &PlanId) {
        for _ in 0..3 {
            self.pass_time(6);
        }
        self.finish(id);
    }

    pub(super) fn back_up(&mut self, name: &str) {
        let id = self.shop.begin_backup(name).unwrap();
        self.finish(&id);
    }

    pub(super) fn restore(&mut self, arguments: &Restore) -> Result<(), String> {
        let source = match arguments {
            Restore::Snapshots {
                moment,
                with_deployment,
            } => (self.shop).with_choice(moment, *with_deployment, |choice| choice.source())?,
            Restore::Undo => RestoreSource::Undo,
        };
        let id = self.shop.restore_from(source)?;
        self.finish(&id);
        Ok(())
    }

    /// Returns the keys of the services that were there. The last node is never lost.
    pub(super) fn lose_node_of(&mut self, key: &str) -> Vec<&'static str> {
        let (world, live) = (&self.shop.world, self.live_nodes());
        if live.len() == 1 {
            return Vec::new();
        }
        let node_of = |key: &str| world.bench.serving(&world.service(key).unwrap().id).node;
        let node = node_of(key);
        let keys = Vec::from_iter(KEYS.into_iter().filter(|key| node_of(key) == node));
        let index = live
            .into_iter()
            .find(|index| Some(world.bench.node(*index)) == node);
        self.shop.world.bench.lose(index.unwrap());
        self.recover();
        let removal = Command::RemoveNode {
            id: node.unwrap(),
            force: true,
        };
        self.shop.world.run(removal).unwrap();
        self.work();
        keys
    }

    pub(super) fn lose_all(&mut self) {
        self.shop.world.bench.go_back_to(&self.backup);
        self.shop.world.elect();
        self.pass_time(60);
        self.backup = self.state();
        self.recover();
    }

    /// Whether a recovery has left a choice to the user since the last call.
    pub(super) fn has_asked(&mut self) -> bool {
        std::mem::take(&mut self.has_asked)
    }

    /// `volume recover --all`. If that asks, the user chooses the newest snapshot.
    fn recover(&mut self) {
        let (state, contents) = (self.state(), self.shop.contents());
        let plan = Plan::new(&state, &contents, None);
        self.has_asked |= !plan.doubts.is_empty();
        let picked = plan.picks.values().map(|pick| pick.chosen.snapshot);
        let newest = |name: &String| contents[0].catalog.of(name).last().unwrap();
        let mut done = Names::new();
        for snapshot in picked.chain(plan.doubts.keys().map(newest)) {
            let name = &snapshot.volume;
            if !done.insert(name.clone()) {
                continue;
            }
            let request = RestoreRequest {
                name: name.clone(),
                repository: Some(TO.1.to_owned()),
                snapshot: Some(snapshot.id.clone()),
                companions: plan.companions(&state, name),
                ..RestoreRequest::default()
            };
            done.extend(request.companions.keys().cloned());
            let restore = Command::Volume(VolumeCommand::Restore(request).queued());
            self.shop.world.run(restore).unwrap();
            self.work();
        }
        self.pass_time(60);
    }
}

fn mount(stack: &str, target: &str, name: String, mut labels: Labels) -> Mount {
    labels.insert(NAMESPACE.to_owned(), stack.to_owned());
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
