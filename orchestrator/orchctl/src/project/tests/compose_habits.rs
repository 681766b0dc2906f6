//! What users of Docker Compose rely on: one directory is one directory, host paths, and proxies.

use super::*;
use crate::project::outline::{self, Ties};

const GROUP: &str = "orch.placement.group";

fn container(spec: &ServiceSpec) -> &orch_api_types::ContainerSpec {
    &spec.task_template.container_spec
}

#[test]
fn health_check_only_reports_unless_a_label_says_otherwise() {
    let killed = json!({"labels": {"orch.health": "replace"}, "container_name": "main"});
    let specs = translate(&json!({"cache": {}, "db": killed})).unwrap();
    let labels = |name: &str| {
        ["orch.health", "orch.own-names"].map(|key| container(&specs[name]).labels[key].as_str())
    };
    assert_eq!(labels("p_cache"), ["report", "cache"]);
    assert_eq!(labels("p_db"), ["replace", "db,main"]);
}

#[test]
fn every_spelling_of_a_directory_is_the_same_volume_on_one_node() {
    let specs = translate(
        &json!({"a": mounts(&["./up:ro"]), "b": mounts(&["../p/up"]), "c": mounts(&["/p/up"])}),
    )
    .unwrap();
    let places = specs
        .values()
        .map(|spec| (&container(spec).mounts[0].source, &spec.labels[GROUP]));
    assert_eq!(BTreeSet::from_iter(places).len(), 1);
}

#[test]
fn host_paths_pin_a_service_unless_every_node_has_them() {
    for (source, is_pinned) in [
        ("/run/site:ro", true),
        ("bound", true),
        ("/", true),
        ("/etc/ssl/certs/own.pem:ro", true),
        ("/etc/ssl/certs:ro", false),
        ("/:ro", false),
        ("/etc/localtime", false),
        ("/sys/fs/cgroup:ro", false),
        ("/var/run/docker.sock", false),
    ] {
        let specs = translate(&json!({"web": mounts(&[source])})).unwrap();
        assert_eq!(
            specs["p_web"].task_template.placement.constraints == ["node.id==n"],
            is_pinned,
            "{source}"
        );
    }
}

#[test]
fn files_that_a_mount_hides_in_every_service_are_left_out() {
    let code = json!({"type": "bind", "source": "./src", "target": "/app"});
    let hiding = json!({"volumes": [code, {"type": "volume", "target": "/app/modules", "bind": {"selinux": "z"}}]});
    let excluded = |services| {
        let project = project(&services, &json!({})).unwrap();
        specs_of(&project).unwrap();
        project.directories[Path::new("src")].excluded.clone()
    };
    assert_eq!(
        excluded(json!({"a": hiding})),
        [Path::new("/p/src/modules")]
    );
    assert!(excluded(json!({"a": hiding, "b": {"volumes": [code]}})).is_empty());
}

#[test]
fn written_directory_is_not_swapped_for_another_spelling_until_the_file_says_how() {
    let old = project(&json!({"db": mounts(&["./data"])}), &json!({})).unwrap();
    let spec = specs_of(&old).unwrap().remove("p_db").unwrap();
    let mount = container(&spec).mounts[0].clone();
    let volume = |unchanged| NodeVolume {
        name: mount.source.clone(),
        labels: mount.volume_options.labels.clone(),
        unchanged,
        ..NodeVolume::default()
    };
    let moved = |extension| project(&json!({"db": mounts(&["../data"])}), &extension).unwrap();
    let selected = BTreeSet::from(["db".to_owned()]);
    // The second case is after `down`.
    for deployed in [BTreeMap::from([("db".to_owned(), spec)]), BTreeMap::new()] {
        let swaps = |project: &Project, unchanged| {
            project.swaps(
                &selected,
                (&deployed, &FormerMounts::new()),
                &[volume(unchanged)],
            )
        };
        let refusals = Vec::from_iter(swaps(&moved(json!({})), false));
        assert!(
            refusals.concat().contains("{moved: {../data: ./data}}"),
            "{refusals:?}"
        );
        assert!(swaps(&moved(json!({})), true).is_empty() && swaps(&old, false).is_empty());
        assert!(swaps(&moved(json!({"moved": {"../data": "./data"}})), false).is_empty());
    }
    let kept = specs_of(&moved(json!({"moved": {"../data": "./data"}}))).unwrap();
    assert_eq!(container(&kept["p_db"]).mounts, [mount]);
}

