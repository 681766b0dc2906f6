//! The project `shop` with data on two nodes, and a repository that keeps what those save.

use std::collections::BTreeMap;

use orch_project::data::{RestoreOrder, RestoreSource};

use super::history::pass_monitoring;
use super::*;
use crate::base::ids::CopyId;
use crate::control::stack::data::{Choice, Moment, ProjectBackup, ProjectRestore, choose};
use crate::control::stack::{StackCommand, current_stack};
use crate::objects::disk::{DiskCopy, DiskState, DiskVolume};
use crate::objects::operation::{CopyEvent, OperationEvent, Phase, Progress, VolumeReport, Work};
use crate::objects::{Content, FileSpec, HostVolumes, Labels, Operation, ServiceSpec};
use crate::volumes::snapshots::{Catalog, Listed, Upload, host};
use crate::volumes::volume_lifecycle::defaults::Contents;
use crate::volumes::volume_lifecycle::{self, read_repository};

pub(super) const TO: (&str, &str) = ("orch.volumes.backup.to", "offsite");

pub(super) struct Shop {
    pub world: World,
    pub repository: Vec<Listed>,
}

impl Shop {
    /// `web` on the second node needs `db` on the first, and the job `migrate`.
    pub(super) fn new() -> Self {
        let mut shop = Self::undeployed(World::new());
        shop.deploy(shop.version("v1"));
        shop
    }

