//! Tests of hooks, tuning keys, ports and configs.

use super::*;

fn web(keys: &Value) -> ServiceSpec {
    translate(&json!({ "web": keys })).unwrap()["p_web"].clone()
}

#[test]
fn hooks_runtime_and_tuning_keys_reach_the_spec() {
    let hook =
        json!({"command": ["echo", "$$A"], "user": "7", "environment": {"A": "b", "C": null}});
    let keys = json!({
        "post_start": [hook], "pre_stop": [{"command": ["sync"], "privileged": true}],
        "runtime": "runsc", "domainname": "example.org", "cpu_shares": 512,
        "deploy": {
            "restart_policy": {"condition": "always"}, "resources": {"reservations": {"cpus": 999}},
        },
    });
    let task = web(&keys).task_template;
    let labels = &task.container_spec.labels;
    let parsed = |label: &str| serde_json::from_str::<Value>(&labels[label]).unwrap();
    assert_eq!(
        parsed("orch.post-start"),
        json!([{"command": ["echo", "$A"], "user": "7", "environment": ["A=b", "C"]}])
    );
    assert_eq!(parsed("orch.pre-stop"), keys["pre_stop"]);
    assert_eq!(
        ["orch.runtime", "orch.domainname", "orch.cpu-shares"].map(|label| &labels[label]),
        ["runsc", "example.org", "512"]
    );
    assert_eq!(task.restart_policy.unwrap().condition, "any");
    assert_eq!(task.resources.reservations.nano_cpus, 0);
}

#[test]
fn memswap_limit_includes_the_memory() {
    let swap = |memory: Option<&str>, total: &str| {
        let specs = translate(&json!({"web": {"mem_limit": memory, "memswap_limit": total}}));
        specs
            .ok()
            .map(|specs| specs["p_web"].task_template.resources.swap_bytes)
    };
    assert_eq!(swap(Some("100"), "300"), Some(Some(200)));
    assert_eq!(swap(Some("100"), "100"), Some(Some(0)));
    assert_eq!(swap(Some("100"), "-1"), Some(Some(-1)));
    assert_eq!(swap(None, "-1"), Some(None));
    assert_eq!([swap(Some("100"), "99"), swap(None, "99")], [None, None]);
}

#[test]
fn target_port_is_published_at_each_of_its_addresses() {
    let port = |address, number| json!({"host_ip": address, "target": 80, "published": number});
    let label = "orch.endpoint.publish.80/tcp.address";
    let both = web(&json!({"ports": [port("127.0.0.1", "80"), port("::1", "80")]}));
    assert_eq!(both.labels[label], "127.0.0.1,::1");
    assert_eq!(both.endpoint_spec.ports.len(), 1);
    let apart = web(&json!({"ports": [port("127.0.0.1", "80"), port("0.0.0.0", "81")]}));
    assert_eq!(apart.labels[label], "127.0.0.1:80,0.0.0.0:81");
}

#[test]
fn ranges_get_free_ports_and_keep_the_deployed_ones() {
    let publishing = |ports: &str| json!({"ports": [{"target": 80, "published": ports}]});
    let range = publishing("8000-8009");
    let services = json!({"a": range, "b": range, "c": publishing("8000")});
    let chosen = |cluster: &[ServiceSpec]| {
        let mut project = project(&services, &json!({})).unwrap();
        project.choose_ports(cluster);
        let specs = specs_of(&project).unwrap().into_values();
        Vec::from_iter(specs.map(|spec| spec.endpoint_spec.ports[0].published_port))
    };
    assert_eq!(chosen(&[]), [8001, 8002, 8000]);
    let deployed = |name: &str, port| ServiceSpec {
        name: name.to_owned(),
        ..web(&publishing(port))
    };
    let cluster = [deployed("p_b", "8001"), deployed("other", "8002")];
    assert_eq!(chosen(&cluster), [8003, 8001, 8000]);
}

#[test]
fn script_keeps_its_mode_and_large_config_becomes_a_read_only_mount() {
    let configs = json!([{"source": "plain"}, {"source": "script"}, {"source": "large"}]);
    let container = web(&json!({ "configs": configs }))
        .task_template
        .container_spec;
    let stored = json!(container.configs);
    let modes = Vec::from_iter(items(&stored).map(|config| &config["File"]["Mode"]));
    assert_eq!(modes, [0o444, 0o755]);
    let mounts = container.mounts.iter();
    let mounts = Vec::from_iter(mounts.map(|mount| (mount.target.as_str(), mount.read_only)));
    assert_eq!(mounts, [("/large", true)]);
}
