//! What a node deletes, after each history of its cluster.

use super::*;
use crate::cluster::dispatch::assignment;
use crate::objects::Task;
use crate::objects::artifact::AssignedArtifact;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::options::files::FILES;
use crate::store::UNKNOWN_VERSIONS;
use crate::testing::fixture::{Bench, service_spec};

const ID: Digest = Digest([1; 32]);
const DAY: Duration = Duration::from_secs(24 * 3600);
const PUSHED_AT: u64 = 100;
const BLOB: Found = Found::Blob {
    digest: Some(ID),
    age: DAY,
};
const VOLUME: Found = Found::Volume {
    archive: ID,
    content: VolumeContent::OwnFiles,
};

/// What happens to a node that holds the artifact.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// An assignment without it.
    Dropped,
    /// An assignment with it.
    Held,
    /// The cluster goes back to a state from before the push. The node does not know yet.
    Restore,
    /// The same for a cluster that was restored before: its versions repeat.
    Rewind,
    /// The leader responds; `None` if it does not have the artifact.
    Response(Option<Redundancy>),
    /// Days pass.
    Days(u32),
}

fn holding_assignment(version: u64) -> Assignment {
    let artifact = AssignedArtifact {
        blobs: vec![Blob {
            digest: ID,
            size: 1,
        }],
        names: BTreeSet::new(),
        is_held: true,
    };
    Assignment {
        version,
        artifacts: [(ID, artifact)].into(),
        ..Assignment::default()
    }
}

/// The evidence after these events, if the leader calls the image unused.
fn after(events: &[Event]) -> Evidence {
    evidence(events, [ID].into())
}

fn inventory(former: BTreeSet<Digest>) -> Inventory {
    Inventory {
        former,
        loaded: [ID].into(),
        ..Inventory::default()
    }
}

fn evidence(events: &[Event], unused_images: BTreeSet<Digest>) -> Evidence {
    let (mut version, mut now) = (PUSHED_AT, Timestamp::default());
    let (mut holdings, mut assignment) = (Holdings::default(), holding_assignment(version));
    holdings.follow(&assignment, now);
    for event in events {
        version += 1;
        match *event {
            Event::Held => assignment = holding_assignment(version),
            Event::Dropped => {
                assignment.version = version;
                assignment.artifacts.clear();
            }
            Event::Restore => version = UNKNOWN_VERSIONS + PUSHED_AT / 2,
            Event::Rewind => version = PUSHED_AT / 2,
            Event::Days(days) => now = now + DAY * days,
            Event::Response(redundancy) => {
                let former = holdings.former(&assignment).map(|(id, _)| *id).collect();
                let known = redundancy.map(|known| (ID, known)).into_iter().collect();
                holdings.settle(&inventory(former), &Standing { version, known }, now);
            }
        }
        holdings.follow(&assignment, now);
    }
    Evidence::new(&assignment, &holdings, unused_images)
}

#[test]
fn last_copies_go_only_on_fresh_evidence() {
    use Event::{Days, Dropped, Held, Response, Restore, Rewind};
    const UNKNOWN: Event = Response(None);
    const ENOUGH: Event = Response(Some(Redundancy::Enough));
    const TOO_FEW: Event = Response(Some(Redundancy::TooFew));
    // Whether the blob goes, and whether the image and the volume do.
    #[rustfmt::skip]
    let cases: &[(&str, &[Event], bool, bool)] = &[
        ("held", &[UNKNOWN, Days(99)], false, true),
        ("no leader responds", &[Dropped, Days(99)], false, true),
        ("removed by a user, or unused", &[Dropped, UNKNOWN], true, true),
        ("handed over", &[Dropped, ENOUGH], true, true),
        ("handed over too early", &[Dropped, TOO_FEW, Days(99), TOO_FEW], false, true),
        ("pushed after the backup", &[Restore, Dropped, UNKNOWN, Days(6), UNKNOWN], false, false),
        ("the same, restored twice", &[Rewind, Dropped, UNKNOWN], false, false),
        ("response before the assignment", &[Dropped, Restore, UNKNOWN], false, true),
        ("forgotten for a week", &[Restore, Dropped, Days(7), UNKNOWN], true, true),
        ("stale holders", &[Restore, Dropped, TOO_FEW, Days(99), TOO_FEW], false, true),
        ("stale holders confirm", &[Restore, Dropped, TOO_FEW, ENOUGH], true, true),
        ("removed after a restore", &[Restore, Dropped, TOO_FEW, UNKNOWN], true, true),
        ("pushed again, and removed", &[Restore, Dropped, Held, Dropped, UNKNOWN], true, true),
    ];
    for (case, events, blob_goes, others_go) in cases {
        let evidence = after(events);
        let verdicts = [BLOB, Found::Image(ID), VOLUME].map(|found| evidence.may_delete(found));
        assert_eq!(verdicts, [*blob_goes, *others_go, *others_go], "{case}");
    }
}

