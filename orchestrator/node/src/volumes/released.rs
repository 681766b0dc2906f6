//! Tests that the markers of earlier releases are read. tests/golden/README.md says how they were
//! made.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use orch_core::objects::disk::DiskState;
use orch_core::tasks::agent::volume::Marker;

use super::layout::{Description, Layout};

fn markers(release: &str) -> PathBuf {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    golden.join(release).join("markers")
}

fn description(release: &str, name: &str) -> Description {
    let json = fs::read(markers(release).join(format!("{name}.json"))).unwrap();
    serde_json::from_slice(&json).unwrap()
}

#[test]
fn each_marker_of_each_release_keeps_its_meaning() {
    for release in ["62a85642", "a1800206", "9c00a3b6"] {
        let active = description(release, "Active");
        let id = active.marker.copy().unwrap().clone();
        assert_eq!(active.labels["kind"], "db");
        for (name, marker) in [
            ("Vacant", Marker::Vacant),
            ("Active", Marker::Active(id.clone())),
            ("Superseded", Marker::Superseded(id.clone())),
            ("Released", Marker::Released { id, aborts: 0 }),
        ] {
            assert_eq!(description(release, name).marker, marker);
        }
    }
}

#[test]
fn old_copies_of_each_release_keep_their_lineage() {
    for release in ["a1800206", "9c00a3b6"] {
        assert_lineages_are_kept(release);
    }
}

fn assert_lineages_are_kept(release: &str) {
    let root = tempfile::tempdir().unwrap();
    let archive = markers(release).join("volume.tar.xz");
    let mut tar = Command::new("tar");
    tar.arg("-xJf").arg(archive).arg("-C").arg(root.path());
    assert!(tar.status().unwrap().success());
    let copies = Layout::at(root.path()).inventory().unwrap().unwrap().copies;
    assert!(copies.iter().all(|copy| copy.state == DiskState::Retired));
    assert!(copies[0].as_of.is_some());
    let [moved, replaced] = [0, 1].map(|index| copies[index].lineage.as_ref().unwrap());
    assert_eq!(moved.generation, replaced.generation + 1);
    assert_ne!(moved.timeline, replaced.timeline);
}
