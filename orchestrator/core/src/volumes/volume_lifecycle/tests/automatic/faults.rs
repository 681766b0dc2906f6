//! Losses on a node that still answers, and recoveries from a move's source.

use std::time::Duration;

use super::*;
use crate::cluster::fitness::{FitnessReport, HostFault, report_fitness};
use crate::monitoring::problems::of_service;
use crate::objects::disk::{DiskCopy, DiskState, DiskVolume};
use crate::objects::node::StorageFault;
use crate::objects::task::ContainerStatus;
use crate::volumes::volume_lifecycle::recovery::{lost_volumes, undecided};

impl Bench {
    /// The first node reports a fault of this age.
    fn report_fault(&mut self, storage: StorageFault, seconds: u64) {
        let (cause, age) = ("broken: details".to_owned(), Duration::from_secs(seconds));
        let report = FitnessReport {
            fault: Some(HostFault { cause, age }),
            isolated_for: None,
            storage: Some(storage),
        };
        let node = self.node(0);
        self.write(|tx| report_fitness(tx, &node, report)).unwrap();
        self.settle();
    }

    /// A node finds that the process of a service's only started task has ended.
    fn end_process(&mut self, id: &ServiceId) {
        let started = self.tasks(id).into_iter().find(|task| task.has_started());
        let mut task = self.task(&started.unwrap().id);
        task.status.container = Some(ContainerStatus {
            is_away: true,
            ..ContainerStatus::default()
        });
        let state = if task.is_wanted() {
            TaskState::Running
        } else {
            TaskState::Shutdown
        };
        self.report(&task, state);
        self.settle();
    }

    fn restore_data(&mut self) {
        let request = RestoreRequest {
            name: "data".to_owned(),
            ..RestoreRequest::default()
        };
        self.command(VolumeCommand::Restore(request)).unwrap();
        self.finish_phase();
    }

    #[track_caller]
    fn assert_undecided(&self, reason: &str) {
        assert!(lost_volumes(&self.state).is_empty());
        assert_says(&undecided(&self.state, "n1")["data"], &["(broken)", reason]);
    }
}

#[test]
fn volume_of_a_dead_engine_is_lost_once_its_task_is_gone() {
    let (mut bench, id) = with_backups(&[]);
    bench.report_fault(StorageFault::Engine, 5);
    bench.assert_undecided("for 20s");
    bench.report_fault(StorageFault::Engine, 20);
    bench.assert_undecided("db.1 still runs");
    bench.end_process(&id);
    assert_eq!(lost_volumes(&bench.state).len(), 2);
    assert!(undecided(&bench.state, "").is_empty());
    let problems = of_service(&bench.state, &bench.service(&id), bench.now);
    assert_eq!(problems[0].key.kind, Kind::ServiceDown);
    assert_says(&problems[0].detail, &["n1 is unfit", "repair n1"]);
}

#[test]
fn restore_leaves_a_failed_node_but_waits_for_its_unfenced_task() {
    for fault in [StorageFault::Engine, StorageFault::Disk] {
        let (mut bench, id) = with_backups(&[(BACKUP, "@yearly")]);
        bench.report_fault(fault, 20);
        bench.restore_data();
        bench.run_for(DAY);
        assert_eq!(bench.owner("data"), Some(bench.node(0)));
        assert_says(&bench.pending_reason(&id), &["waiting for db.1 to stop"]);
        bench.end_process(&id);
        bench.copy_all();
        assert_ne!(bench.serving(&id).node, Some(bench.node(0)));
    }
}

#[test]
fn task_that_outlives_its_engine_keeps_its_lease_until_it_ends() {
    let mut scene = Scene::new();
    scene.bench.report_fault(StorageFault::Engine, 20);
    scene.wait(90);
    assert_eq!(scene.renewal().grants.len(), 2);
    scene.bench.end_process(&scene.id);
    scene.bench.finish_phase();
    scene.wait(55);
    assert!(!scene.is_recovered());
    scene.wait(10);
    assert!(scene.is_recovered());
}

#[test]
fn task_that_hangs_on_a_failed_disk_is_replaced_once_it_is_fenced() {
    let mut scene = Scene::new();
    let old = scene.bench.serving(&scene.id);
    scene.bench.report_fault(StorageFault::Disk, 20);
    scene.bench.finish_phase();
    scene.wait(55);
    scene.bench.assert_undecided("until its lease has run out");
    scene.wait(10);
    scene.bench.copy_all();
    assert_ne!(scene.bench.serving(&scene.id).node, old.node);
    let old = scene.bench.task(&old.id);
    assert_eq!(old.status.state, TaskState::Running);
    assert_eq!(
        scene.renewal().fence(&scene.volumes(), &old),
        Some(Fence::Unrenewed)
    );
}

