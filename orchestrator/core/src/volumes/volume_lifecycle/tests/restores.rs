//! Which snapshots come back, with nodes that keep a repository.

use std::collections::BTreeMap;

use super::*;
use crate::monitoring::problems::{Kind, of_volume};
use crate::objects::operation::{Goal, Request, RestoreRequest, Work};
use crate::objects::options::volumes::{BACKUP, KEEP, REPOSITORY};
use crate::objects::{Content, FileKind, FileSpec, Labels};
use crate::store::State;
use crate::volumes::snapshots::{self, Catalog, Listed, Retention, Upload, Viewpoint};
use crate::volumes::volume_lifecycle::defaults::{self, Contents};
use crate::volumes::volume_lifecycle::recovery_plan::Plan;
use crate::volumes::volume_lifecycle::{read_repository, report};

/// A cluster, and the repository of its secret `offsite`.
pub(super) struct Site {
    pub bench: Bench,
    pub listed: Vec<Listed>,
}

impl Site {
    pub(super) fn new() -> Self {
        let mut bench = Bench::with_nodes(3);
        for name in ["offsite", "archive"] {
            let secret = FileSpec {
                name: name.to_owned(),
                labels: Labels::new(),
                data: Content(format!("RESTIC_REPOSITORY=/{name}\nRESTIC_PASSWORD=p").into()),
                is_template: false,
            };
            bench
                .write(|tx| control::create_file(tx, FileKind::Secret, secret))
                .unwrap();
        }
        Self {
            bench,
            listed: Vec::new(),
        }
    }

    pub(super) fn deploy(
        &mut self,
        name: &str,
        volumes: &[&str],
        labels: &[(&str, &str)],
    ) -> ServiceId {
        let spec = volumes
            .iter()
            .fold(service_spec(name, 1), |spec, own| with_volume(spec, own));
        let spec = with_labels(
            spec,
            &[
                (BACKUP, "@every 24h"),
                (REPOSITORY, "offsite"),
                (KEEP, "last=1"),
            ],
        );
        let id = self.bench.create(with_labels(spec, labels));
        self.bench.settle();
        id
    }

    pub(super) fn remove(&mut self, id: &ServiceId, volume: &str) {
        self.bench
            .write(|tx| control::remove_service(tx, id))
            .unwrap();
        self.bench.settle();
        self.bench
            .command(VolumeCommand::Remove(volume.to_owned()))
            .unwrap();
    }

    /// Restores the cluster from an earlier state, on nodes with empty disks.
    pub(super) fn go_back_to(&mut self, state: State) {
        self.bench.run_for(1);
        self.bench.go_back_to(&state);
        (0..3).for_each(|index| self.bench.has_volume(index, "unrelated"));
        self.bench.settle();
    }

    pub(super) fn catalog(&self) -> Catalog {
        Catalog::new(&self.listed, Vec::new())
    }

    pub(super) fn repositories(&self) -> [Contents; 1] {
        [Contents {
            secret: "offsite".to_owned(),
            location: read_repository(&self.bench.state, "offsite")
                .unwrap()
                .location(),
            catalog: self.catalog(),
        }]
    }

    pub(super) fn problems(&self, name: &str) -> Vec<Kind> {
        let problems = of_volume(&self.bench.state, &self.bench.volume(name), self.bench.now);
        problems.iter().map(|problem| problem.key.kind).collect()
    }

    pub(super) fn back_up(&mut self, name: &str) {
        self.bench.run_for(1);
        let (name, repository) = (name.to_owned(), None);
        self.bench
            .command(VolumeCommand::Backup { name, repository })
            .unwrap();
    }

    pub(super) fn restore(&mut self, name: &str, snapshot: Option<String>) {
        self.request(RestoreRequest {
            name: name.to_owned(),
            snapshot,
            ..RestoreRequest::default()
        });
    }

    fn request(&mut self, request: RestoreRequest) {
        self.bench
            .command(VolumeCommand::Enqueue(Request::Restore(request)))
            .unwrap();
    }

    /// The snapshot that a volume was last saved to or restored from.
    pub(super) fn last(&self, name: &str) -> String {
        self.bench.volume(name).backups.last.clone().unwrap().id
    }

    pub(super) fn confirm_copies(&mut self) {
        for volume in Vec::from_iter(self.bench.state.volumes().cloned()) {
            if let Some(copy) = &volume.current {
                let (name, id, event) = (volume.name.clone(), copy.id.clone(), CopyEvent::Usable);
                let reports = vec![VolumeReport::Copy { name, id, event }];
                self.bench
                    .change(|tx| report(tx, &copy.place.node, reports));
            }
        }
        self.bench.settle();
    }

    /// Lets the nodes carry out all operations.
    pub(super) fn work(&mut self) {
        for _ in 0..20 {
            self.confirm_copies();
            if !self.work_once() {
                return;
            }
        }
        panic!("{:#?}", Vec::from_iter(self.bench.state.operations()));
    }

    /// Completes a restore, but not the backup that may follow it.
    fn finish_restore(&mut self) {
        self.work_once();
        self.confirm_copies();
    }