#[test]
fn only_old_blobs_named_images_and_untouched_volumes_go() {
    let evidence = after(&[Event::Dropped, Event::Response(None)]);
    let blob = |digest, age| Found::Blob { digest, age };
    let volume = |content| Found::Volume {
        archive: ID,
        content,
    };
    for (found, goes) in [
        (blob(Some(ID), Blob::UPLOAD_PERIOD), false),
        (blob(None, Blob::UPLOAD_PERIOD), false),
        (blob(None, DAY), true),
        (Found::Image(Digest([2; 32])), false),
        (volume(VolumeContent::Other), false),
        (volume(VolumeContent::Tracked), false),
    ] {
        assert_eq!(evidence.may_delete(found), goes, "{found:?}");
    }
}

#[test]
fn volume_stays_while_a_task_mounts_its_files() {
    let mut bench = Bench::with_nodes(1);
    bench.create(service_spec("web", 1));
    bench.settle();
    let mut assigned = assignment(&bench.state, &bench.node(0)).unwrap();
    let mut task = Task::clone(&assigned.tasks[0]);
    let container = &mut std::sync::Arc::make_mut(&mut task.spec).container;
    container.mounts.push(files_mount());
    assigned.tasks = vec![task.into()];
    let evidence = Evidence::new(&assigned, &Holdings::default(), BTreeSet::new());
    assert!(!evidence.may_delete(VOLUME));
}

fn files_mount() -> Mount {
    Mount {
        target: "/files".to_owned(),
        source: MountSource::Volume {
            name: Some("files".to_owned()),
            labels: [(FILES.to_owned(), ID.to_string())].into(),
            driver: None,
            options: BTreeMap::new(),
            no_copy: true,
            subpath: None,
        },
        read_only: true,
    }
}

#[test]
fn blobs_of_unknown_origin_stay_like_forgotten_ones() {
    let (now, assignment) = (Timestamp::default(), Assignment::default());
    let blobs = holding_assignment(0).artifacts[&ID].blobs.clone();
    let mut holdings = Holdings::of_unknown_origin(blobs.clone(), now);
    holdings.follow(&assignment, now);
    let mut settle = |at| holdings.settle(&inventory([ID].into()), &Standing::default(), at);
    assert_eq!(settle(now + DAY), []);
    assert_eq!(settle(now + FORGOTTEN_PERIOD), blobs);
}

#[test]
fn loaded_image_goes_from_a_roomy_disk_only_once_the_cluster_has_removed_it() {
    use Event::{Dropped, Held, Response, Restore};
    const UNKNOWN: Event = Response(None);
    const KNOWN: Event = Response(Some(Redundancy::Enough));
    let cases: [(&[Event], bool); 7] = [
        (&[Dropped, UNKNOWN], true),
        (&[Dropped], false),
        (&[Dropped, KNOWN], false),
        (&[Dropped, UNKNOWN, KNOWN], false),
        (&[Dropped, UNKNOWN, Held, Dropped], false),
        (&[Dropped, UNKNOWN, Restore, Dropped], false),
        (&[Restore, Dropped, UNKNOWN], false),
    ];
    for (events, goes) in cases {
        let evidence = evidence(events, BTreeSet::new());
        assert_eq!(evidence.may_delete(Found::Image(ID)), goes, "{events:?}");
    }
}