#[test]
fn unconfirmed_lease_fences_nothing() {
    let mut scene = Scene::new();
    scene.label(&[(RECOVER_AFTER, "10s")]);
    scene.bench.report_fault(StorageFault::Disk, 20);
    scene.wait(90);
    scene.assert_waits("not confirmed");
    scene.bench.restore_data();
    assert!(!scene.is_recovered());
}

#[test]
fn repaired_node_keeps_its_fenced_task() {
    let mut scene = Scene::new();
    let old = scene.bench.serving(&scene.id).id;
    scene.bench.report_fault(StorageFault::Disk, 20);
    scene.wait(70);
    assert!(scene.bench.task(&old).is_given_up);
    scene.bench.set_unfit(0, false);
    scene.wait(1);
    assert_eq!(scene.bench.state.operations().count(), 0);
    assert!(scene.bench.serving(&scene.id).id == old && !scene.bench.task(&old).is_given_up);
}

#[test]
fn volume_that_is_missing_on_a_running_node_is_recovered_with_its_group() {
    let mut scene = Scene::new();
    let current = scene.bench.volume("data").current.clone().unwrap();
    let missing = VolumeReport::Copy {
        name: "data".to_owned(),
        id: current.id,
        event: CopyEvent::Faulty("its data is missing".to_owned()),
    };
    scene
        .bench
        .change(|tx| report(tx, &current.place.node, vec![missing]));
    scene.wait(65);
    assert_eq!(scene.bench.operation().volumes.len(), 2);
    scene.bench.copy_all();
    assert!(scene.has_problem(Kind::VolumeRecovered));
    assert_eq!(
        scene.bench.serving(&scene.id).node,
        scene.bench.owner("data")
    );
}

/// The volumes have moved to the second node a minute after their backup.
fn moved(policy: &str) -> Scene {
    let mut scene = Scene::new();
    scene.label(&[("orch.volumes", policy)]);
    let bench = &mut scene.bench;
    bench.run_for(60);
    let mut left = HostVolumes::default();
    for name in ["data", "wal"] {
        let current = bench.volume(name).current.clone().unwrap();
        let copies = vec![DiskCopy {
            id: current.id,
            lineage: current.lineage,
            state: DiskState::Retired,
            as_of: Some(bench.now),
            ..bench.on_disk()
        }];
        let disk = DiskVolume {
            copies,
            ..DiskVolume::default()
        };
        left.copies.insert(name.to_owned(), disk);
    }
    bench.move_to("data", 1).unwrap();
    bench.copy_all();
    let (source, target) = (bench.node(0), bench.node(1));
    bench
        .write(|tx| control::report_volumes(tx, &source, left))
        .unwrap();
    let renewal = Renewal {
        sent_at: bench.now,
        grants: grants(&bench.state, &target),
    };
    let reports = renewal.confirmations(&assignment(&bench.state, &target).unwrap().volumes);
    bench.change(|tx| report(tx, &target, reports));
    scene
}

#[test]
fn recovery_takes_a_newer_copy_after_the_lease_or_names_it() {
    for (policy, is_drained, home, notice) in [
        ("wait", false, 0, "a move had left on n1"),
        ("move", true, 2, "a move had left on n1"),
        ("wait", true, 2, "n1 has a copy that is newer"),
    ] {
        let mut scene = moved(policy);
        if is_drained {
            scene.bench.drain(0);
        }
        scene.bench.find(1, Finding::HostGone);
        scene.wait(55);
        assert_eq!(scene.bench.owner("data"), Some(scene.bench.node(1)));
        scene.wait(10);
        scene.bench.copy_all();
        assert_eq!(
            scene.bench.serving(&scene.id).node,
            Some(scene.bench.node(home))
        );
        let loss = scene.bench.volume("wal").loss.clone().unwrap();
        assert_says(&loss.to_string(), &[notice]);
    }
}

#[test]
fn adopted_copy_is_at_risk_unless_its_first_backup_is_about_to_come() {
    let mut scene = moved("wait");
    let (name, node, copy) = ("data".to_owned(), scene.bench.node(0), None);
    scene
        .bench
        .command(VolumeCommand::Adopt { name, node, copy })
        .unwrap();
    assert!(!scene.has_problem(Kind::RecoveryAtRisk));
    scene.bench.run_for(600);
    assert!(scene.has_problem(Kind::RecoveryAtRisk));
}
