//! Tests that the markers of earlier releases are read. tests/golden/README.md says how they were
//! made.

use std::fs;
use std::path::Path;

use orch_core::agent::volume::Marker;

use super::layout::Description;

fn description(name: &str) -> Description {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let json = fs::read(golden.join(format!("62a85642/markers/{name}.json"))).unwrap();
    serde_json::from_slice(&json).unwrap()
}

#[test]
fn each_marker_of_the_fourth_release_keeps_its_meaning() {
    let active = description("Active");
    let id = active.marker.copy().unwrap().clone();
    assert_eq!(active.labels["kind"], "db");
    for (name, marker) in [
        ("Vacant", Marker::Vacant),
        ("Active", Marker::Active(id.clone())),
        ("Superseded", Marker::Superseded(id.clone())),
        ("Released", Marker::Released { id, aborts: 0 }),
    ] {
        assert_eq!(description(name).marker, marker);
    }
}
