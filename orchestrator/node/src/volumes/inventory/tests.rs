//! Real directories, taken through moves, aborts and deletions.

use std::fs::File;

use orch_core::objects::lineage::{Origin, Timeline};

use super::*;

fn id(number: u128) -> CopyId {
    CopyId::from_random(number)
}

fn lineage(generation: u64) -> Lineage {
    let timeline = Timeline {
        id: id(1),
        origin: Origin::Empty,
        began_at: Timestamp::default(),
    };
    Lineage {
        generation,
        ..Lineage::first(timeline)
    }
}

fn fill(copy: &Path) {
    fs::create_dir_all(copy.join(DATA)).unwrap();
    fs::write(copy.join(DATA).join("file"), "data").unwrap();
}

/// A volume whose active copy has the ID 1.
fn volume() -> (tempfile::TempDir, Layout) {
    let directory = tempfile::tempdir().unwrap();
    let layout = Layout::at(directory.path());
    fill(layout.root());
    assert_eq!(layout.inventory().unwrap(), None);
    layout.mark(Marker::Active(id(1))).unwrap();
    layout.note_current(&id(1), Some(&lineage(1))).unwrap();
    (directory, layout)
}

fn copy(layout: &Layout, number: u128) -> DiskCopy {
    let disk = layout.inventory().unwrap().unwrap();
    disk.copy(&id(number)).unwrap().clone()
}

/// Does what rsync does for the copy with the ID 2.
fn stage(layout: &Layout, source: &StagingSource) {
    layout.begin_staging(&id(2), source.clone()).unwrap();
    fill(&layout.partial(&id(2)));
    fs::copy(
        layout.root().join(MARKER),
        layout.partial(&id(2)).join(MARKER),
    )
    .unwrap();
}

#[test]
fn copy_counts_as_staged_until_it_is_installed_and_never_again() {
    let (_directory, layout) = volume();
    let source = StagingSource::Snapshot("0123abcd".to_owned());
    let staged = |is_complete| DiskState::Staged {
        source: source.clone(),
        is_complete,
    };
    stage(&layout, &source);
    assert_eq!(copy(&layout, 2).state, staged(false));
    layout.seal(&id(2)).unwrap();
    assert_eq!(copy(&layout, 2).state, staged(true));
    // orchd may end between the installation and the change of the note.
    layout.install(&id(2)).unwrap();
    let states = || [1, 2].map(|number| copy(&layout, number).state);
    assert_eq!(states(), [DiskState::Retired, DiskState::Active]);
    assert!(layout.begin_staging(&id(2), source.clone()).is_err());
    layout.install(&id(1)).unwrap();
    assert_eq!(states(), [DiskState::Active, DiskState::Retired]);
    assert!(layout.begin_staging(&id(2), source).is_err());
}

#[test]
fn kept_remainder_is_incomplete_and_can_be_installed_or_deleted() {
    for is_adopted in [true, false] {
        let (_directory, layout) = volume();
        layout
            .begin_staging(&id(2), StagingSource::Unknown)
            .unwrap();
        fill(&layout.partial(&id(2)));
        layout.keep_partial(&id(2)).unwrap();
        assert!(copy(&layout, 2).is_incomplete() && layout.copies() == [id(2)]);
        if is_adopted {
            layout.install(&id(2)).unwrap();
            assert!(copy(&layout, 2).is_in_place && !copy(&layout, 2).is_empty);
        } else {
            layout.delete(&id(2)).unwrap();
            let left = layout.inventory().unwrap().unwrap().copies;
            assert_eq!((left.len(), layout.trash().len()), (1, 1));
        }
    }
}

#[test]
fn lineage_never_goes_back_and_an_abort_clears_the_release() {
    let (_directory, layout) = volume();
    layout.note_current(&id(1), Some(&lineage(5))).unwrap();
    layout.note_release(&id(1), &id(2)).unwrap();
    let (id_of_source, aborts) = (id(1), 3);
    let released = Marker::Released {
        id: id_of_source,
        aborts,
    };
    layout.mark(released).unwrap();
    let operation = Some(id(2));
    let found = copy(&layout, 1);
    assert_eq!(found.state, DiskState::Released { operation, aborts });
    assert!(found.as_of.is_some());
    layout.mark(Marker::Active(id(1))).unwrap();
    for older in [Some(&lineage(4)), None] {
        layout.note_current(&id(1), older).unwrap();
    }
    layout.mark(Marker::Superseded(id(1))).unwrap();
    let found = copy(&layout, 1);
    assert_eq!((found.generation(), found.as_of), (5, None));
}

#[test]
fn write_to_the_source_of_a_move_is_noticed() {
    let (_directory, layout) = volume();
    layout.note_release(&id(1), &id(2)).unwrap();
    layout.mark(Marker::Superseded(id(1))).unwrap();
    assert!(!layout.is_written_since_move(&copy(&layout, 1)).unwrap());
    let mut note = layout.note(&id(1)).unwrap();
    let release = note.release.as_mut().unwrap();
    release.at = release.at.before(Duration::from_secs(60));
    layout.write_note(&id(1), &note).unwrap();
    // Only the file's change time is left to show the write.
    for path in [DATA.to_owned(), format!("{DATA}/file")] {
        let file = File::open(layout.root().join(path)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
    assert!(layout.is_written_since_move(&copy(&layout, 1)).unwrap());
    let limit = Duration::from_secs(60);
    assert_eq!(layout.last_write(&id(1), limit), Some(Timestamp::default()));
}

#[test]
fn files_in_a_vacant_volume_are_unmarked_data() {
    let (_directory, layout) = volume();
    layout.delete(&id(1)).unwrap();
    assert_eq!(layout.inventory().unwrap(), Some(DiskVolume::default()));
    fill(layout.root());
    assert!(layout.inventory().unwrap().unwrap().has_unmarked_data);
}
