//! Files give the same result as with docker.

use orch_stack_file::{Options, Source};
use serde_json::{Value, json};

use super::*;

mod sleep;
mod spellings;

fn variable(name: &str) -> Option<String> {
    (name == "HOME").then(|| "/root".to_owned())
}

fn read_bytes(bytes: &[u8]) -> Result<Stack, String> {
    let source = Source {
        name: "web.yml",
        bytes,
    };
    let options = Options {
        folder: Path::new("/srv/app"),
        variables: &variable,
        interpolate: true,
    };
    let document = orch_stack_file::load(&[source], options).map_err(|error| error.to_string())?;
    let project = Project {
        name: "shop",
        profiles: &["debug".to_owned()],
        variables: &variable,
        read: &|path| match path == "/srv/app/web.env" {
            true => Ok(b"A=1\nB=2\n".to_vec()),
            false => Err(io::ErrorKind::NotFound.into()),
        },
    };
    read(&document, &project).map_err(|error| error.to_string())
}

fn read_text(text: &str) -> Result<Stack, String> {
    read_bytes(text.as_bytes())
}

fn only(text: &str) -> Value {
    let stack = read_text(text).unwrap();
    assert_eq!(stack.services.len(), 1);
    json!(stack.services[0].spec)
}

#[test]
fn minimal_stack_service_has_the_same_spec_as_with_docker() {
    let stack = read_text("services: {web: {image: 'redis:7'}}").unwrap();
    let labels = json!({ "com.docker.stack.namespace": "shop" });
    assert_eq!(
        json!(stack.services[0].spec),
        json!({
            "Name": "shop_web",
            "TaskTemplate": {
                "ForceUpdate": 0,
                "ContainerSpec": {"Image": "redis:7", "Labels": labels, "DNSConfig": {}},
                "Resources": {"Limits": {}, "Reservations": {}}, "Placement": {},
                "Networks": [{"Target": "shop_default", "Aliases": ["web"]}],
            },
            "Labels": {
                "com.docker.stack.namespace": "shop", "com.docker.stack.image": "redis:7",
            },
            "Mode": {"Replicated": {"Replicas": 1}},
            "EndpointSpec": {"Mode": "vip"},
        })
    );
    let network = &stack.networks[0];
    assert_eq!(network.name, "shop_default");
    let request = json!({"Name": "shop_default", "Driver": "overlay", "Labels": labels});
    assert_eq!(network.request, Some(request));
}

#[test]
fn container_keys_of_a_stack_file_set_their_fields_of_the_spec() {
    let spec = only(
        "
services:
  web:
    image: redis
    command: redis-server --save ''
    entrypoint: [sh, -c]
    env_file: web.env
    environment: {B: 3, HOME: null, NONE: null}
    extra_hosts: ['db:10.0.0.1', 'host.docker.internal:host-gateway']
    healthcheck: {test: redis-cli ping, interval: 5s, retries: 2}
    security_opt: ['no-new-privileges:true', 'seccomp:web.env', 'label=disable']
    ulimits: {nofile: {soft: 10, hard: 20}, nproc: 5}
    stop_grace_period: 1m
    privileged: true
    devices: ['/dev/a', '/dev/b']
    volumes: ['./data:/data:ro', 'cache:/cache', '/anonymous',
      {type: bind, source: /srv/a, target: /a, bind: {create_host_path: true}}]
    tmpfs: '/run:size=1m,mode=1777,noexec,uid=7,ro'
volumes:
  cache: {driver: local, driver_opts: {type: nfs}}
",
    );
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Args"], json!(["redis-server", "--save", ""]));
    assert_eq!(container["Command"], json!(["sh", "-c"]));
    assert_eq!(
        container["Env"],
        json!(["A=1", "B=3", "HOME=/root", "NONE"])
    );
    assert_eq!(
        container["Hosts"],
        json!(["10.0.0.1 db", "host-gateway host.docker.internal"])
    );
    let check = json!({"Test": ["CMD-SHELL", "redis-cli ping"], "Interval": 5_000_000_000_u64,
                       "Retries": 2});
    assert_eq!(container["Healthcheck"], check);
    assert_eq!(
        container["Ulimits"][0],
        json!({"Name": "nofile", "Soft": 10, "Hard": 20})
    );
    assert_eq!(container["StopGracePeriod"], 60_000_000_000_u64);
    assert_eq!(container["Labels"]["orch.privileged"], "true");
    assert_eq!(container["Labels"]["orch.devices"], "/dev/a,/dev/b");
    let mounts = container["Mounts"].as_array().unwrap();
    let bind = json!({"Type": "bind", "Source": "/srv/app/data", "Target": "/data",
                      "ReadOnly": true});
    assert_eq!(mounts[0], bind);
    assert_eq!(mounts[1]["Source"], "shop_cache");
    let driver = json!({"Name": "local", "Options": {"type": "nfs"}});
    assert_eq!(mounts[1]["VolumeOptions"]["DriverConfig"], driver);
    assert_eq!(mounts[2], json!({"Type": "volume", "Target": "/anonymous"}));
    assert_eq!(mounts[3]["BindOptions"], json!({"CreateMountpoint": true}));
    assert_eq!(
        mounts[4],
        json!({"Type": "tmpfs", "Target": "/run", "ReadOnly": true,
                     "TmpfsOptions": {"SizeBytes": 1_048_576, "Mode": 0o1777,
                                      "Options": [["uid", "7"]]}})
    );
    let seccomp = json!({"Mode": "custom", "Profile": "QT0xCkI9Mgo="});
    let privileges = json!({"NoNewPrivileges": true, "Seccomp": seccomp});
    assert_eq!(container["Privileges"], privileges);
    assert_eq!(container["Labels"]["orch.security-opt"], "label=disable");
}

