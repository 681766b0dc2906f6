//! Random projects and command sequences give the same results under Docker Compose and orchd:
//! exit codes, variables, mounted files, names, and which services have restarted.
//!
//! `ORCH_COMPOSE_SEEDS` replaces the further seeds, separated by commas.

mod links;
mod order;

use std::fs;
use std::path::Path;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// Those of CI.
const FIRST_SEEDS: &str = "1";
/// Those of `cargo xtask test parity`.
const FURTHER_SEEDS: &str = "2,3,4,5,6,7";
/// The same with Compose 5.
const NEWEST_SEEDS: &str = "8,9,10,11,12";
/// The same for the projects of [`order`], each of which plays half of the episodes.
const FURTHER_ORDER_SEEDS: &str = "2,3";
const SERVICES: [&str; 3] = ["api", "db", "web.1x"];
const STEPS: usize = 6;

/// A service gets at most one entry of each row. `NAME` stands for its name.
const KEYS: &[&[&str]] = &[
    &[
        "environment: {A: '${A:-unset}', B: '$$x {{y}}'}",
        "environment: [A, EMPTY=]",
    ],
    &[
        "env_file: vars.env",
        "env_file: [{path: missing.env, required: false}]",
    ],
    &["working_dir: /mnt", "user: '0:7'", "group_add: ['9']"],
    &[
        "hostname: NAME-host",
        "container_name: named-NAME",
        "extra_hosts: ['gateway:192.0.2.1']",
    ],
    &[
        "ulimits: {nofile: 999}",
        "sysctls: {net.core.somaxconn: 99}",
        "shm_size: 3m",
    ],
    &["restart: always", "restart: on-failure", "init: true"],
    &[
        "healthcheck: {test: 'false', interval: 1s, retries: 1}",
        "healthcheck: {test: 'true', interval: 1s}",
    ],
    &[
        "volumes: ['shared:/mnt/data', './conf:/mnt/conf:ro']",
        "volumes: ['./uploads:/mnt/data']",
        "volumes: ['/mnt/data', './conf/setting:/mnt/conf/setting:ro']",
        "volumes: ['shared:/mnt/data:z']",
        "tmpfs: /mnt/data",
    ],
    &[
        "secrets: [password]",
        "configs: [{source: note, target: /mnt/note/text}]",
    ],
];

/// Another row, for the projects outside of the gate.
const FURTHER_KEYS: &[&str] = &[
    "domainname: NAME.example.org",
    "cpu_shares: 512\n    mem_limit: 64m\n    memswap_limit: 96m",
    "deploy: {restart_policy: {condition: always}, resources: {reservations: {cpus: '999'}}}",
];

/// A row for the projects that run with Compose 5, which has hooks.
const HOOKS: &[&str] = &[
    "post_start: [{command: 'sh -c \"mkdir -p /mnt/hook; id >/mnt/hook/started\"', user: '0:9'}]",
    "pre_stop: [{command: 'sh -c \"test -s /tmp/start\"'}]",
];

/// A global service, and one that needs longer than its grace period to save its data.
const SLOW_AND_GLOBAL: &str = r#"  agent:
    image: busybox:1.35
    stop_signal: SIGKILL
    command: sh -c 'cat /proc/sys/kernel/random/uuid >/tmp/start; exec sleep 1d'
    deploy: {mode: global, placement: {constraints: [node.hostname==n1]}}
  slow:
    image: busybox:1.35
    stop_grace_period: 1s
    command: >-
      sh -c 'trap "sleep 3; echo saved >>/mnt/data/saved; exit" TERM;
      cat /proc/sys/kernel/random/uuid >/tmp/start; sleep 1d & wait'
    volumes: ['slow:/mnt/data']"#;

/// Each story outside of the gate ends with two of these.
const STOPS: &[&str] = &[
    "compose stop -t 30 agent slow; observe; compose start",
    "compose restart -t 30 agent slow",
    "compose up -d -t 30 --force-recreate agent slow",
    "compose down -t 30; compose up -d",
    "compose kill agent slow; observe; compose start",
];

/// A service with its sidecar, and the network. Compose cannot `run` a service while its container
/// has the address.
const FIXED_ADDRESS: &str = "  fixed:
    image: busybox:1.35
    stop_signal: SIGKILL
    command: sh -c 'cat /proc/sys/kernel/random/uuid >/tmp/start; exec sleep 1d'
    networks: {default: {ipv4_address: 172.29.98.254, aliases: [sidecar]}}
    ipc: shareable
    shm_size: 5m
  sidecar:
    image: busybox:1.35
    stop_signal: SIGKILL
    command: sh -c 'cat /proc/sys/kernel/random/uuid >/tmp/start; exec sleep 1d'
    network_mode: service:fixed
    ipc: service:fixed
    pid: service:fixed
