//! What the log keeps, and what it returns to the disk.

use std::os::unix::fs::MetadataExt as _;

use orch_core::base::ids::FileId;
use orch_core::objects::file::{Content, FileKind, FileSpec};
use orch_core::objects::{Meta, StoredFile};

use super::super::log::Kept;
use super::*;

const MEBIBYTE: usize = 1 << 20;

/// A config with new content.
fn config(content: Vec<u8>) -> Change {
    let file = StoredFile {
        id: FileId::from_random(1),
        meta: Meta::default(),
        kind: FileKind::Config,
        spec: FileSpec {
            name: "settings".to_owned(),
            labels: Labels::new(),
            data: Content(content),
            is_template: false,
        },
        is_replaced: false,
    };
    Change::Put(file.into())
}

#[test]
fn compacted_log_keeps_fewer_entries_for_slow_followers_if_the_entries_are_large() {
    let dir = new_log();
    let log = open(&dir);
    let entries = (2..=11).map(|index| Entry {
        data: vec![0; 1000].into(),
        ..entry(index, 1)
    });
    let batch = Batch {
        entries: entries.collect(),
        ..Batch::default()
    };
    log.persist(&batch).unwrap();
    let mut snapshot = log.newest_snapshot().unwrap();
    snapshot.mut_metadata().index = 11;
    let mut kept = Kept {
        snapshots: 0,
        entries: 8,
        entry_bytes: u64::MAX,
    };
    assert_eq!(log.first_index().unwrap(), 2);
    log.compact(&snapshot, kept).unwrap();
    assert_eq!(log.first_index().unwrap(), 2, "raft may be in a step");
    assert_eq!(log.term(3).unwrap(), 1, "of the last that was dropped");
    log.notice_compaction();
    assert_eq!(log.first_index().unwrap(), 4);
    kept.entry_bytes = 3500;
    log.compact(&snapshot, kept).unwrap();
    log.notice_compaction();
    assert_eq!(log.first_index().unwrap(), 9);
    assert_eq!(log.restored().unwrap().hard_state.commit, 11);
}

#[test]
fn log_keeps_the_configured_number_of_old_snapshots() {
    let dir = new_log();
    let log = open(&dir);
    let mut snapshot = log.newest_snapshot().unwrap();
    let batch = Batch {
        entries: (2..=20).map(|index| entry(index, 1)).collect(),
        ..Batch::default()
    };
    log.persist(&batch).unwrap();
    for (index, snapshots) in (2..).zip([3, 3, 3, 3, 1]) {
        snapshot.mut_metadata().index = index;
        let kept = Kept {
            snapshots,
            entries: 0,
            entry_bytes: 0,
        };
        log.compact(&snapshot, kept).unwrap();
        let stored = log.snapshots().unwrap();
        assert_eq!(stored, (index - 1).min(snapshots) + 1, "with the newest");
    }
}

#[tokio::test]
async fn log_returns_space_when_the_disk_is_nearly_full() {
    let dir = new_log();
    let seal = orchd_trust::fixtures::seal(dir.path());
    let mut storage = Storage::open(dir.path(), &seal).unwrap();
    storage.disk_reserve = DiskReserve::by(|| Some(40 << 20));
    let running = Running::on(storage, dir.path());
    for n in 0..20 {
        let change = config(vec![n; MEBIBYTE]);
        running.raft.propose(&[change]).await.unwrap();
    }
    let before = running.raft.state().borrow().clone();
    running.stop.cancel();
    running.task.await.unwrap().unwrap();
    let file = std::fs::metadata(dir.path().join("log.redb")).unwrap();
    let used = file.blocks() * 512;
    assert!(used < 16 << 20, "{used} bytes");
    let again = Running::start(dir.path());
    again.lead().await;
    assert_eq!(*again.raft.state().borrow(), before);
}

#[tokio::test]
async fn raft_answers_reads_while_a_snapshot_is_written() {
    let dir = new_log();
    let seal = orchd_trust::fixtures::seal(dir.path());
    let mut storage = Storage::open(dir.path(), &seal).unwrap();
    let log = storage.log.clone();
    let (is_short, short) = watch::channel(false);
    let (measured, mut measurements) = watch::channel(false);
    storage.disk_reserve = DiskReserve::by(move || {
        let is_short = *short.borrow();
        measured.send_replace(is_short);
        Some(if is_short { 40 << 20 } else { 1 << 40 })
    });
    let running = Running::on(storage, dir.path());
    running.lead().await;
    // The snapshot has to wait for this write.
    let (begun, has_begun) = oneshot::channel();
    let (end, ends) = std::sync::mpsc::channel::<()>();
    let writing = tokio::task::spawn_blocking(move || {
        log.write(|_| {
            begun.send(()).unwrap();
            ends.recv().unwrap();
            Ok(())
        })
    });
    has_begun.await.unwrap();
    is_short.send_replace(true);
    measurements.wait_for(|is_short| *is_short).await.unwrap();
    let read = tokio::time::timeout(Duration::from_secs(10), running.raft.read());
    read.await.expect("the member answers").unwrap();
    end.send(()).unwrap();
    writing.await.unwrap().unwrap();
    running.stop.cancel();
    running.task.await.unwrap().unwrap();
}
