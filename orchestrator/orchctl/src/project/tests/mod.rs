//! Tests of the translation of Compose projects into stacks.

use orch_api_types::ServiceSpec;
use orch_api_types::orch::NodeVolume;
use orch_content::Digest;

use super::decision::Facts;
use super::directory::{Kind, Mode, Version};
use super::*;

mod addresses;
mod branch;
mod compose_habits;
mod container;
mod decision;
mod exposure;
mod kept_data;
mod namespaces;
mod nested;
mod one_off;
mod own_files;
mod protection;
mod routes;

fn version(number: u8) -> Version {
    Version {
        archive: Digest([number; 32]),
        plain: Digest([number; 32]),
        content: None,
        is_file: false,
        inventory: None,
    }
}

/// The facts about a directory of which the cluster has nothing.
fn facts() -> Facts<'static> {
    Facts {
        empty: version(0).archive,
        running: None,
        recorded: None,
        copies: Vec::new(),
        sync: None,
        has_repository: false,
    }
}

fn own_file(mode: u32) -> ConfigFile {
    let (uid, gid) = (orch_common::CONTAINER_USER, orch_common::CONTAINER_USER);
    ConfigFile::Readable(super::permissions::Permissions { mode, uid, gid })
}

/// A project of services as Compose prints them, in the directory `/p`.
fn project(services: &Value, extension: &Value) -> Result<Project> {
    let volumes = json!({"a": {"name": "p_a"}, "b": {"name": "p_b"}, "bound": {"name": "p_bound", "driver_opts": {"device": "/srv"}}});
    let mut config =
        json!({"name": "p", "services": services, "volumes": volumes, "x-orch": extension});
    config["secrets"] = json!({"unset": {"environment": "UNSET"}});
    config["secrets"]["key"] = json!({"file": "./key", "name": "p_key"});
    config["configs"] = json!({
        "plain": {"file": "./plain"}, "large": {"file": "./large"},
        "script": {"file": "./script", "name": "p_script"},
    });
    for service in config["services"].as_object_mut().unwrap().values_mut() {
        service["image"] = json!(service["image"].as_str().unwrap_or("x"));
    }
    let text = config.to_string();
    let written = orch_stack_file::parse(Source {
        name: "",
        bytes: text.as_bytes(),
    })?;
    let resolved = text.replace("\"./", "\"/p/").replace("\"../", "\"/");
    let inspect = |path: &Path| match path.to_str() {
        Some("/p/script") => own_file(0o755),
        Some("/p/key") => own_file(0o600),
        Some("/p/large") => ConfigFile::TooLarge,
        _ => ConfigFile::Plain,
    };
    Project::read(serde_json::from_str(&resolved)?, &written, &inspect)
}

fn translate(services: &Value) -> Result<BTreeMap<String, ServiceSpec>> {
    specs_of(&project(services, &json!({}))?)
}

fn specs_of(project: &Project) -> Result<BTreeMap<String, ServiceSpec>> {
    let all = project.select(&[], true)?;
    project.check(&all)?;
    let directories = project
        .directories
        .iter()
        .map(|(key, of)| (key.clone(), of.ship(&facts(), version(1))));
    let plan = Plan {
        directories: directories.collect(),
        home: Some("n".to_owned()),
        ..Plan::default()
    };
    let source = crate::stack::Project {
        name: "p",
        profiles: &[],
        variables: &|_| None,
        read: &|_| Ok(Vec::new()),
    };
    let stack = crate::stack::read(&project.stack(&all, &plan)?, &source)?;
    assert_eq!(stack.warnings, []);
    Ok(stack
        .services
        .into_iter()
        .map(|service| (service.name, service.spec))
        .collect())
}

fn mounts(sources: &[&str]) -> Value {
    let mount = |(index, text): (usize, &&str)| {
        let source = text.trim_end_matches(":ro");
        let kind = if source.contains('/') {
            "bind"
        } else {
            "volume"
        };
        json!({"type": kind, "source": source, "target": format!("/{index}"), "read_only": text.ends_with(":ro")})
    };
    json!({"volumes": Vec::from_iter(sources.iter().enumerate().map(mount))})
}