#[test]
fn routes_reach_the_clusters_traefik_or_stay_beside_the_projects_own() {
    let web = json!({"expose": ["3000", "80/tcp"], "labels": {"traefik.enable": "true", "traefik.docker.network": "proxy"}});
    let labels = translate(&json!({"web": web}))
        .unwrap()
        .remove("p_web")
        .unwrap()
        .labels;
    assert_eq!(labels["traefik.swarm.network"], "proxy");
    assert_eq!(
        labels["traefik.http.services.web-p.loadbalancer.server.port"],
        "80"
    );
    assert!(!labels.contains_key(GROUP));

    let mut proxy = mounts(&["/var/run/docker.sock"]);
    proxy["image"] = json!("traefik:3");
    let specs = translate(&json!({"web": web, "proxy": proxy, "db": {}})).unwrap();
    let groups =
        ["p_web", "p_proxy", "p_db"].map(|name| specs[name].labels.get(GROUP).map(String::as_str));
    assert_eq!(groups, [Some("p_proxy"), Some("p_proxy"), None]);
}

#[test]
fn port_label_has_the_service_name_that_traefik_would_choose() {
    let web = json!({"expose": ["80"], "labels": {"traefik.enable": "true"}});
    let specs = translate(&json!({"my_web": web})).unwrap();
    let key = "traefik.http.services.my-web-p.loadbalancer.server.port";
    assert_eq!(specs[&cluster_name("p", "my_web")].labels[key], "80");
}

#[test]
fn port_label_of_one_traefik_service_does_not_count_for_another() {
    let ssh = "traefik.tcp.services.ssh.loadbalancer.server.port";
    let labels = json!({ssh: "2222", "traefik.http.routers.web.rule": "Host(`web`)"});
    let specs = translate(&json!({"web": {"expose": ["80"], "labels": labels}})).unwrap();
    let http = "traefik.http.services.web-p.loadbalancer.server.port";
    assert_eq!(specs["p_web"].labels[http], "80");
    assert_eq!(specs["p_web"].labels[ssh], "2222");
}

#[test]
fn long_names_are_shortened_and_stay_distinct() {
    let [first, second] = ["a", "b"].map(|end| "x".repeat(70) + end);
    let specs = translate(&json!({&first: {}, &second: {}})).unwrap();
    assert_eq!(Vec::from_iter(specs.keys().map(String::len)), [MAX_NAME; 2]);
    assert_eq!(specs[&cluster_name("p", &first)].labels[SERVICE], first);
}

#[test]
fn anonymous_volume_belongs_to_one_service_even_if_another_name_begins_alike() {
    let anonymous = json!({"volumes": [{"type": "volume", "target": "/data"}]});
    let specs = translate(&json!({"db": anonymous, "db_test": anonymous})).unwrap();
    let volume = |name: &str| {
        container(&specs[name]).mounts[0]
            .source
            .replace("{{.Task.Slot}}", "1")
    };
    for key in ["db", "db_test"] {
        let name = volume(&format!("p_{key}"));
        assert_eq!(
            orch_project::labels::owner_of_anonymous(&name, "p"),
            Some(key)
        );
    }
}

#[test]
fn outline_names_free_and_tied_services_and_data_without_a_backup() {
    let mut services = json!({"db": mounts(&["a", "./up"]), "log": mounts(&["/srv/log"]), "web": mounts(&["./conf:ro"])});
    services["etcd"] = mounts(&["b"]);
    services["etcd"]["x-orch"] = json!({"backup": false});
    let project = project(&services, &json!({})).unwrap();
    let specs = specs_of(&project).unwrap();
    let ties = specs
        .iter()
        .map(|(name, spec)| (project.name_of(name), Ties::of(spec)))
        .collect();
    let expected = [
        "Can run on any node: web",
        "db is placed by volumes: ./up, p_a",
        "etcd is placed by volumes: p_b",
        "log is kept on node n1, for the host path /srv/log",
    ];
    assert_eq!(
        outline::unsaved(&project, &ties).unwrap(),
        "Without a backup (see up --backup): ./up, p_a"
    );
    assert_eq!(
        outline::lines(&ties, &project.bound_to_host(&Plan::default()), "n1"),
        expected
    );
}