networks:
  default:
    driver_opts: {com.docker.network.bridge.enable_icc: 'true'}
    ipam: {config: [{subnet: 172.29.98.0/24}]}";

/// `NAME` stands for a service, and `STEP` for the number of the step.
const COMMANDS: &[&str] = &[
    "compose up -d",
    "export A=STEP; compose up -d",
    "compose up -d --force-recreate NAME",
    "inside NAME sh -c 'echo STEP >>/mnt/data/written'",
    "inside NAME sh -c 'echo STEP >>/mnt/data/written'; compose down; compose up -d",
    "echo STEP >>conf/setting; compose restart",
    "compose restart NAME",
    "inside NAME sh -c 'echo STEP >>/mnt/data/written'; compose up -d -V --force-recreate NAME",
    "chmod g+w conf conf/setting; compose up -d",
    "compose stop NAME",
    "compose kill NAME",
    "compose stop NAME; compose rm -f; compose up -d",
    "compose start",
    "compose run --rm -T NAME sh -c 'exit STEP'",
    "compose down -v; compose up -d",
];

/// More of them, for the projects outside of the gate.
const FURTHER_COMMANDS: &[&str] = &[
    "compose run --rm -T --name once --volumes /mnt/other NAME ls -d /mnt/other",
    "compose stop NAME; $COMPOSE ps -a --format '{{.State}} {{.ExitCode}} {{.Project}}' NAME",
    "compose stop NAME; compose cp NAME:/tmp/start .copied; $COMPOSE logs NAME | wc -l",
    "compose down; compose create; $COMPOSE images -q | wc -l; compose start",
];