    /// Only the secret of the repository.
    pub(super) fn undeployed(mut world: World) -> Self {
        let secret = FileSpec {
            name: TO.1.to_owned(),
            labels: Labels::new(),
            data: Content(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p".to_vec()),
            is_template: false,
        };
        let created = world
            .bench
            .write(|tx| control::create_file(tx, FileKind::Secret, secret));
        created.unwrap();
        Self {
            world,
            repository: Vec::new(),
        }
    }

    /// A service with a named and an anonymous volume.
    pub(super) fn service(&self, key: &str, node: usize) -> ServiceSpec {
        let mut spec = with_labels(self.world.spec(key, 1), &[TO]);
        spec.task.container.mounts.remove(1);
        spec.task
            .placement
            .constraints
            .push(format!("node.id=={}", self.world.bench.node(node)));
        spec
    }

    pub(super) fn version(&self, tag: &str) -> Vec<ServiceSpec> {
        let (mut job, mut web) = (self.world.spec("migrate", 1), self.service("web", 1));
        job.task.container.mounts.clear();
        job.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        job.task.container.image = format!("app:{tag}");
        web.task.container.image = format!("app:{tag}");
        vec![self.service("db", 0), job, web]
    }

    pub(super) fn up(&self, specs: Vec<ServiceSpec>) -> Submission {
        self.world
            .deployment(Deployment::default(), specs, graph(&[("web", "db")]))
    }

    pub(super) fn deploy(&mut self, specs: Vec<ServiceSpec>) {
        self.world.submit(self.up(specs)).unwrap();
        self.work(&[0, 1]);
        pass_monitoring(&mut self.world);
        self.world.settle();
        self.report_disks();
    }

    pub(super) fn report_disks(&mut self) {
        let nodes = self
            .world
            .bench
            .state
            .nodes()
            .filter(|node| node.may_serve());
        for node in Vec::from_iter(nodes.map(|node| node.id.clone())) {
            let state = &self.world.bench.state;
            let copies = state.volumes().filter_map(|volume| {
                let current = volume.current.clone().filter(|of| of.place.node == node)?;
                let copy = DiskCopy {
                    id: current.id,
                    state: DiskState::Active,
                    is_in_place: true,
                    is_empty: false,
                    lineage: current.lineage,
                    as_of: None,
                };
                let old = volume.old_copies.iter().filter(|of| of.place.node == node);
                let mut copies = Vec::from_iter(old.map(|old| DiskCopy {
                    id: old.id.clone(),
                    state: DiskState::Retired,
                    is_in_place: false,
                    lineage: None,
                    ..copy.clone()
                }));
                copies.push(copy);
                let disk = DiskVolume {
                    copies,
                    has_unmarked_data: false,
                };
                Some((volume.name.clone(), disk))
            });
            let copies = BTreeMap::from_iter(copies);
            let volumes = HostVolumes {
                copies: copies.clone(),
                ..HostVolumes::of(copies.into_keys().collect())
            };
            let bench = &mut self.world.bench;
            bench
                .write(|tx| control::report_volumes(tx, &node, volumes))
                .unwrap();
        }
    }

    /// Lets these nodes do all that they are asked to do with volumes. Tasks obey on all nodes.
    pub(super) fn work(&mut self, nodes: &[usize]) {
        loop {
            self.world.settle();
            if !nodes.iter().any(|node| self.work_once(*node)) {
                return;
            }
        }
    }

    /// Returns whether the node had something to report.
    pub(super) fn work_once(&mut self, index: usize) -> bool {
        self.work_once_with(index, Self::carry_out)
    }

    /// The same, with another way to carry operations out.
    pub(super) fn work_once_with(
        &mut self,
        index: usize,
        mut carry_out: impl FnMut(&mut Self, &Operation) -> OperationEvent,
    ) -> bool {
        let (state, node) = (self.world.bench.state.clone(), self.world.bench.node(index));
        let mut reports = Vec::new();
        for operation in state.operations() {
            if operation.worker == node && operation.phase == Phase::Preparing {
                reports.push(VolumeReport::Operation {
                    id: operation.id.clone(),
                    phase: operation.phase,
                    event: carry_out(self, operation),
                });
            }
        }
        for volume in state.volumes().filter(|volume| !volume.is_present()) {
            let current = volume.current.iter().filter(|of| of.place.node == node);
            reports.extend(current.map(|copy| VolumeReport::Copy {
                name: volume.name.clone(),
                id: copy.id.clone(),
                event: CopyEvent::Usable,
            }));
        }
        for volume in state.volumes() {
            let expired = volume
                .old_copies
                .iter()
                .filter(|old| old.has_expired() && old.place.node == node);
            reports.extend(expired.map(|old| VolumeReport::Copy {
                name: volume.name.clone(),
                id: old.id.clone(),
                event: CopyEvent::Deleted,
            }));
        }
        if reports.is_empty() {
            return false;
        }
        self.world
            .bench
            .change(|tx| volume_lifecycle::report(tx, &node, reports));
        true
    }

    pub(super) fn carry_out(&mut self, operation: &Operation) -> OperationEvent {
        let (state, mut time) = (&self.world.bench.state, self.world.bench.now);
        let mut upload = Upload {
            id: operation.id.clone(),
            stamp: None,
        };
        let mut parts = BTreeMap::new();
        match &operation.work {
            Work::Backup(backup) => {
                upload.stamp.clone_from(&backup.stamp);
                for name in &operation.volumes {
                    parts.insert(
                        name,
                        upload.tags(name, state.volume(name).unwrap().timeline()),
                    );
                }
            }
            Work::Archive(archive) => {
                (upload.stamp, time) = (Some(archive.stamp.clone()), archive.time);
                parts.insert(&archive.volume, upload.tags_of_replaced(archive, None));
            }
            Work::Check(_) => return OperationEvent::Surveyed(None),
            Work::Move { .. } | Work::Restore(_) | Work::Clone(_) => {
                return OperationEvent::Done(Progress::default());
            }
        }
        let mut add = |tags| {
            let id = format!("{:08x}", self.repository.len());
            self.repository.push(Listed {
                id: id.clone(),
                time,
                host: host(upload.stamp.as_ref().unwrap().writer.id()),
                tags,
                size: None,
            });
            id
        };
        let snapshots = parts
            .into_iter()
            .map(|(name, tags)| (name.clone(), add(tags)));
        let snapshots = BTreeMap::from_iter(snapshots);
        add(upload.receipt_tags(&snapshots.keys().map(|name| (name.clone(), 1)).collect()));
        OperationEvent::Saved {
            snapshots,
            message: String::new(),
            pause: None,
            flaw: None,
        }
    }

    pub(super) fn begin(&mut self, command: StackCommand) -> Result<PlanId, String> {
        let command = Command::Stack(command);
        let (state, now) = (&self.world.bench.state, self.world.bench.now);
        let allowed = self.world.actor.authorize(state, now, &command);
        let id = allowed.and_then(|()| self.world.run(command));
        Ok(PlanId::parse(&id.map_err(|error| error.to_string())?.unwrap()).unwrap())
    }

    pub(super) fn backup(&self, name: &str) -> ProjectBackup {
        ProjectBackup {
            stack: SHOP.to_owned(),
            name: (!name.is_empty()).then(|| name.to_owned()),
            actor: self.world.actor.clone(),
        }
    }

    pub(super) fn begin_backup(&mut self, name: &str) -> Result<PlanId, String> {
        self.world.wait(60);
        self.begin(StackCommand::Backup(Box::new(self.backup(name))))
    }

    pub(super) fn back_up(&mut self, name: &str) -> PlanId {
        let id = self.begin_backup(name).unwrap();
        self.finish(&id);
        id
    }

    /// Lets the nodes work, and checks that a plan succeeds.
    pub(super) fn finish(&mut self, id: &PlanId) {
        self.work(&[0, 1]);
        let plan = self.world.plan(id);
        assert!(
            plan.has_ended() && !plan.has_failed() && plan.interruption.is_none(),
            "{plan:#?}"
        );
    }

    pub(super) fn contents(&self) -> [Contents; 1] {
        [Contents {
            secret: TO.1.to_owned(),
            location: read_repository(&self.world.bench.state, TO.1)
                .unwrap()
                .location(),
            catalog: Catalog::new(&self.repository, Vec::new()),
        }]
    }

    pub(super) fn with_choice<T>(
        &self,
        moment: &Moment,
        with_deployment: bool,
        read: impl FnOnce(&Choice<'_>) -> T,
    ) -> Result<T, String> {
        let contents = self.contents();
        let choice = choose(
            &self.world.bench.state,
            SHOP,
            &contents,
            moment,
            with_deployment,
        )?;
        Ok(read(&choice))
    }

    pub(super) fn begin_restore(
        &mut self,
        name: &str,
        with_deployment: bool,
    ) -> Result<PlanId, String> {
        let moment = Moment::Named(name.to_owned());
        let source = self.with_choice(&moment, with_deployment, |choice| choice.source())?;
        self.restore_from(source)
    }

    pub(super) fn restore_from(&mut self, source: RestoreSource) -> Result<PlanId, String> {
        let version = current_stack(&self.world.bench.state, SHOP).version;
        self.begin(StackCommand::Restore(Box::new(ProjectRestore {
            stack: SHOP.to_owned(),
            order: RestoreOrder { version, source },
            actor: self.world.actor.clone(),
            user: "ada".to_owned(),
        })))
    }

    pub(super) fn undo(&mut self) {
        let id = self.restore_from(RestoreSource::Undo).unwrap();
        self.finish(&id);
    }

    /// The current copy of each volume.
    pub(super) fn copies(&self) -> Vec<CopyId> {
        let volumes = self.world.bench.state.volumes();
        volumes
            .map(|volume| volume.current.clone().unwrap().id)
            .collect()
    }

    /// The images of the tasks that have not ended, by their services' keys.
    pub(super) fn running(&self) -> String {
        let state = &self.world.bench.state;
        let live = state
            .tasks()
            .filter(|task| !task.status.state.is_terminal());
        let live = live.filter_map(|task| {
            let key = &state.service(task.service()?)?.spec.name[SHOP.len() + 1..];
            let tag = task.spec.container.image.strip_prefix("app");
            Some(format!("{key}{}", tag.unwrap_or_default()))
        });
        Vec::from_iter(Names::from_iter(live)).join(" ")
    }
}
