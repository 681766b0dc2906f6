//! Leases and automatic recovery.

mod faults;

use std::collections::BTreeMap;
use std::time::Duration;

use super::backups::{save, with_backups};
use super::*;
use crate::base::ids::NetworkId;
use crate::cluster::dispatch::assignment;
use crate::monitoring::problems::{Kind, of_volume};
use crate::objects::Node;
use crate::objects::mount::MountSource;
use crate::objects::node::{ManagerStatus, Role};
use crate::objects::options::volumes::{BACKUP, RECOVER_AFTER, RECOVER_MAX_LOSS};
use crate::testing::fixture::faults::with_mount;
use crate::testing::fixture::{on_network, underlay};
use crate::volumes::lease::{Fence, Renewal};
use crate::volumes::volume_binding::unavailability;
use crate::volumes::volume_lifecycle::{LeaseTimer, RestoreRequest, grants, report};

const LABELS: [(&str, &str); 2] = [(RECOVER_MAX_LOSS, "10m"), (RECOVER_AFTER, "1m")];

/// Three managers. The first has the volumes `data` and `wal`, with a fresh backup.
struct Scene {
    bench: Bench,
    id: ServiceId,
    timer: LeaseTimer,
    host_answers: bool,
}

impl Scene {
    fn new() -> Self {
        let (mut bench, id) = with_backups(&[(BACKUP, "@yearly")]);
        for index in 1..3 {
            let mut node = Node::clone(bench.state.node(&bench.node(index.into())).unwrap());
            node.spec.role = Role::Manager;
            node.manager = Some(ManagerStatus {
                raft_id: 100 + u64::from(index),
                address: (underlay(index), 2377).into(),
            });
            bench.change(|tx| tx.put(node));
        }
        let (name, repository) = ("data".to_owned(), None);
        bench
            .command(VolumeCommand::Backup { name, repository })
            .unwrap();
        save(&mut bench);
        let mut scene = Self {
            bench,
            id,
            timer: LeaseTimer::default(),
            host_answers: false,
        };
        scene.label(&LABELS);
        let (node, volumes) = (scene.bench.node(0), scene.volumes());
        let reports = scene.renewal().confirmations(&volumes);
        scene.bench.change(|tx| report(tx, &node, reports));
        scene
    }

    fn label(&mut self, labels: &[(&str, &str)]) {
        update(&mut self.bench, &self.id, |spec| with_labels(spec, labels)).unwrap();
    }

    fn volumes(&self) -> BTreeMap<String, Arc<Volume>> {
        assignment(&self.bench.state, &self.bench.node(0))
            .unwrap()
            .volumes
    }

    fn renewal(&self) -> Renewal {
        Renewal {
            sent_at: self.bench.now,
            grants: grants(&self.bench.state, &self.bench.node(0)),
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let now = self.bench.now;
            self.bench.change(|tx| self.timer.review(tx, now));
            for node in self.timer.take_probes() {
                self.timer.probed(&node, self.host_answers);
            }
            self.bench.run_for(1);
        }
    }

    fn lose(&mut self) {
        self.bench.find(0, Finding::HostGone);
        self.wait(6);
    }

    fn is_recovered(&self) -> bool {
        self.bench.owner("data") != Some(self.bench.node(0))
    }

    #[track_caller]
    fn assert_waits(&self, reason: &str) {
        let why = unavailability(&self.bench.state, &self.bench.volume("data")).unwrap();
        assert_says(&why, &["automatic recovery waits", reason]);
        assert_eq!(self.bench.state.operations().count(), 0);
    }

    fn has_problem(&self, kind: Kind) -> bool {
        let problems = of_volume(
            &self.bench.state,
            &self.bench.volume("data"),
            self.bench.now,
        );
        problems.iter().any(|problem| problem.key.kind == kind)
    }
}

fn update(
    bench: &mut Bench,
    id: &ServiceId,
    edit: impl FnOnce(ServiceSpec) -> ServiceSpec,
) -> Result<(), String> {
    let service = bench.service(id);
    let (version, spec) = (service.meta.version, edit(service.spec));
    let updated = bench.write(|tx| control::update_service(tx, id, version, spec));
    bench.settle();
    updated.map(drop).map_err(|error| error.to_string())
}

