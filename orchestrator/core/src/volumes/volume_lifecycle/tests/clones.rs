//! `volume clone`, and the tasks of its copy.

use super::backups::{save, with_backups};
use super::*;
use crate::objects::Cause;
use crate::objects::operation::OperationKind;

impl Bench {
    pub(super) fn clone_data(&mut self, new_name: &str) -> Result<(), ControlError> {
        let (name, new_name) = ("data".to_owned(), new_name.to_owned());
        self.write(|tx| {
            control::run(
                tx,
                Command::Volume(VolumeCommand::Clone { name, new_name }),
                &Group::default(),
            )
        })?;
        while !self.step().is_empty() {}
        Ok(())
    }

    fn use_copy(&mut self, constraints: &[&str]) -> ServiceId {
        let mut spec = with_volume(service_spec("branch", 1), "copy");
        spec.task.placement.constraints =
            constraints.iter().map(|text| (*text).to_owned()).collect();
        let id = self.create(with_labels(spec, &[("orch.volumes", "wait")]));
        self.settle();
        id
    }
}

#[test]
fn clone_leaves_its_source_alone_and_begins_a_history_of_its_own() {
    let (mut bench, db) = with_backups(&[]);
    let (before, task) = (bench.volume("data"), bench.serving(&db).id);
    bench.clone_data("copy").unwrap();
    let branch = bench.use_copy(&[]);
    assert_says(&bench.pending_reason(&branch), &["copy: copying data"]);
    bench.copy_all();
    let (after, copy) = (bench.volume("data"), bench.volume("copy"));
    assert_eq!(
        Volume {
            meta: before.meta,
            ..Volume::clone(&after)
        },
        *before
    );
    assert_eq!(bench.serving(&db).id, task);
    assert_eq!(bench.serving(&branch).node, bench.owner("data"));
    assert_ne!(copy.timeline(), after.timeline());
    assert!(copy.lineage().unwrap().predecessors.is_empty() && copy.clone_order.is_none());
}

#[test]
fn clone_replaces_nothing_and_pauses_no_source_that_forbids_it() {
    let (mut bench, _) = with_backups(&[]);
    bench.has_volume(2, "untracked");
    bench.clone_data("copy").unwrap();
    for name in ["data", "wal", "untracked", "copy"] {
        assert_says(
            &bench.clone_data(name).unwrap_err().to_string(),
            &["exists"],
        );
    }
    assert_says(
        &bench.clone_data("../x").unwrap_err().to_string(),
        &["invalid"],
    );
    let (mut bench, _) = with_backups(&[("orch.volumes.consistency", "stop")]);
    assert_says(
        &bench.clone_data("copy").unwrap_err().to_string(),
        &["@backup"],
    );
}

#[test]
fn task_keeps_waiting_after_each_kind_of_failure_until_the_clone_is_repeated() {
    let faults: [fn(&mut Bench); 4] = [
        |bench| bench.tell(OperationEvent::Failed("no space".to_owned())),
        |bench| {
            bench
                .command(VolumeCommand::Cancel("data".to_owned()))
                .unwrap()
        },
        |bench| {
            bench
                .command(VolumeCommand::Cancel("copy".to_owned()))
                .unwrap()
        },
        |bench| {
            bench.lose(0);
            bench.find(0, Finding::Reachable);
        },
    ];
    for fault in faults {
        let (mut bench, _) = Bench::tracking(db("wait"));
        bench.clone_data("copy").unwrap();
        let branch = bench.use_copy(&[]);
        fault(&mut bench);
        // The empty volume that an interrupted attempt can leave.
        bench.has_volume(0, "copy");
        bench.run_for(DAY);
        assert_eq!(
            bench.wanted(&branch)[0].status.cause,
            Some(Cause::CloneFailed)
        );
        assert!(bench.volume("data").old_copies.is_empty());
        bench.clone_data("copy").unwrap();
        bench.copy_all();
        assert_eq!(bench.serving(&branch).node, bench.owner("data"));
    }
}

#[test]
fn thirty_clones_wait_for_a_backup_and_for_each_other() {
    let (mut bench, _) = with_backups(&[]);
    bench.run_for(3600);
    let names = Vec::from_iter((0..30).map(|index| format!("copy-{index}")));
    names
        .iter()
        .for_each(|name| bench.clone_data(name).unwrap());
    save(&mut bench);
    for _ in &names {
        assert_eq!(bench.operation().kind(), OperationKind::Clone);
        bench.finish_phase();
    }
    assert!(
        names
            .iter()
            .all(|name| bench.owner(name) == bench.owner("data"))
    );
}

#[test]
fn copy_moves_before_its_first_task_if_that_cannot_run_beside_the_source() {
    let (mut bench, _) = Bench::tracking(db("wait"));
    bench.clone_data("copy").unwrap();
    let branch = bench.use_copy(&["node.hostname==n3"]);
    bench.copy_all();
    assert_eq!(bench.serving(&branch).node, Some(bench.node(2)));
    assert_eq!(bench.state.tasks_of(Some(&branch)).count(), 1);
    assert_eq!(bench.owner("data"), Some(bench.node(0)));
}