#[test]
fn volumes_from_shares_a_node_and_the_first_replicas_anonymous_volume() {
    let owner = json!({"volumes": [{"type": "volume", "target": "/data"}]});
    let specs = translate(&json!({"db": owner, "dump": {"volumes_from": ["db:ro"]}})).unwrap();
    let [db, dump] = ["p_db", "p_dump"].map(|name| &container(&specs[name]).mounts[0]);
    assert_eq!(
        (db.source.replace("{{.Task.Slot}}", "1"), true),
        (dump.source.clone(), dump.read_only)
    );
    assert_eq!(specs["p_db"].labels[GROUP], specs["p_dump"].labels[GROUP]);
}

#[test]
fn mount_from_the_command_line_replaces_the_one_at_its_target() {
    let mounted = |text: &str| {
        let mut project = project(&json!({"web": mounts(&["./conf:ro"])}), &json!({}))?;
        project.mount("web", text, Path::new("/p/sub"))?;
        let mut mounts = container(&specs_of(&project)?["p_web"]).mounts.clone();
        assert_eq!(mounts.len(), 1);
        let mount = mounts.remove(0);
        anyhow::Ok((
            mount
                .volume_options
                .labels
                .get(DIRECTORY)
                .cloned()
                .unwrap_or(mount.source),
            mount.read_only,
        ))
    };
    for (text, source, read_only) in [
        ("a:/0", "p_a", false),
        ("other:/0:ro", "other", true),
        ("/srv:/0", "/srv", false),
        ("../conf:/0:ro", "./conf", true),
    ] {
        assert_eq!(
            mounted(text).unwrap(),
            (source.to_owned(), read_only),
            "{text}"
        );
    }
    assert!(mounted("./conf:/0").is_err() && mounted("a:/0:z:x").is_err());
}

#[test]
fn extension_states_the_kind_of_a_directory_or_is_refused() {
    let with = |extension| project(&json!({"web": mounts(&["./up"])}), &extension);
    let stated = with(json!({"data": ["./up/"]}))
        .unwrap()
        .directories
        .remove(Path::new("up"))
        .unwrap();
    assert_eq!(stated.stated, Some(Kind::Data));
    for invalid in [
        json!(["./up"]),
        json!({"date": []}),
        json!({"data": "./up", "files": "./up"}),
        json!({"moved": []}),
    ] {
        let checked = with(invalid.clone()).and_then(|project| project.check(&BTreeSet::new()));
        assert!(checked.is_err(), "{invalid}");
    }
}

#[test]
fn secret_is_read_only_if_a_service_uses_it() {
    translate(&json!({"web": {}})).unwrap();
    let error = translate(&json!({"web": {"secrets": [{"source": "unset"}]}})).unwrap_err();
    assert!(error.to_string().contains("UNSET"), "{error}");
}

#[test]
fn ulimit_that_compose_prints_without_values_is_zero() {
    let specs = translate(&json!({"web": {"ulimits": {"core": {}, "nofile": {"hard": 9}}}}));
    let ulimits = container(&specs.unwrap()["p_web"]).ulimits.clone();
    let limits = ulimits.iter().map(|limit| (limit.soft, limit.hard));
    assert_eq!(Vec::from_iter(limits), [(0, 0), (0, 9)]);
}

#[test]
fn selinux_label_gets_a_warning_only_on_a_host_path() {
    for (source, count) in [("/srv", 1), ("./conf", 0)] {
        let bind = json!({"selinux": "Z"});
        let mount = json!({"type": "bind", "source": source, "target": "/a", "bind": bind});
        let project = project(&json!({"web": {"volumes": [mount]}}), &json!({})).unwrap();
        let warnings = project.check(&["web".to_owned()].into()).unwrap().concat();
        assert_eq!(warnings.matches("\":Z\"").count(), count, "{warnings}");
    }
}

#[test]
fn migration_is_a_job_also_if_it_is_deployed_alone() {
    let needs = json!({"depends_on": {"migrate": {"condition": "service_completed_successfully"}}});
    let project = project(&json!({"migrate": {}, "web": needs}), &json!({})).unwrap();
    let stack = project
        .stack(&["migrate".to_owned()].into(), &Plan::default())
        .unwrap();
    let path = ["services", "migrate", "deploy", "mode"];
    let mode = path.iter().try_fold(&stack.root, |node, key| node.get(key));
    assert_eq!(mode.and_then(Node::as_text), Some("replicated-job"));
}