#[test]
fn renewal_extends_the_lease_of_a_stopping_task_but_never_ends_its_silence() {
    let scene = Scene::new();
    let (mut task, renewal) = (scene.bench.serving(&scene.id), scene.renewal());
    let deadline = |task: &_, known| Fence::deadline(renewal.fence(&scene.volumes(), task), known);
    let (expired, valid) = (
        Some(renewal.sent_at),
        Some(renewal.sent_at + Duration::from_secs(1)),
    );
    assert!(deadline(&task, expired) > valid);
    task.desired = crate::tasks::task_state::DesiredState::Shutdown;
    assert!(deadline(&task, valid) > valid);
    assert_eq!(deadline(&task, expired), expired);
}

#[test]
fn recovery_waits_a_whole_lease_under_one_leader_and_reports_its_loss() {
    let mut scene = Scene::new();
    let old = scene.bench.serving(&scene.id);
    let fence = |scene: &Scene| scene.renewal().fence(&scene.volumes(), &old);
    assert!(matches!(fence(&scene), Some(Fence::Until(_))));
    scene.lose();
    assert!(
        !scene
            .renewal()
            .permits(&scene.bench.volume("data"), scene.bench.now)
    );
    scene.bench.finish_phase();
    scene.wait(50);
    scene.timer = LeaseTimer::default();
    scene.wait(60);
    assert!(!scene.is_recovered());
    scene.wait(3);
    scene.bench.copy_all();
    assert!(scene.is_recovered() && scene.has_problem(Kind::VolumeRecovered));
    assert_eq!(
        scene.bench.serving(&scene.id).node,
        scene.bench.owner("wal")
    );
    assert_eq!(scene.bench.volume("data").old_copies[0].fate, Fate::Kept);
    scene.bench.find(0, Finding::Reachable);
    assert_eq!(fence(&scene), Some(Fence::Unrenewed));
}

#[test]
fn owner_that_returns_before_the_commit_keeps_its_task() {
    for (is_fetched, seconds) in [(false, 0), (true, 30), (false, 90)] {
        let mut scene = Scene::new();
        let task = scene.bench.serving(&scene.id).id;
        scene.lose();
        if is_fetched {
            scene.bench.finish_phase();
        }
        scene.wait(seconds);
        scene.bench.find(0, Finding::Reachable);
        scene.wait(90);
        assert_eq!(scene.bench.state.operations().count(), 0);
        assert_eq!(scene.bench.serving(&scene.id).id, task);
        assert_eq!(scene.renewal().grants.len(), 2);
    }
}

#[test]
fn old_backup_is_a_problem_and_is_restored_only_under_a_higher_limit() {
    let mut scene = Scene::new();
    assert!(!scene.has_problem(Kind::RecoveryAtRisk));
    scene.bench.run_for(550);
    assert!(scene.has_problem(Kind::RecoveryAtRisk));
    scene.lose();
    scene.assert_waits("too old");
    scene.label(&[(RECOVER_MAX_LOSS, "1h"), (RECOVER_AFTER, "10s")]);
    scene.bench.finish_phase();
    scene.wait(40);
    assert!(!scene.is_recovered(), "the node has the longer lease");
    scene.wait(20);
    assert!(scene.is_recovered());
}

#[test]
fn recovery_says_what_it_waits_for() {
    let waits = |reason: &str, prepare: fn(&mut Scene)| {
        let mut scene = Scene::new();
        prepare(&mut scene);
        scene.lose();
        scene.wait(70);
        scene.assert_waits(reason);
    };
    waits("still answers", |scene| scene.host_answers = true);
    waits("not confirmed", |scene| {
        scene.label(&[(RECOVER_AFTER, "10s")])
    });
    waits("2 of 3 nodes", |scene| {
        scene.bench.find(1, Finding::HostGone)
    });
    waits("no suitable node", |scene| {
        (1..3).for_each(|index| scene.bench.drain(index))
    });
}

#[test]
fn failed_recovery_is_retried_elsewhere_until_a_user_takes_over() {
    let mut scene = Scene::new();
    scene.lose();
    let first = scene.bench.operation().worker.clone();
    scene
        .bench
        .tell(OperationEvent::Failed("no route".to_owned()));
    scene.assert_waits("has failed");
    scene.wait(6);
    assert_ne!(scene.bench.operation().worker, first);
    scene
        .bench
        .command(VolumeCommand::Cancel("wal".to_owned()))
        .unwrap();
    scene.wait(20);
    scene.assert_waits("canceled");

    let request = RestoreRequest {
        name: "data".to_owned(),
        ..RestoreRequest::default()
    };
    scene
        .bench
        .command(VolumeCommand::Restore(request))
        .unwrap();
    scene.bench.finish_phase();
    assert!(
        !scene.is_recovered(),
        "a user's restore waits for the lease too"
    );
    scene.wait(35);
    assert!(scene.is_recovered() && !scene.has_problem(Kind::VolumeRecovered));
}

