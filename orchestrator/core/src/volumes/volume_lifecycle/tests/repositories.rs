//! Known repositories, and the rotation of their secrets.

use super::backups::{save, with_backups};
use super::*;
use crate::objects::operation::Work;
use crate::objects::{Content, FileKind, FileSpec, Labels};
use crate::volumes::volume_lifecycle::RestoreRequest;

impl Bench {
    /// Creates a secret, in place of any other one with that name.
    fn set_repository(&mut self, name: &str, path: &str) {
        if let Some(old) = self.state.file_by_name(FileKind::Secret, name) {
            let removal = Command::RemoveFile(old.id.clone());
            self.write(|tx| control::run(tx, removal, &Group::default()))
                .unwrap();
        }
        self.run_for(1);
        let secret = FileSpec {
            name: name.to_owned(),
            labels: Labels::new(),
            data: Content(format!("RESTIC_REPOSITORY={path}\nRESTIC_PASSWORD={name}").into()),
            is_template: false,
        };
        self.write(|tx| control::create_file(tx, FileKind::Secret, secret))
            .unwrap();
    }

    /// Begins a backup. Returns whether it may initialize the repository.
    fn may_create(&mut self, secret: &str) -> bool {
        let (name, repository) = ("data".to_owned(), Some(secret.to_owned()));
        self.command(VolumeCommand::Backup { name, repository })
            .unwrap();
        matches!(&self.operation().work, Work::Backup(backup) if !backup.must_exist)
    }

    fn restore(&mut self, name: &str, secret: Option<&str>) {
        let request = RestoreRequest {
            name: name.to_owned(),
            repository: secret.map(str::to_owned),
            ..RestoreRequest::default()
        };
        self.command(VolumeCommand::Restore(request)).unwrap();
    }
}

#[test]
fn only_a_location_that_no_volume_has_used_is_initialized() {
    let (mut bench, _) = with_backups(&[]);
    bench.set_repository("former", "/former");
    bench.restore("other", Some("former"));
    bench.copy_all();
    for (secret, path, may_create) in [
        ("offsite", "/r", true),
        ("offsite", "/r", false),
        ("rotated", "/r/", false),
        ("offsite", "/elsewhere", true),
        ("offsite", "/r", false),
        ("former", "/former", false),
    ] {
        bench.set_repository(secret, path);
        assert_eq!(bench.may_create(secret), may_create, "{secret} at {path}");
        save(&mut bench);
    }
}

#[test]
fn secret_with_a_comment_after_a_value_serves_restores_but_no_new_repository() {
    let (mut bench, _) = with_backups(&[]);
    let is_refused = |error: control::ControlError| error.to_string().contains("has a comment");
    bench.set_repository("former", "/former # disk");
    let (name, repository) = ("data".to_owned(), Some("former".to_owned()));
    assert!(
        bench
            .command(VolumeCommand::Backup { name, repository })
            .is_err_and(is_refused)
    );

    let former = bench.state.file_by_name(FileKind::Secret, "former");
    let mut successor = former.unwrap().spec.clone();
    successor.name = "offsite".to_owned();
    let old = bench.state.file_by_name(FileKind::Secret, "offsite");
    let removal = Command::RemoveFile(old.unwrap().id.clone());
    let replaced = bench.write(|tx| {
        control::run(tx, removal, &Group::default())?;
        control::create_file(tx, FileKind::Secret, successor)
    });
    assert!(replaced.is_err_and(is_refused));

    bench.restore("other", Some("former"));
    bench.copy_all();
    assert!(!bench.may_create("former"));
}

#[test]
fn repository_of_a_record_without_locations_is_known_by_its_secret() {
    let (mut bench, _) = with_backups(&[]);
    bench.may_create("offsite");
    save(&mut bench);
    for name in ["data", "wal"] {
        let mut volume = Volume::clone(&bench.volume(name));
        volume.backups.locations.clear();
        bench.change(|tx| tx.put(volume));
    }
    assert!(!bench.may_create("offsite"));
}

#[test]
fn restore_uses_the_secret_in_the_label_and_leaves_the_snapshot_to_the_repository() {
    let (mut bench, id) = with_backups(&[]);
    bench.may_create("offsite");
    save(&mut bench);
    bench.set_repository("rotated", "/r");
    let label = "orch.volumes.backup.to".to_owned();
    let rotate = |spec: &mut ServiceSpec| drop(spec.labels.insert(label, "rotated".to_owned()));
    bench.update(&id, rotate).unwrap();
    bench.copy_all();
    bench.restore("data", None);
    let Work::Restore(restore) = &bench.operation().work else {
        panic!("not a restore");
    };
    let choice = &restore.snapshots["data"];
    assert_eq!(
        bench.state.file(&choice.secret).unwrap().spec.name,
        "rotated"
    );
    assert_eq!(choice.id, None);
}