#[test]
fn env_files_with_byte_order_marks_or_in_utf_16_are_read() {
    let read_env = |bytes: &[u8]| {
        let text = "services: {w: {image: x, env_file: w.env}}";
        let source = Source {
            name: "web.yml",
            bytes: text.as_bytes(),
        };
        let options = Options {
            folder: Path::new("/srv/app"),
            variables: &variable,
            interpolate: true,
        };
        let document = orch_stack_file::load(&[source], options).unwrap();
        let project = Project {
            name: "shop",
            profiles: &[],
            variables: &variable,
            read: &|_| Ok(bytes.to_vec()),
        };
        let stack = read(&document, &project).map_err(|error| error.to_string())?;
        Ok::<_, String>(
            stack.services[0]
                .spec
                .task_template
                .container_spec
                .env
                .clone(),
        )
    };
    let text = "\u{feff}TITLE=Caf\u{e9}\r\nB=1\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        let expected = ["B=1".to_owned(), "TITLE=Caf\u{e9}".to_owned()];
        assert_eq!(read_env(bytes).unwrap(), expected);
    }
    let error = read_env(b"A=1\nTITLE=Caf\xe9\n").unwrap_err();
    assert!(error.contains("w.env:2:10: invalid UTF-8"), "{error}");
}

#[test]
fn deploy_keys_of_a_stack_file_set_their_fields_of_the_spec() {
    let spec = only(
        "
services:
  web:
    image: redis
    ports: ['8080:80', {target: 53, published: 53, protocol: udp, mode: host}]
    deploy:
      replicas: 3
      endpoint_mode: dnsrr
      labels: [tier=front]
      placement: {constraints: [node.role==worker], preferences: [{spread: node.labels.zone}],
                  max_replicas_per_node: 2}
      resources: {limits: {cpus: '0.5', memory: 50M, pids: 9},
                  reservations: {generic_resources: [
                    {discrete_resource_spec: {kind: GPU, value: 1}}]}}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}
      update_config: {parallelism: 2, order: start-first, failure_action: rollback}
",
    );
    assert_eq!(spec["Mode"], json!({"Replicated": {"Replicas": 3}}));
    assert_eq!(spec["Labels"]["tier"], "front");
    assert_eq!(spec["EndpointSpec"]["Mode"], "dnsrr");
    assert_eq!(spec["EndpointSpec"]["Ports"][0]["PublishMode"], "host");
    assert_eq!(spec["EndpointSpec"]["Ports"][1]["PublishedPort"], 8080);
    let task = &spec["TaskTemplate"];
    assert_eq!(task["Placement"]["MaxReplicas"], 2);
    let limits = json!({"NanoCPUs": 500_000_000, "MemoryBytes": 52_428_800, "Pids": 9});
    assert_eq!(task["Resources"]["Limits"], limits);
    let generic = &task["Resources"]["Reservations"]["GenericResources"][0];
    assert_eq!(generic["DiscreteResourceSpec"]["Kind"], "GPU");
    assert_eq!(task["RestartPolicy"]["MaxAttempts"], 3);
    let update = json!({"Parallelism": 2, "Order": "start-first", "FailureAction": "rollback",
                        "MaxFailureRatio": 0.0});
    assert_eq!(spec["UpdateConfig"], update);
}