#[test]
fn recovery_is_refused_where_it_cannot_work_and_names_its_price() {
    let (mut bench, id) = with_backups(&[]);
    let mut refuses = |reason: &str, edit: fn(ServiceSpec) -> ServiceSpec| {
        let refusal = update(&mut bench, &id, |spec| edit(with_labels(spec, &LABELS)));
        assert_says(&refusal.unwrap_err(), &[reason]);
    };
    refuses("three managers", |spec| spec);
    refuses("host network", |spec| on_network(spec, &NetworkId::HOST));
    refuses("bind mount /nfs", |spec| {
        with_mount(spec, MountSource::bind("/nfs".to_owned()))
    });
    refuses("longer than", |spec| {
        with_labels(spec, &[(RECOVER_AFTER, "10m")])
    });
    refuses("from 10s", |spec| {
        with_labels(spec, &[(RECOVER_AFTER, "1s")])
    });
    let spec = with_labels(bench.service(&id).spec, &LABELS);
    let warnings = control::spec_warnings(&bench.state, &spec).concat();
    assert_says(&warnings, &["go silent", "paused VM", "above 3660s"]);
}

#[test]
fn one_off_backup_to_another_repository_is_not_the_source_of_a_recovery() {
    let mut bench = Scene::new().bench;
    let usual = bench.volume("data").backups.last.clone();
    let mut spec = bench.state.files().next().unwrap().spec.clone();
    spec.name = "laptop".to_owned();
    bench
        .write(|tx| control::create_file(tx, crate::objects::FileKind::Secret, spec))
        .unwrap();
    let (name, repository) = ("data".to_owned(), Some("laptop".to_owned()));
    bench
        .command(VolumeCommand::Backup { name, repository })
        .unwrap();
    save(&mut bench);
    assert_eq!(bench.volume("data").backups.last, usual);
}

#[test]
fn finished_one_off_job_releases_its_volumes_which_stay_tracked() {
    let mut bench = Scene::new().bench;
    let labels = [
        (crate::networking::network::policy::ONE_OFF, "True"),
        ("orch.volumes", "move"),
    ];
    let mut job = with_labels(service_spec("db-run-1", 1), &labels);
    job.mode = crate::objects::service::ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let id = bench.create(with_volume(with_volume(job, "data"), "scratch"));
    bench.copy_all();
    assert_eq!(bench.volume("scratch").users.len(), 1);
    let task = bench.tasks(&id).remove(0);
    bench.report(&task, crate::tasks::task_state::TaskState::Complete);
    bench.settle();
    assert!(bench.volume("scratch").users.is_empty());
}

#[test]
fn shorter_lease_counts_from_its_confirmation_if_that_arrives_after_the_revocation() {
    let mut scene = Scene::new();
    scene.label(&[(RECOVER_AFTER, "10s")]);
    let node = scene.bench.node(0);
    let reports = scene.renewal().confirmations(&scene.volumes());
    scene.lose();
    scene.wait(20);
    let confirmed_at = scene.bench.now;
    scene.bench.change(|tx| report(tx, &node, reports));
    scene.wait(2);
    scene.bench.finish_phase();
    scene.wait(7);
    assert!(!scene.is_recovered());
    scene.wait(5);
    scene.bench.copy_all();
    assert!(scene.is_recovered());
    let loss = scene.bench.volume("data").loss.clone().unwrap();
    assert!(loss.until > confirmed_at, "{loss:?}");
}

#[test]
fn later_revocation_with_the_same_version_waits_a_whole_lease() {
    let mut scene = Scene::new();
    scene.lose();
    scene.wait(50);
    let now = scene.bench.now;
    scene.bench.change(|tx| {
        crate::volumes::volume_lifecycle::leases::change_revocation(tx, "wal", |later| {
            later.since = now
        });
    });
    scene.wait(10);
    let has_expired = |name| scene.bench.volume(name).revocation().unwrap().has_expired;
    assert!(has_expired("data") && !has_expired("wal"));
}
