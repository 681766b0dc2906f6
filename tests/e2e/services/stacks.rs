//! Stacks that are deployed with `orchctl` and with `docker`.

use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{Stage, contains};
use serde_json::Value;

use crate::support::harness::in_swarm;

/// The lines of the job `prepare` in the compose file [`SHOP`]. A later deployment leaves out these
/// lines and [`WAITS`].
const PREPARE: &str = "  prepare:
    image: busybox:1.35
    command: sleep 1
    deploy: {mode: replicated-job}
";
const WAITS: &str = "      prepare: {condition: service_completed_successfully}
";
const SHOP: &str = "
services:
  web:
    image: redis:${TAG:-6}
    environment: {WHO: '${WHO}'}
    secrets: [key]
    networks: [front]
    depends_on:
      db: {condition: service_healthy}
      prepare: {condition: service_completed_successfully}
  db:
    image: redis:7
    healthcheck: {test: redis-cli ping, interval: 1s}
    networks: [front]
  prepare:
    image: busybox:1.35
    command: sleep 1
    deploy: {mode: replicated-job}
networks:
  front: {attachable: true}
secrets:
  key: {file: key}
";

#[test]
fn a_stack_is_deployed_changed_and_removed() -> Result<()> {
    in_swarm(1, |stage: &Stage| {
        let n1 = stage.host(1)?;
        let folder = n1.state().join("shop");
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("compose.yml"), SHOP)?;
        fs::write(folder.join("key"), "first")?;
        fs::write(folder.join(".env"), "TAG=7\nWHO=me\n")?;
        let file = folder.join("compose.yml");
        let deploy = || {
            lab::orchctl(n1)
                .words("stack deploy --detach=false -c")
                .arg(&file)
        };
        let output = deploy().arg("shop").ok()?;
        let created = ["Creating network shop_front", "Creating secret shop_key"];
        contains(&output, &created)?;
        let place = |name: &str| output.find(&format!("Creating service {name}"));
        let places = place("shop_db").zip(place("shop_web"));
        ensure!(places.is_some_and(|(db, web)| db < web), "{output}");
        let web = stage.running("shop_web", 1)?.remove(0);
        stage.running("shop_db", 1)?;
        let inside = |words: &str| stage.inside(&web, words);
        ensure!(
            stage.script(&web, "echo $WHO")?.stdout.trim() == "me",
            "the file .env is not read"
        );
        ensure!(
            inside("cat /run/secrets/key")?.stdout == "first",
            "the service lacks its secret"
        );
        ensure!(
            inside("redis-cli -h db ping")?.stdout.trim() == "PONG",
            "the service does not find db"
        );

        // Deploys the same file again. No task may be replaced, because nothing has changed.
        deploy().arg("shop").ok()?;
        let same = stage.running("shop_web", 1)?.remove(0);
        ensure!(
            same.id == web.id,
            "a task was replaced although nothing has changed"
        );
        let listed = lab::docker(n1, Daemon::Orchd).words("stack ls").ok()?;
        contains(&listed, &["shop", "3"])?;
        contains(
            &stage.orchctl(n1, "stack services shop")?,
            &["shop_web", "shop_db"],
        )?;
        contains(
            &stage.orchctl(n1, "stack ps shop")?,
            &["shop_web.1", "Running"],
        )?;

        // Changes the content of a secret, and removes a service.
        fs::write(folder.join("key"), "second")?;
        fs::write(&file, SHOP.replace(PREPARE, "").replace(WAITS, ""))?;
        let output = deploy().args(["--prune", "shop"]).ok()?;
        contains(&output, &["Removing service shop_prepare"])?;
        let web = stage.running("shop_web", 1)?.remove(0);
        let key = stage.inside(&web, "cat /run/secrets/key")?.stdout;
        ensure!(key == "second", "{key}");

        stage.orchctl(n1, "stack rm shop")?;
        let left = stage.orchctl(n1, "stack ls --format {{.Name}}")?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })
}

