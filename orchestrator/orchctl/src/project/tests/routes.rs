//! `orch.http.*` labels in a project.

use super::*;

const HOSTS: &str = "orch.http.80.hosts";

fn web(keys: &Value) -> ServiceSpec {
    translate(&json!({"web": keys}))
        .unwrap()
        .remove("p_web")
        .unwrap()
}

#[test]
fn route_becomes_a_service_label_and_leaves_the_tasks_alone() {
    let mut keys = json!({"labels": {HOSTS: "a.test"}});
    assert_eq!(web(&keys).labels[HOSTS], "a.test");
    assert_eq!(web(&keys).task_template, web(&json!({})).task_template);
    keys["deploy"]["labels"][HOSTS] = json!("b.test");
    assert_eq!(web(&keys).labels[HOSTS], "b.test");
    let proxy = web(&json!({"labels": {"orch.http.proxy": "true"}}));
    assert_eq!(
        proxy.task_template.container_spec.labels["orch.http.proxy"],
        "true"
    );
}

#[test]
fn routed_service_starts_first_unless_two_tasks_could_conflict() {
    let starts_first = |keys: &Value| {
        web(keys)
            .update_config
            .is_some_and(|update| update.order == "start-first")
    };
    let mount = |kind: &str, source: &str, read_only: bool| {
        let mount = json!({"type": kind, "source": source, "target": "/x", "read_only": read_only});
        json!({"volumes": [mount]})
    };
    assert!(!starts_first(&json!({})));
    for (mut keys, expected) in [
        (json!({}), true),
        (mount("bind", "./site", true), true),
        (mount("bind", "./site", false), false),
        (mount("bind", "/srv", false), false),
        (mount("volume", "a", true), false),
        (
            json!({"ports": [{"target": 80, "published": "81", "mode": "host"}]}),
            false,
        ),
        (
            json!({"deploy": {"update_config": {"order": "stop-first"}}}),
            false,
        ),
        (
            json!({"deploy": {"placement": {"max_replicas_per_node": 1}}}),
            false,
        ),
    ] {
        keys["labels"][HOSTS] = json!("a.test");
        assert_eq!(starts_first(&keys), expected, "{keys}");
    }
}