    fn work_once(&mut self) -> bool {
        let Some(operation) = self.bench.state.operations().next().cloned() else {
            return false;
        };
        let event = self.carry_out(&operation);
        let event = event.unwrap_or_else(|error| OperationEvent::Failed(error.to_string()));
        let (id, phase) = (operation.id.clone(), operation.phase);
        let reports = vec![VolumeReport::Operation { id, phase, event }];
        self.bench
            .change(|tx| report(tx, &operation.worker, reports));
        self.bench.settle();
        true
    }

    fn carry_out(&mut self, operation: &Operation) -> Result<OperationEvent, snapshots::NoChoice> {
        let catalog = self.catalog();
        Ok(match &operation.work {
            Work::Move { .. } | Work::Clone(_) => OperationEvent::Done(Progress::default()),
            Work::Archive(_) => unreachable!("no node reports its disk"),
            Work::Check(check) if check.goal == Goal::Verify => OperationEvent::Verified {
                snapshot: Viewpoint::from(&check.subject)
                    .choose_for_verification(&catalog)?
                    .summary(),
                bytes: 1,
            },
            Work::Check(check) => {
                let earlier = Viewpoint::from(&check.subject).earlier(&catalog);
                OperationEvent::Surveyed(earlier.map(|snapshot| snapshot.summary()))
            }
            Work::Restore(restore) => {
                let catalogs = BTreeMap::from([(operation.secrets()[0].clone(), catalog)]);
                let all = snapshots::choose_all(restore, &catalogs)?.into_iter();
                OperationEvent::Done(Progress {
                    fetched: all.map(|(name, chosen)| (name, chosen.report())).collect(),
                    ..Progress::default()
                })
            }
            Work::Backup(backup) => {
                let upload = Upload {
                    id: operation.id.clone(),
                    stamp: backup.stamp.clone(),
                };
                let mut add = |tags| {
                    let id = format!("{:08x}", self.listed.len());
                    self.listed.push(Listed {
                        id: id.clone(),
                        time: self.bench.now,
                        host: snapshots::host(&backup.writer),
                        tags,
                        size: None,
                    });
                    id
                };
                let (mut snapshots, mut sizes) = (BTreeMap::new(), BTreeMap::new());
                for name in &operation.volumes {
                    let id = add(upload.tags(name, self.bench.volume(name).timeline()));
                    snapshots.insert(name.clone(), id);
                    sizes.insert(name.clone(), 1);
                }
                add(upload.receipt_tags(&sizes));
                OperationEvent::Saved {
                    snapshots,
                    message: String::new(),
                    pause: None,
                    flaw: None,
                }
            }
        })
    }

    /// How many snapshots retention would delete after the repository's latest backup.
    fn expired(&self, name: &str) -> usize {
        let (catalog, cluster) = (self.catalog(), self.bench.state.cluster().unwrap());
        let retention = Retention {
            checkpoint_rules: None,
            operation: crate::base::ids::CopyId::from_random(0),
            rules: [("last".to_owned(), 1)].into(),
            latest: catalog.of(name).last().unwrap().id.clone(),
            now: self.bench.now,
        };
        retention
            .expired(&catalog, cluster.writer().id(), &self.bench.volume(name))
            .len()
    }
}

fn database() -> Site {
    let mut site = Site::new();
    site.deploy("db", &["data", "wal"], &[]);
    site.work();
    site
}

#[test]
fn retention_spares_what_a_queued_running_or_failed_restore_names() {
    let mut site = database();
    let good = site.last("data");
    site.back_up("data");
    site.restore("data", Some(good.clone()));
    assert_eq!(site.bench.volume("data").queue.len(), 1);
    site.work_once();
    assert_eq!(site.expired("data"), 0);
    site.bench.tell(OperationEvent::Failed("503".to_owned()));
    assert_eq!([site.expired("data"), site.expired("wal")], [0, 1]);

    site.restore("data", Some(good.clone()));
    site.finish_restore();
    let repositories = site.repositories();
    let default = defaults::pick(&site.bench.state, &repositories, "data", None).unwrap();
    assert_eq!(
        (&default.chosen.snapshot.id, site.expired("data")),
        (&good, 0)
    );
    assert_says(
        &default.chosen.notes.concat(),
        &["a replaced copy has the newer"],
    );
    site.back_up("data");
    site.work();
    assert_eq!(site.expired("data"), 1);
}

#[test]
fn retention_spares_the_recorded_backup_beside_one_that_the_leader_has_not_recorded() {
    let mut site = database();
    site.back_up("data");
    site.carry_out(&site.bench.operation()).unwrap();
    site.bench
        .tell(OperationEvent::Failed("its node is down".to_owned()));
    assert_eq!(site.expired("data"), 0);
}

#[test]
fn restore_holds_up_only_the_retention_of_its_volume_and_a_prune_of_its_repository() {
    let mut site = database();
    site.restore("data", None);
    let (state, node) = (&site.bench.state, site.bench.operation().worker.clone());
    let assignment = crate::cluster::dispatch::assignment(state, &node).unwrap();
    for (volume, secret, expected) in [
        ("data", None, true),
        ("other", None, false),
        ("other", Some("offsite"), true),
        ("other", Some("archive"), false),
    ] {
        let pruned = secret.map(|name| read_repository(state, name).unwrap().location());
        let waits = assignment.retention_disturbs_restore(&node, volume, pruned);
        assert_eq!(waits, expected, "{volume}, {secret:?}");
    }
}