/// A compose file that uses most of the service keys which both `docker` and `orchctl` support.
const RICH: &str = r#"
version: "3.13"
x-log: &log {driver: json-file, options: {max-size: 1m, max-file: 3}}
services:
  web:
    image: redis:7
    entrypoint: [sh, -c, 'exec "$$@"', sh]
    command: redis-server --save '' --port 7000
    cap_add: [net_admin, SYS_TIME]
    cap_drop: [CAP_CHOWN, NET_ADMIN]
    configs: [one, {source: two, target: /etc/two, mode: 0440, uid: "5"}]
    secrets: [one, {source: two, target: other, mode: 0400}]
    depends_on: [db]
    deploy:
      replicas: 2
      labels: [tier=front, empty]
      placement: {constraints: [node.role==manager], max_replicas_per_node: 5}
      resources: {limits: {cpus: '0.5', memory: 150M, pids: 90}, reservations: {memory: 20M}}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}
      update_config: {parallelism: 2, order: start-first, failure_action: rollback, monitor: 1s}
    dns: 1.1.1.1
    dns_search: [a.b, c.d]
    environment: {A: 010, B: null, C: "x=y", D: 1.10, E: ""}
    env_file: web.env
    extra_hosts: ["db2:10.0.0.1", "a6:::1", "host.docker.internal:host-gateway"]
    healthcheck: {test: redis-cli -p 7000 ping, interval: 1s, timeout: 3s, retries: 9}
    hostname: "{{.Service.Name}}-{{.Task.Slot}}"
    init: true
    labels: {a: 1, b: null}
    logging: *log
    networks: {front: {aliases: [www, site]}, back: }
    ports: ['8080:80', '9000-9001:90-91/udp', {target: 53, published: 5353, protocol: udp}]
    read_only: true
    stop_grace_period: 1m30s
    stop_signal: SIGINT
    sysctls: {net.core.somaxconn: 1024}
    tty: true
    ulimits: {nproc: 65535, nofile: {soft: 1000, hard: 2000}}
    user: "0"
    volumes:
      - ./data:/data:ro
      - own:/own:nocopy
      - mine:/mine
      - /anonymous
      - {type: tmpfs, target: /t, tmpfs: {size: 1000000}}
    working_dir: /tmp
  db: {image: 'redis:7', restart: unless-stopped, networks: [back]}
  agent: {image: 'busybox:1.35', command: [sleep, "1000"], restart: 'on-failure:3',
          deploy: {mode: global}, healthcheck: {disable: true}, networks: [out]}
networks:
  out: {external: true, name: host}
  front: {attachable: true, labels: {l: 1}, ipam: {config: [{subnet: 10.77.0.0/24}]}}
  back: {internal: true, name: rear}
volumes: {own: {labels: [x=y]}, mine: {driver_opts: {type: tmpfs, device: tmpfs}}}
secrets: {one: {file: ./data/key}, two: {file: ./data/key, name: a_key, labels: {m: n}}}
configs: {one: {file: ./data/key}, two: {file: ./data/key, template_driver: golang}}
"#;

/// The specs of a stack's services, and the ids of its tasks.
fn shown(stage: &Stage, host: Host) -> Result<(Vec<Value>, Vec<String>)> {
    let ids = stage.orchctl(host, "stack services -q shop")?;
    let mut ids: Vec<&str> = ids.lines().collect();
    ids.sort_unstable();
    let inspect = stage.orchctl(host, &format!("service inspect {}", ids.join(" ")))?;
    let services: Vec<Value> = serde_json::from_str(&inspect)?;
    let tasks = stage.orchctl(host, "stack ps -q --no-trunc shop")?;
    let mut tasks: Vec<String> = tasks.lines().map(str::to_owned).collect();
    tasks.sort_unstable();
    let specs = services
        .into_iter()
        .map(|mut service| service["Spec"].take());
    Ok((specs.collect(), tasks))
}

#[test]
fn docker_and_orchctl_redeploy_each_others_stacks_unchanged() -> Result<()> {
    in_swarm(1, |stage: &Stage| {
        let n1 = stage.host(1)?;
        let folder = n1.state().join("rich");
        fs::create_dir_all(folder.join("data"))?;
        let file = folder.join("compose.yml");
        fs::write(&file, RICH)?;
        fs::write(folder.join("data/key"), "key")?;
        fs::write(folder.join("web.env"), "F=1\nA=2\nG=\"q r\"\n")?;
        let deploy = |client: &str| {
            let words = "stack deploy --detach=false -c";
            let command = match client {
                "docker" => lab::docker(n1, Daemon::Orchd).words(words),
                _ => lab::orchctl(n1).words(words),
            };
            command.arg(&file).arg("shop").ok()
        };
        for (first, then) in [("docker", "orchctl"), ("orchctl", "docker")] {
            deploy(first)?;
            let (specs, tasks) = shown(stage, n1)?;
            ensure!(tasks.len() == 4, "{tasks:?}");
            deploy(then)?;
            let now = shown(stage, n1)?;
            for (before, now) in specs.iter().zip(&now.0) {
                ensure!(before == now, "by {first}: {before}\nby {then}: {now}");
            }
            ensure!(
                tasks == now.1,
                "{then} replaced tasks although nothing has changed"
            );
            stage.orchctl(n1, "stack rm --detach=false shop")?;
        }
        Ok(())
    })
}