/// Prints what each running service sees. A service writes a new `/tmp/start` whenever it starts.
const OBSERVE: &str = r#"COMPOSE="$COMPOSE -p ${PWD##*/}"
observe() {
    running=$($COMPOSE ps --services | sort)
    for service in $running; do
        inside $service timeout 60 sh -c 'until [ -s /tmp/start ]; do sleep 0.1; done
            cat /tmp/start; env | grep -v ^HOSTNAME= | sort; id; pwd; ulimit -n
            cat /proc/sys/net/core/somaxconn; grep /dev/shm /proc/mounts | grep -o "size=[0-9]*"
            cat /proc/sys/kernel/domainname
            hostname | grep host; grep gateway /etc/hosts; grep -s . /mnt/*/* /run/secrets/*
            [ ! -d /run/secrets ] || stat -c "%a %u" /run/secrets/*
            ip -o address | grep -o 172.29.98.254/24
            for other; do
                until nslookup -type=a $other. | grep -q ^Name; do sleep 0.1; done; echo "finds $other"
            done' sh $running >.seen
        head -n 1 .seen | cmp -s - .start-$service || echo "$service has restarted"
        head -n 1 .seen >.start-$service
        tail -n +2 .seen
    done
}
"#;

/// How much a project may use. The gate's must stay short.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Variety {
    First,
    Further,
    /// Like `Further`, with hooks and under Compose 5.
    Newest,
}

fn compose_file(random: &mut StdRng, variety: Variety) -> String {
    let (mut lines, mut rows) = (vec!["services:".to_owned()], KEYS.to_vec());
    match variety {
        Variety::First => {}
        Variety::Further => rows.push(FURTHER_KEYS),
        Variety::Newest => rows.extend([FURTHER_KEYS, HOOKS]),
    }
    for (index, name) in SERVICES.into_iter().enumerate() {
        let mut keys = vec![
            "image: busybox:1.35".to_owned(),
            "stop_signal: SIGKILL".to_owned(),
            "command: sh -c 'cat /proc/sys/kernel/random/uuid >/tmp/start; exec sleep 1d'"
                .to_owned(),
        ];
        for row in &rows {
            let key = row.choose(random).filter(|_| random.random_bool(0.6));
            keys.extend(key.map(|key| key.replace("NAME", name)));
        }
        let needed = SERVICES[..index]
            .choose(random)
            .filter(|_| random.random_bool(0.5));
        keys.extend(needed.map(|needed| match variety {
            Variety::First | Variety::Newest => format!("depends_on: [{needed}]"),
            // Compose 2.26 restarts the dependents of a changed service also without this key.
            Variety::Further => {
                format!("depends_on: {{{needed}: {{condition: service_started, restart: true}}}}")
            }
        }));
        lines.push(format!("  {name}:"));
        lines.extend(keys.iter().map(|key| format!("    {key}")));
    }
    if variety != Variety::First {
        lines.extend([SLOW_AND_GLOBAL, FIXED_ADDRESS].map(str::to_owned));
    }
    lines.push("volumes: {shared: {}, slow: {}}".to_owned());
    lines.push("secrets: {password: {file: ./password}}".to_owned());
    lines.push("configs: {note: {content: noted}}\n".to_owned());
    lines.join("\n")
}

fn story(random: &mut StdRng, variety: Variety) -> String {
    let commands = match variety {
        Variety::First => COMMANDS.to_vec(),
        Variety::Further | Variety::Newest => [COMMANDS, FURTHER_COMMANDS].concat(),
    };
    let mut lines = vec![OBSERVE.to_owned(), "compose up -d; observe".to_owned()];
    if variety == Variety::Newest {
        // With only `-p`, Compose's `start` reads no file, and so knows no hooks.
        let with_file = r#"COMPOSE="$COMPOSE -f compose.yaml""#;
        lines.insert(0, format!("{}; {with_file}", super::USE_COMPOSE_5));
    }
    let stops = if variety == Variety::First { 0 } else { 2 };
    for step in 1..=STEPS + stops {
        let commands = if step > STEPS { STOPS } else { &commands };
        let command = commands[random.random_range(..commands.len())]
            .replace("NAME", SERVICES[random.random_range(..SERVICES.len())])
            .replace("STEP", &step.to_string());
        lines.push(format!("cat <<'END'\n$ {command}\nEND"));
        lines.push(format!(
            "{{ {command}; }} || echo \"exit code $?\"; observe"
        ));
    }
    lines.push("compose down -v\n".to_owned());
    lines.join("\n")
}

fn write_project(directory: &Path, seed: u64, variety: Variety) -> Result<()> {
    let random = &mut StdRng::seed_from_u64(seed);
    let (mut file, mut story) = (compose_file(random, variety), story(random, variety));
    links::add(random, &mut file, &mut story);
    write_files(
        directory,
        &[
            ("compose.yaml", &file),
            ("story.sh", &story),
            ("vars.env", "FROM_FILE='a b'\n"),
            ("password", "secret\n"),
            ("conf/setting", "first\n"),
            ("uploads/old", "uploaded\n"),
        ],
    )
}

fn write_files(directory: &Path, files: &[(&str, &str)]) -> Result<()> {
    for (name, content) in files {
        let file = directory.join(name);
        fs::create_dir_all(file.parent().unwrap_or(directory))?;
        fs::write(file, content)?;
    }
    Ok(())
}

#[test]
fn first_projects_behave_as_under_docker_compose() -> Result<()> {
    compare(FIRST_SEEDS, |directory, seed| {
        write_project(directory, seed, Variety::First)
    })
}

#[test]
fn further_projects_behave_as_under_docker_compose() -> Result<()> {
    compare(&chosen_seeds_or(FURTHER_SEEDS), |directory, seed| {
        write_project(directory, seed, Variety::Further)
    })
}

#[test]
fn further_projects_behave_as_under_docker_compose_5() -> Result<()> {
    compare(&chosen_seeds_or(NEWEST_SEEDS), |directory, seed| {
        write_project(directory, seed, Variety::Newest)
    })
}

#[test]
fn first_commands_select_and_order_as_under_docker_compose() -> Result<()> {
    compare("1", |directory, seed| {
        order::write_project(directory, seed, order::FIRST_EPISODES)
    })
}

#[test]
fn further_commands_select_and_order_as_under_docker_compose() -> Result<()> {
    compare(&chosen_seeds_or(FURTHER_ORDER_SEEDS), |directory, seed| {
        let (even, odd) = order::FURTHER_EPISODES.split_at(order::FURTHER_EPISODES.len() / 2);
        order::write_project(
            directory,
            seed,
            if seed.is_multiple_of(2) { even } else { odd },
        )
    })
}

fn chosen_seeds_or(default: &str) -> String {
    std::env::var("ORCH_COMPOSE_SEEDS").unwrap_or_else(|_| default.to_owned())
}

fn compare(seeds: &str, write: impl Fn(&Path, u64) -> Result<()>) -> Result<()> {
    let (root, mut directories) = (tempfile::tempdir()?, Vec::new());
    for seed in seeds.split(',') {
        let directory = root.path().join(format!("seed{seed}"));
        write(&directory, seed.parse()?)?;
        directories.push(directory.display().to_string());
    }
    super::compare(&Vec::from_iter(directories.iter().map(String::as_str)))
}
