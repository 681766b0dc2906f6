//! What happens when one change meets another that is in progress.

use super::backups::{save, with_backups};
use super::*;
use crate::objects::mount::MountSource;
use crate::objects::operation::{OperationKind, Request, RestoreRequest};
use crate::objects::service::ServiceMode;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Move,
    Backup,
    Restore,
    Drain,
    Update,
    /// To no replica.
    Scale,
    /// Of the service.
    Removal,
    /// To a volume with a new name.
    Cloning,
}

use Change::{Backup, Cloning, Drain, Move, Removal, Restore, Scale, Update};

const ALL: [Change; 8] = [
    Move, Backup, Restore, Drain, Update, Scale, Removal, Cloning,
];

/// A row for the change in progress, and a column for the next one, in the order of [`ALL`]. A cell
/// says whether that is `done`, `queued` or `refused`, and has a `+` if the first task still runs.
const TABLE: &str = "
    Move     refused+  queued+   queued+   done+     done+     done      done      queued+
    Backup   queued+   queued+   queued+   done+     done+     done      done      queued+
    Restore  queued+   queued+   refused+  done+     done+     done      done      queued+
    Drain    refused+  queued+   queued+   done+     done+     done      done      queued+
    Update   done+     done+     done+     done+     done+     done      done      done+
    Scale    done      done      done      done      done      done      done      done
    Removal  done      done      done      done      refused   refused   refused   done
    Cloning  queued+   queued+   queued+   done+     done+     done      done      queued+";

impl Bench {
    fn request(&mut self, request: Request) -> Result<(), ControlError> {
        let command = Command::Volume(VolumeCommand::Enqueue(request));
        self.write(|tx| control::run(tx, command, &Group::default()).map(drop))
    }

    /// Lets the leader react, but no node.
    fn begin(&mut self, id: &ServiceId, change: Change) -> Result<(), ControlError> {
        let name = "data".to_owned();
        let service = self.state.service(id).cloned();
        let service = service.ok_or_else(|| ControlError::not_found("service", "db"));
        match change {
            Move => self.request(Request::Move { name, to: None })?,
            Backup => self.request(Request::Backup {
                name,
                repository: Some("offsite".to_owned()),
            })?,
            Restore => self.request(Request::Restore(RestoreRequest {
                name,
                repository: Some("offsite".to_owned()),
                ..RestoreRequest::default()
            }))?,
            Cloning => self.clone_data(&format!("copy-{}", self.state.version()))?,
            Drain => self.update_node(0, |spec| spec.availability = Availability::Drain),
            Update => self.update(&service?.id, |spec| spec.task.force_update += 1)?,
            Scale => self.update(&service?.id, |spec| {
                spec.mode = ServiceMode::Replicated { replicas: 0 };
            })?,
            Removal => self.write(|tx| control::remove_service(tx, id))?,
        }
        while !self.step().is_empty() {}
        Ok(())
    }

    /// Lets every operation succeed.
    fn finish_all(&mut self) {
        for _ in 0..20 {
            self.settle();
            self.change(skip_first_backups);
            let operation = self.state.operations().next().cloned();
            match operation.map(|running| (running.kind(), running.phase)) {
                Some((OperationKind::Backup, _)) => save(self),
                Some((_, Phase::Preparing | Phase::Finishing)) => self.finish_phase(),
                Some(_) => self.run_for(1),
                None => {
                    self.change(crate::cluster::plan::simulate_copies);
                    self.run_for(10);
                }
            }
        }
    }
}

/// Returns the cell of the table, and checks how it all ends.
fn play(first: Change, second: Change) -> String {
    let (mut bench, id) = with_backups(&[("orch.volumes", "move")]);
    let task = bench.serving(&id).id;
    bench.begin(&id, first).unwrap();
    let result = bench.begin(&id, second);
    let has_begun =
        |volume: &Arc<Volume>| volume.queue.is_empty() && volume.waiting_clone().is_none();
    let verdict = match (&result, bench.state.volumes().all(has_begun)) {
        (Err(_), _) => "refused",
        (Ok(()), false) => "queued",
        (Ok(()), true) => "done",
    };
    let is_running = bench.state.task(&task).is_some_and(|task| task.is_wanted());

    bench.finish_all();
    let (volume, pair) = (bench.volume("data"), [first, second]);
    let what = format!("{second:?} during {first:?}: {volume:#?}");
    let mut outcomes = volume.earlier_outcomes.iter().chain(&volume.outcome);
    let is_idle = volume.operation.is_none() && volume.queue.is_empty() && volume.is_present();
    assert!(is_idle && outcomes.all(|ended| ended.is_success), "{what}");
    assert!(
        bench.state.volumes().all(|copy| copy.is_present()),
        "{what}"
    );
    // Only a service ties its volumes together.
    assert!(
        first == Removal || bench.owner("data") == bench.owner("wal"),
        "{what}"
    );
    let requests = pair
        .iter()
        .filter(|own| [Move, Backup, Restore].contains(own));
    let accepted = requests.count() - usize::from(result.is_err() && first != Removal);
    let ended = volume.earlier_outcomes.len() + volume.outcome.iter().count();
    assert!(ended >= accepted, "{what}");
    if !pair.contains(&Scale) && !pair.contains(&Removal) {
        assert_eq!(bench.serving(&id).node, bench.owner("data"), "{what}");
        let has_moved = bench.owner("data") != Some(bench.node(0));
        assert_eq!(
            has_moved,
            pair.contains(&Move) || pair.contains(&Drain),
            "{what}"
        );
    }
    format!("{verdict}{}", if is_running { "+" } else { "" })
}