#[test]
fn keys_of_one_host_get_their_equivalents() {
    let specs = translate(&json!({"web": {
        "cpu_quota": 50_000, "mem_limit": "67108864", "pids_limit": -1, "platform": "linux/arm64",
        "container_name": "site", "command": ["echo", "$$HOME"], "entrypoint": [], "expose": ["80"],
        "environment": {"UNSET": null, "ZERO": "010"},
        "gpus": [{"device_ids": ["0", "2"], "driver": "nvidia", "capabilities": ["gpu", "video"]}],
        "ports": [{"host_ip": "127.0.0.1", "target": 80, "published": "8000-8005", "protocol": "tcp"}],
    }}));
    let spec = &specs.unwrap()["p_web"];
    let (task, container) = (&spec.task_template, &spec.task_template.container_spec);
    let limits = &task.resources.limits;
    assert_eq!(
        (limits.nano_cpus, limits.memory_bytes, limits.pids),
        (500_000_000, 64 << 20, 0)
    );
    assert_eq!(task.placement.constraints, ["node.platform.arch==aarch64"]);
    assert_eq!(task.networks[0].aliases, ["site", "web"]);
    assert_eq!(
        [container.command.join(" "), container.env.join(" ")],
        ["echo $HOME", "UNSET ZERO=010"]
    );
    assert_eq!(
        container.labels["orch.gpus"],
        "device=0,2;driver=nvidia;capabilities=video"
    );
    assert_eq!(task.restart_policy.as_ref().unwrap().condition, "none");
    assert_eq!(
        spec.labels["orch.endpoint.publish.80/tcp.address"],
        "127.0.0.1"
    );
    assert_eq!(spec.endpoint_spec.ports[0].published_port, 8000);
}

#[test]
fn keys_that_change_what_runs_are_refused_by_name() {
    for (keys, named) in [
        (
            json!({"network_mode": "container:vpn"}),
            "services.web.network_mode",
        ),
        (
            json!({"networks": {"default": {"mac_address": "02:42:00:00:00:01"}}}),
            "default.mac_address",
        ),
        (json!({"pid": "container:other"}), "services.web.pid"),
        (json!({"post_start": [{"user": "x"}]}), "post_start"),
        (
            json!({"pre_stop": [{"command": ["x"], "later": 1}]}),
            "later",
        ),
        (json!({"volumes_from": ["container:other"]}), "volumes_from"),
        (json!({"x-orch": {"files": []}}), "belongs at the top level"),
        (
            json!({"key_of_a_later_compose": 1}),
            "key_of_a_later_compose",
        ),
    ] {
        let error = translate(&json!({ "web": keys })).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn services_that_are_connected_by_data_share_a_group_and_its_constraints() {
    let specs = translate(&json!({
        "left": mounts(&["a"]), "right": mounts(&["b:ro", "/srv/log"]), "middle": mounts(&["a", "b"]),
        "log-reader": mounts(&["/srv/log/app:ro"]), "clock": mounts(&["/etc/localtime:ro", "./conf", "./static:ro"]),
        "php": mounts(&["./www", "./static:ro"]), "nginx": mounts(&["./www:ro"]),
    }))
    .unwrap();
    let group = |name: &str| {
        specs[&format!("p_{name}")]
            .labels
            .get("orch.placement.group")
            .cloned()
    };
    let is_pinned = |name: &str| {
        specs[&format!("p_{name}")]
            .task_template
            .placement
            .constraints
            == ["node.id==n"]
    };
    assert_eq!(
        ["left", "middle", "right"].map(group),
        ["p_a"; 3].map(|name| Some(name.to_owned()))
    );
    assert!(group("php").is_some() && group("php") == group("nginx"));
    assert!(
        group("clock").is_some() && group("clock") != group("php"),
        "it can write to ./conf"
    );
    assert_eq!(
        ["left", "log-reader", "clock", "php"].map(is_pinned),
        [true, true, false, false]
    );
}

#[test]
fn dotted_name_stays_a_dns_name_and_must_not_collide() {
    let needs = json!({"depends_on": {"app.test": {"condition": "service_started"}}});
    let specs = translate(&json!({"app.test": {}, "proxy": needs})).unwrap();
    let app = &specs["p_app-test"];
    assert_eq!(app.labels[SERVICE], "app.test");
    assert!(
        app.task_template.networks[0]
            .aliases
            .contains(&"app.test".to_owned())
    );
    let error = translate(&json!({"a.b": {}, "a-b": {}})).unwrap_err();
    assert!(error.to_string().contains("a.b and a-b"), "{error}");
}

#[test]
fn braces_in_variables_stay_text() {
    for text in [
        "{{range .}}{{.Message}}{{end}}",
        "{{{x}}}",
        "{{{{",
        "{ {{- a",
        "}}",
    ] {
        let specs = translate(&json!({"web": {"environment": {"A": text}}})).unwrap();
        let variable = &specs["p_web"].task_template.container_spec.env[0];
        let template = orch_template::Template::parse(variable).unwrap();
        let data = orch_template::Data::parse("{}").unwrap();
        assert_eq!(
            orch_template::render(&template, &data).unwrap(),
            format!("A={text}")
        );
    }
}