#[test]
fn ports_on_loopback_addresses_are_not_published_and_give_a_warning() {
    let stack = read_text(
        "
services:
  web:
    image: x
    ports:
      - 0.0.0.0:80:80
      - '[::]:80:80'
      - 192.0.2.1:81:81
      - 127.0.0.1:82:82
      - {target: 83, published: 83, host_ip: '::1'}
",
    )
    .unwrap();
    let spec = json!(stack.services[0].spec);
    let ports = spec["EndpointSpec"]["Ports"].as_array().unwrap();
    let ports: Vec<_> = ports.iter().map(|port| &port["PublishedPort"]).collect();
    assert_eq!(ports, [80, 81]);
    let labels = spec["Labels"].as_object().unwrap();
    let labels: Vec<_> = labels
        .keys()
        .filter(|key| key.starts_with("orch"))
        .collect();
    let named = [80, 81].map(|port| format!("orch.endpoint.publish.{port}/tcp.address"));
    assert_eq!(labels, named.each_ref());
    let warnings: Vec<String> = stack.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    let first = "web.yml:9:9: services.web.ports[3] is not published: 127.0.0.1 is local to one";
    assert!(warnings[0].starts_with(first), "{}", warnings[0]);
    let second = "web.yml:10:9: services.web.ports[4] is not published: ::1 is local to one";
    assert!(warnings[1].starts_with(second), "{}", warnings[1]);
}

#[test]
fn privileges_that_hosts_must_allow_are_reported_with_their_place_in_the_stack_file() {
    for (keys, place) in [
        (
            "privileged: true",
            Some("web.yml:1:26: services.w.privileged"),
        ),
        (
            "devices: [/dev/a]",
            Some("web.yml:1:26: services.w.devices"),
        ),
        ("privileged: false, shm_size: 1.5g", None),
    ] {
        let stack = read_text(&format!("services: {{w: {{image: x, {keys}}}}}")).unwrap();
        let words = stack.services[0]
            .privileges
            .as_ref()
            .map(ToString::to_string);
        let found = words
            .as_deref()
            .and_then(|words| words.split(" is not allowed").next());
        assert_eq!(found, place, "{keys}");
    }
}

#[test]
fn invalid_shm_size_is_refused_with_its_place_in_the_stack_file() {
    let sized = |size| read_text(&format!("services: {{w: {{image: x, shm_size: {size}}}}}"));
    for (size, bytes) in [
        ("1.5g", json!("1610612736")),
        ("4096", json!("4096")),
        ("0", Value::Null),
    ] {
        let spec = json!(sized(size).unwrap().services[0].spec);
        let labels = &spec["TaskTemplate"]["ContainerSpec"]["Labels"];
        assert_eq!(labels["orch.shm-size"], bytes, "{size}");
    }
    let error = sized("much").unwrap_err();
    assert!(error.starts_with("web.yml:1:"), "{error}");
    assert!(error.contains("services.w.shm_size"), "{error}");
}

#[test]
fn service_has_no_aliases_on_the_host_network() {
    let spec = only(
        "
services: {agent: {image: x, networks: [out, front]}}
networks: {out: {external: true, name: host}, front: {}}
",
    );
    let networks = json!([
        {"Target": "host"},
        {"Target": "shop_front", "Aliases": ["agent"]},
    ]);
    assert_eq!(spec["TaskTemplate"]["Networks"], networks);
}

