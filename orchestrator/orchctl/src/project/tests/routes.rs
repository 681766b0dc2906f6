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
fn service_with_visitors_asks_to_start_first_unless_two_tasks_could_conflict() {
    let starts_first = |keys: &Value| {
        web(keys)
            .update_config
            .is_some_and(|update| update.order == "start-first")
    };
    let mount = |kind: &str, source: &str, read_only: bool| {
        let mount = json!({"type": kind, "source": source, "target": "/x", "read_only": read_only});
        json!({"volumes": [mount]})
    };
    let port = |target: u16| json!({"ports": [{"target": target, "published": "81"}]});
    assert!(!starts_first(&json!({})) && starts_first(&port(80)) && !starts_first(&port(5432)));
    assert!(starts_first(
        &json!({"labels": {"orch.update.two-writers": "true"}})
    ));
    for (mut keys, expected) in [
        (json!({}), true),
        (mount("bind", "./site", true), true),
        (mount("volume", "a", true), true),
        // The leader counts the writers.
        (mount("volume", "a", false), true),
        (json!({"image": "elasticsearch:8"}), false),
        (json!({"network_mode": "host"}), false),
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