#[test]
fn stack_deploy_names_the_dependency_that_was_not_met() -> Result<()> {
    const FILE: &str = "
services:
  web:
    image: redis:7
    environment: {V: 1}
    configs: [motd]
    depends_on: {db: {condition: service_healthy}}
  db:
    image: redis:7
    environment: {V: 1}
    healthcheck: {test: 'true', interval: 1s, retries: 1}
    stop_grace_period: 1s
  other: {image: 'redis:7'}
configs: {motd: {content: 'V: 1'}}
";
    in_swarm(1, |stage: &Stage| {
        let n1 = stage.host(1)?;
        let file = n1.state().join("waits.yml");
        let path = file.display();
        let deploy = format!("stack deploy --wait-timeout 4s -c {path} shop");
        fs::write(&file, FILE.replace("'true'", "'false'"))?;
        let refusal = stage.refused(n1, &deploy)?;
        let reason = "shop_db was not ready in time";
        contains(&refusal, &[reason, "Not changed: shop_web."])?;
        let there = stage.orchctl(n1, "stack services --format {{.Name}} shop")?;
        ensure!(there.lines().eq(["shop_db", "shop_other"]), "{there}");

        fs::write(&file, FILE)?;
        stage.orchctl(n1, &format!("stack deploy --detach=false -c {path} shop"))?;
        let web = stage.running("shop_web", 1)?.remove(0);

        // Now the update of `db` fails. `web` depends on `db`, so `web` must not be changed.
        fs::write(
            &file,
            FILE.replace("V: 1", "V: 2").replace("'true'", "'false'"),
        )?;
        let refusal = stage.refused(n1, &format!("stack deploy -c {path} shop"))?;
        contains(
            &refusal,
            &["service update paused", "Not changed: shop_web."],
        )?;
        let same = stage.running("shop_web", 1)?.remove(0);
        ensure!(same.id == web.id, "web was replaced before db was healthy");
        Ok(())
    })
}

#[test]
fn failure_action_rollback_undoes_config_content_that_breaks_a_service() -> Result<()> {
    const FILE: &str = "
services:
  web:
    image: busybox:1.35
    command: sh -c 'grep good /conf && exec sleep 1000000'
    configs: [conf]
    stop_grace_period: 1s
    deploy: {update_config: {failure_action: rollback, monitor: 2s}}
configs: {conf: {file: conf, name: 'NAME'}}
";
    in_swarm(1, |stage: &Stage| {
        let n1 = stage.host(1)?;
        // Creates a config outside the stack. Its id begins with the name of the stack's own
        // config, and the two must not be confused.
        let content = n1.state().join("other");
        fs::write(&content, "theirs")?;
        let other = stage.orchctl(n1, &format!("config create other {}", content.display()))?;
        let file = n1.state().join("breaks.yml");
        fs::write(&file, FILE.replace("NAME", &other[..6]))?;
        let deploy = |content: &str| -> Result<String> {
            fs::write(n1.state().join("conf"), content)?;
            let path = file.display();
            Ok(format!("stack deploy --detach=false -c {path} shop"))
        };
        stage.orchctl(n1, &deploy("good 1")?)?;
        stage.orchctl(n1, &deploy("good 2")?)?;
        let refusal = stage.refused(n1, &deploy("bad")?)?;
        let reason = "shop_web: service update failed: update rolled back due to failure or early \
                      termination of task";
        contains(&refusal, &[reason, "exit"])?;
        let web = stage.running("shop_web", 1)?.remove(0);
        let read = stage.inside(&web, "cat /conf")?.stdout;
        ensure!(read == "good 2", "{read}");
        contains(
            &stage.orchctl(n1, "config inspect --pretty other")?,
            &["Data:\ntheirs"],
        )?;
        Ok(())
    })
}

/// A stack with settings that Swarm runs, although they have no effect there.
const TOLERATED: &str = "
services:
  direct:
    image: busybox:1.35
    command: httpd -f -p 8070 -h /etc
    init: true
    networks: [host]
    ports: [{mode: host, published: 8070, target: 8070}]
    deploy: {update_config: {monitor: 1ms}}
  web:
    image: redis:7
    networks: [bridge, default]
    ports: [':6379:6379']
    deploy: {update_config: {monitor: 1ms}, rollback_config: {failure_action: rollback}}
networks:
  host: {external: true}
  bridge: {external: true}
  default: {driver_opts: {foo: bar}}
";

#[test]
fn settings_without_effect_are_deployed_with_warnings() -> Result<()> {
    in_swarm(1, |stage: &Stage| {
        let n1 = stage.host(1)?;
        let file = n1.state().join("tolerated.yml");
        fs::write(&file, TOLERATED)?;
        let deploy = lab::orchctl(n1).words("stack deploy --resolve-image never old -c");
        let shown = deploy.arg(&file).output()?.shown();
        let warnings = [
            "not mapped",
            "bridge is ignored",
            "it pauses",
            "\"foo\" has no effect",
        ];
        stage.says("each gets a warning", &shown, &warnings)?;
        stage.running("old_web", 1)?;
        stage.running("old_direct", 1)?;
        // The old task holds the port while its replacement is prepared.
        stage.orchctl(n1, "service update --force old_direct")?;
        let url = format!("http://{}:8070/hosts", n1.address());
        let fetch = || Ok(n1.cmd("curl")?.args(["--silent", "--noproxy", "*", &url]));
        stage.until(
            "n1",
            "the task answers on the host's port",
            fetch,
            |output| contains(&output.stdout, &["localhost"]),
        )?;
        let refused = lab::orchctl(n1)
            .words("network update --encrypted host")
            .output()?;
        stage.says(
            "a local network cannot be encrypted",
            &refused.stderr,
            &["only overlay"],
        )
    })
}