#[test]
fn bridge_network_of_a_stack_becomes_an_overlay_with_a_warning() {
    let text = "
services: {w: {image: x, networks: [n]}}
networks: {n: {driver: bridge}, unused: {driver: bridge}}
";
    let stack = read_text(text).unwrap();
    let request = stack.networks[0].request.as_ref().unwrap();
    assert_eq!(request["Driver"], "overlay");
    let warnings: Vec<String> = stack.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    let words = "web.yml:3:16: networks.n.driver is limited to one host";
    assert!(warnings[0].starts_with(words), "{}", warnings[0]);
}

#[test]
fn stack_services_are_sorted_after_those_that_they_depend_on() {
    let stack = read_text(
        "
services:
  a: {image: x, depends_on: {b: {condition: service_healthy}, gone: {required: false}}}
  b: {image: x, depends_on: [d]}
  c: {image: x}
  d: {image: x, secrets: [key], configs: [{source: conf, target: /etc/c, mode: 0440}]}
secrets:
  key: {external: true}
  unused: {external: true}
configs:
  conf: {content: hello}
  kept: {content: too}
",
    )
    .unwrap();
    // `a` is last, because it waits for another service.
    let names: Vec<&str> = stack.services.iter().map(|s| s.name.as_str()).collect();
    assert_eq!(names, ["shop_c", "shop_d", "shop_b", "shop_a"]);
    let needed = &stack.services[3].depends_on;
    assert_eq!(
        (needed.len(), needed["b"].condition),
        (1, Condition::Healthy)
    );
    assert_eq!(stack.secrets.len(), 1);
    assert!(stack.secrets[0].spec.is_none() && stack.secrets[0].name == "key");
    assert_eq!(stack.configs.len(), 2);
    let container = json!(stack.services[1].spec.task_template.container_spec);
    let file = json!({"Name": "/etc/c", "UID": "0", "GID": "0", "Mode": 0o440});
    assert_eq!(
        container["Configs"],
        json!([{"ConfigName": "shop_conf", "File": file}])
    );
}

#[test]
fn service_that_others_wait_for_to_complete_becomes_a_job() {
    let stack = read_text(
        "
services:
  web: {image: x, depends_on: {prepare: {condition: service_completed_successfully}}}
  prepare: {image: x, restart: 'no'}
",
    )
    .unwrap();
    let prepare = json!(stack.services[0].spec);
    let job = json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}});
    assert_eq!(prepare["Mode"], job);
    assert_eq!(
        prepare["TaskTemplate"]["RestartPolicy"],
        json!({"Condition": "none", "MaxAttempts": 0})
    );
}

#[test]
fn services_of_unselected_profiles_are_not_deployed() {
    let text = "
services:
  web: {image: x}
  shell: {image: x, profiles: [debug]}
  load: {image: x, profiles: [test]}
";
    let stack = read_text(text).unwrap();
    let names: Vec<&str> = stack.services.iter().map(|s| s.name.as_str()).collect();
    assert_eq!(names, ["shop_shell", "shop_web"]);
}