#[test]
fn backup_to_another_repository_has_no_retention() {
    let mut site = database();
    let (name, repository) = ("data".to_owned(), Some("archive".to_owned()));
    site.bench
        .command(VolumeCommand::Backup { name, repository })
        .unwrap();
    assert!(
        matches!(&site.bench.operation().work, Work::Backup(own) if own.method.keep.is_empty())
    );
}

#[test]
fn restore_goes_before_a_scheduled_backup_which_is_made_up() {
    let mut site = database();
    site.bench.run_for(DAY);
    assert!(site.bench.operation().purpose().is_some());
    site.restore("data", None);
    assert!(matches!(site.bench.operation().work, Work::Restore(_)));
    site.work();
    let catalog = site.catalog();
    assert_eq!([catalog.of("data").len(), catalog.of("wal").len()], [2, 2]);
    assert!(catalog.of("data")[1].companions.contains("wal"));
    assert_eq!(site.problems("data"), []);
}

#[test]
fn companions_come_from_the_same_backup() {
    for changes_node in [true, false] {
        let mut site = database();
        let [data, wal] = ["data", "wal"].map(|name| site.last(name));
        site.back_up("data");
        site.work();
        site.request(RestoreRequest {
            name: "wal".to_owned(),
            snapshot: Some(wal.clone()),
            node: changes_node.then(|| site.bench.node(1)),
            companions: BTreeMap::from_iter(
                (!changes_node).then(|| ("data".to_owned(), data.clone())),
            ),
            ..RestoreRequest::default()
        });
        site.finish_restore();
        assert_eq!(["data", "wal"].map(|name| site.last(name)), [data, wal]);
    }
}

#[test]
fn recovery_takes_one_instant_even_after_a_restore_of_one_volume() {
    let mut site = database();
    let first = site.last("data");
    site.back_up("data");
    site.work();
    let second = site.last("data");
    site.restore("data", Some(first.clone()));
    site.finish_restore();
    site.bench.lose(0);
    let (state, repositories) = (&site.bench.state, site.repositories());
    let plan = Plan::new(state, &repositories, None);
    assert_eq!(plan.companions(state, &"wal".to_owned())["data"], second);
    assert_says(&plan.picks["data"].chosen.notes.concat(), &[&first]);
}

#[test]
fn recovery_brings_back_what_the_state_lacks_but_not_what_a_user_has_removed() {
    let mut site = Site::new();
    let branch = site.deploy("branch", &["removed"], &[]);
    site.work();
    site.remove(&branch, "removed");
    let before = site.bench.state.clone();
    site.deploy("shop", &["uploads", "occupied"], &[]);
    site.work();
    site.go_back_to(before);
    site.bench.has_volume(1, "occupied");
    let repositories = site.repositories();
    let plan = Plan::new(&site.bench.state, &repositories, None);
    assert_eq!(Vec::from_iter(plan.picks.keys()), ["uploads"]);
    assert!(!plan.skipped["removed"].is_needed && plan.skipped["occupied"].is_needed);
    assert_says(
        &plan.skipped["occupied"].reason,
        &["volume restore --from offsite"],
    );
}

#[test]
fn choice_of_an_older_snapshot_is_saved_at_once_and_displaces_nothing() {
    let mut site = database();
    let good = site.last("data");
    site.back_up("data");
    site.work();
    site.restore("data", Some(good));
    site.finish_restore();
    let operation = site.bench.operation();
    assert!(matches!(&operation.work, Work::Backup(own) if own.method.keep.is_empty()));
    assert_eq!(operation.volumes.len(), 2);
}

#[test]
fn copy_from_an_unflagged_rehearsal_is_a_problem_beside_the_originals_later_backup() {
    let mut site = Site::new();
    site.deploy("db", &["data"], &[]);
    site.work();
    let production = site.bench.state.clone();
    site.go_back_to(production.clone());
    site.restore("data", None);
    site.work();
    let leftover = site.bench.on_disk();
    site.bench.state = production.clone();
    site.back_up("data");
    site.work();

    site.bench.go_back_to(&production);
    for (index, copy) in [None, Some(&leftover), None].into_iter().enumerate() {
        site.bench.report_disk(index, copy);
    }
    site.work();
    assert_eq!(site.problems("data"), [Kind::BackupPassedOver]);
    assert_eq!(site.catalog().of("data").len(), 2);
}

#[test]
fn recovery_names_an_empty_start_before_its_node_has_checked_the_repository() {
    let mut site = Site::new();
    let before = site.bench.state.clone();
    site.deploy("db", &["data"], &[]);
    site.work();
    site.go_back_to(before);
    site.deploy("db", &["data"], &[]);
    assert_eq!(site.problems("data"), []);
    assert!(Plan::new(&site.bench.state, &site.repositories(), None).skipped["data"].is_needed);
}
