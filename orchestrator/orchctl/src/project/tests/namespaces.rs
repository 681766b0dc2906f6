//! Sidecars, and the namespaces of the node.

use orch_common::labels::namespace::{CGROUP, IPC, NETWORK, PID, USER, UTS};
use orch_common::labels::placement::GROUP;

use super::*;

fn label<'a>(spec: &'a ServiceSpec, key: &str) -> &'a str {
    let labels = &spec.task_template.container_spec.labels;
    labels.get(key).map_or("", String::as_str)
}

#[test]
fn sidecars_name_their_owners_and_share_their_placement() {
    let pinned = json!({"placement": {"constraints": ["node.labels.zone==a"]}});
    let services = json!({
        "vpn.eu": {"container_name": "tunnel"},
        "app": {"network_mode": "container:tunnel", "ipc": "shareable", "deploy": pinned},
        "debug": {"pid": "container:p-app-1", "ipc": "service:app"},
        "other": {},
    });
    let specs = translate(&services).unwrap();
    assert_eq!(label(&specs["p_app"], NETWORK), "service:p_vpn-eu");
    assert_eq!(label(&specs["p_app"], IPC), "shareable");
    assert_eq!(
        [PID, IPC].map(|key| label(&specs["p_debug"], key)),
        ["service:p_app"; 2]
    );
    for name in ["p_vpn-eu", "p_app", "p_debug"] {
        assert_eq!(specs[name].labels[GROUP], "p_app-sidecars");
        assert_eq!(
            specs[name].task_template.placement.constraints,
            ["node.labels.zone==a"]
        );
    }
    assert!(!specs["p_other"].labels.contains_key(GROUP));
    let project = project(&services, &json!({})).unwrap();
    let selected = project.select(&["debug".to_owned()], true).unwrap();
    assert_eq!(Vec::from_iter(selected), ["app", "debug", "vpn.eu"]);
}

#[test]
fn volumes_from_finds_the_service_of_a_container() {
    let mut db = mounts(&["a"]);
    db["container_name"] = json!("the-db");
    let dump = json!({"volumes_from": ["container:the-db:ro"]});
    let specs = translate(&json!({"db": db, "dump": dump})).unwrap();
    let mount = &specs["p_dump"].task_template.container_spec.mounts[0];
    assert_eq!((mount.source.as_str(), mount.read_only), ("p_a", true));
}

#[test]
fn foreign_containers_and_cycles_are_refused() {
    let (unknown, cycle) = ("of an enabled service", "both before and after");
    for (a, b, words) in [
        (
            json!({"network_mode": "container:gluetun"}),
            json!({}),
            unknown,
        ),
        (json!({"pid": "container:p-b-2"}), json!({}), unknown),
        (
            json!({"pid": "container:p-b-1"}),
            json!({"container_name": "x"}),
            unknown,
        ),
        (json!({"ipc": "container:p-a-1"}), json!({}), cycle),
        (
            json!({"pid": "container:p-b-1"}),
            json!({"depends_on": {"a": {}}}),
            cycle,
        ),
        (
            json!({"volumes_from": ["container:p-b-1"]}),
            json!({"volumes_from": ["container:p_a_1"]}),
            cycle,
        ),
        (
            json!({"uts": "service:b"}),
            json!({}),
            "services.a.uts: service:b",
        ),
    ] {
        let error = translate(&json!({"a": a, "b": b})).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn host_modes_become_labels_and_defaults_do_not() {
    let host = json!({
        "pid": "host", "ipc": "host", "uts": "host", "cgroup": "host", "userns_mode": "host",
    });
    let specs =
        translate(&json!({"a": host, "b": {"ipc": "private", "cgroup": "private"}})).unwrap();
    for key in [PID, IPC, UTS, CGROUP, USER] {
        assert_eq!(
            [label(&specs["p_a"], key), label(&specs["p_b"], key)],
            ["host", ""]
        );
    }
}