#[test]
fn invalid_stack_files_are_refused_with_the_place_of_the_error() {
    for (text, words) in [
        ("services: {}", "1:1: there are no services"),
        ("include: [a]", "1:1: include is not supported"),
        ("service: {}", "1:1: service is not a known key (did you mean \"services\"?)"),
        ("services: [a]", "1:1: services must be a map"),
        ("services: {w: {build: .}}", "1:12: services.w has no \"image\""),
        ("services: {w: {image: x, imag: y}}", "1:26: services.w.imag is not a known key (did you mean"),
        ("services: {w: {image: x, mem_limit: 5m}}", "use deploy.resources.limits.memory"),
        ("services: {w: {image: x, networks: [y]}}", "1:37: services.w.networks.y is not defined in"),
        ("services: {w: {image: x, volumes: ['y:/z']}}", "\"y\", which is not defined in"),
        ("services: {w: {image: x, secrets: [y]}}", "\"y\", which is not defined in the top-level secrets"),
        ("services: {w: {image: x, ports: ['80:x']}}", "1:34: services.w.ports[0]: invalid target"),
        ("services: {w: {image: x, init: maybe}}", "services.w.init must be true or false"),
        ("services: {w: {image: x, restart: often}}", "services.w.restart is \"often\", which is"),
        ("services: {w: {image: x, stop_grace_period: 5}}", "\"5\" is not a duration"),
        ("services: {w: {image: x, command: \"'\"}}", "services.w.command has a quote"),
        ("services: {w: {image: x, healthcheck: {test: [a]}}}", "test must begin with CMD"),
        ("services: {w: {image: x, ulimits: {nofile: {soft: 1}}}}", "needs \"soft\" and \"hard\""),
        ("services: {w: {image: x, depends_on: [y]}}", "depends on y, which is not"),
        ("services: {w: {image: x, depends_on: [w]}}", "dependency cycle"),
        (
            "services: {w: {image: x, depends_on: {v: {condition: service_completed_successfully}}},
                        v: {image: x, deploy: {mode: global}}}",
            "give it a deploy.mode",
        ),
        (
            "services: {w: {image: x, depends_on: {v: {condition: service_healthy}}},
                        v: {image: x, deploy: {replicas: 0}}}",
            "depends on v, which has no tasks",
        ),
        (
            "services: {w: {image: x, depends_on: {v: {condition: service_completed_successfully}}},
                        v: {image: x, deploy: {labels: {orch.cron: '@daily'}}}}",
            "depends on v, which runs on a schedule",
        ),
        ("services: {w: {image: x, deploy: {mode: all}}}", "deploy.mode is \"all\", but must be one of"),
        (
            "services: {w: {image: x, deploy: {update_config: {order: any}}}}",
            "1:51: services.w.deploy.update_config.order is \"any\", but must be one of \
             start-first",
        ),
        (
            "x-all: &all {update_config: {order: start-first}}
services: {v: {image: x, deploy: *all},
           w: {image: x, depends_on: {v: {condition: service_completed_successfully}}}}",
            "1:14: services.v.deploy.update_config is not supported for jobs",
        ),
        ("services: {w: {image: x}}\nnetworks: {n: {driver: macvlan}}", "2:16: networks.n.driver"),
        ("services: {w: {image: x}}\nsecrets: {k: {file: no}}", "2:15: secrets.k.file cannot be read"),
        ("services: {w: {image: x}}\nsecrets: {k: {}}", "2:11: secrets.k needs one of"),
    ] {
        let error = read_text(text).unwrap_err();
        assert!(error.starts_with("web.yml:") && error.contains(words), "{text}\n{error}");
    }
    let stack = read_text("services: {w: {image: x, build: ., container_name: y}}").unwrap();
    let warnings: Vec<String> = stack.warnings.iter().map(ToString::to_string).collect();
    let expected = [
        "web.yml:1:26: services.w.build has no effect in a cluster",
        "web.yml:1:36: services.w.container_name has no effect in a cluster",
    ];
    assert_eq!(warnings, expected);
}

/// Replaces each value of a file by others, one at a time.
#[test]
fn errors_about_wrong_values_in_a_stack_file_always_name_their_place() {
    let file = include_str!("../../../stack-file/fuzz/examples/everything.yml");
    let lines: Vec<&str> = file.lines().collect();
    let mut refused = 0;
    for (index, line) in lines.iter().enumerate() {
        for (colon, _) in line.match_indices(": ") {
            for value in [
                "~", "{}", "[]", "[{}]", "{a: b}", "-1", "a", "''", "[a:b:c]",
            ] {
                let changed = format!("{}: {value}", &line[..colon]);
                let open = changed.matches('{').count() - changed.matches('}').count();
                let changed = changed + &"}".repeat(open);
                let mut lines = lines.clone();
                lines[index] = &changed;
                if let Err(error) = read_text(&lines.join("\n")) {
                    assert!(error.starts_with("web.yml:"), "{changed}: {error}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 300, "{refused} were refused");
}

#[test]
fn selinux_label_of_a_bind_mount_gets_a_warning() {
    let mount = "{type: bind, source: /a, target: /a, bind: {selinux: z}}";
    let stack = read_text(&format!(
        "services: {{w: {{image: x, volumes: [{mount}]}}}}"
    ))
    .unwrap();
    assert!(stack.warnings[0].to_string().contains("selinux is ignored"));
}