#[test]
fn each_pair_of_changes_ends_well_and_stops_the_task_only_if_it_must() {
    let rows = ALL.map(|first| {
        let cells = ALL.map(|second| format!("{:10}", play(first, second)));
        let row = format!("\n    {:9}{}", format!("{first:?}"), cells.concat());
        row.trim_end().to_owned()
    });
    assert!(rows.concat() == TABLE, "{}", rows.concat());
}

#[test]
fn queued_request_is_checked_at_once_and_again_at_its_turn_and_can_be_canceled() {
    let (mut bench, id) = with_backups(&[("orch.volumes", "move")]);
    bench.begin(&id, Backup).unwrap();
    let move_to = |bench: &Bench, index| Request::Move {
        name: "data".to_owned(),
        to: Some(bench.node(index)),
    };
    let refusal = bench.request(move_to(&bench, 0)).unwrap_err();
    assert_says(&refusal.to_string(), &["on that node already"]);
    bench.request(move_to(&bench, 1)).unwrap();
    let refusal = bench.request(move_to(&bench, 2)).unwrap_err();
    assert_says(&refusal.to_string(), &["already queued"]);
    bench.drain(1);
    save(&mut bench);
    let volume = bench.volume("data");
    assert_says(&volume.outcome.clone().unwrap().message, &["n2", "drained"]);
    assert!(volume.earlier_outcomes[0].is_success && volume.operation.is_none());

    bench.begin(&id, Backup).unwrap();
    bench.request(move_to(&bench, 2)).unwrap();
    let cancel = VolumeCommand::Cancel("data".to_owned());
    bench.command(cancel).unwrap();
    assert_eq!(bench.state.operations().count(), 0);
}

#[test]
fn restore_is_refused_before_a_stop_if_a_global_task_has_the_volume() {
    let (mut bench, id) = with_backups(&[]);
    let task = bench.serving(&id).id;
    bench.begin(&id, Restore).unwrap();
    let mut sidecar = with_volume(service_spec("sidecar", 1), "data");
    sidecar.mode = ServiceMode::Global;
    bench.create(sidecar);
    bench.settle();
    let outcome = bench.volume("data").outcome.clone().unwrap();
    let refusal = bench.begin(&id, Restore).unwrap_err().to_string();
    for message in [outcome.message, refusal] {
        assert_says(&message, &["global service sidecar", "on n1"]);
    }
    assert_eq!(bench.serving(&id).id, task);
}

#[test]
fn restore_takes_over_from_a_backup_whose_node_has_just_died() {
    let (mut bench, id) = with_backups(&[]);
    bench.begin(&id, Backup).unwrap();
    bench.find(0, Finding::HostGone);
    assert_eq!(bench.operation().kind(), OperationKind::Backup);
    assert_eq!(
        crate::volumes::volume_lifecycle::recovery::lost_volumes(&bench.state).len(),
        2
    );
    bench.begin(&id, Restore).unwrap();
    assert_eq!(bench.operation().kind(), OperationKind::Restore);
}

#[test]
fn drain_tries_every_target_before_it_returns_to_one_that_has_failed() {
    let mut bench = Bench::with_nodes(4);
    bench.create(db("move"));
    bench.copy_all();
    bench.drain(0);
    let targets = [(); 4].map(|()| {
        let target = bench.operation().worker.clone();
        bench.tell(OperationEvent::Failed("no space".to_owned()));
        bench.run_for(600);
        target
    });
    let distinct = std::collections::BTreeSet::from_iter(&targets[..3]);
    assert_eq!((distinct.len(), &targets[3]), (3, &targets[0]));
}

#[test]
fn volume_with_driver_options_does_not_keep_the_others_from_being_saved() {
    let (mut bench, id) = with_backups(&[]);
    let bind = |spec: &mut ServiceSpec| {
        if let MountSource::Volume { options, .. } = &mut spec.task.container.mounts[1].source {
            options.extend([("o", "bind"), ("device", "/srv")].map(|(k, v)| (k.into(), v.into())));
        }
    };
    bench.update(&id, bind).unwrap();
    bench.run_for(3600);
    assert_eq!(Vec::from_iter(&bench.operation().volumes), ["data"]);
    save(&mut bench);
    let error = bench.volume("wal").backups.error.clone().unwrap();
    assert_says(&error, &["driver options"]);
}
