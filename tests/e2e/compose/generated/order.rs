//! Projects that show which services a command selects, and in which order it starts and stops
//! them. Each service reports its start and its stop to the one that it depends on.

use std::path::Path;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::write_files;

/// Each episode begins and ends with all services running, so they can come in any order. `step`
/// runs a Compose command, and prints its result.
pub const FIRST_EPISODES: &[&str] = &[
    "step -f test.yaml down -v; compose -f test.yaml up -d",
    "step restart db",
    "step up setup",
    "compose down; step up -d",
];

pub const FURTHER_EPISODES: &[&str] = &[
    "step -f test.yaml stop; step -f test.yaml start",
    "step -f test.yaml kill; step rm -f; step -f test.yaml start",
    "step stop extra; step -f test.yaml rm -fsv; step start extra; step -f test.yaml up -d",
    "step -f test.yaml restart",
    "step -f compose.yaml -f test.yaml stop; step start; step -f test.yaml start",
    "step down -v; step up -d",
    "step kill; step start",
    "step restart",
    "step --profile extra stop; step start app; step --profile extra start",
    "step --profile extra down -v; step --profile extra up -d",
    "step stop; step up setup; step start",
    "step up --exit-code-from setup setup; CODE=3 step up --exit-code-from setup setup",
    "step up --attach-dependencies --abort-on-container-exit setup; save",
    "step -p $project down; compose -f test.yaml up -d; step --profile extra up -d",
];

/// `app` is older than `db`, so the order of creation is not that of the dependencies.
const BEGINNING: &str = "compose -f early.yaml up -d
compose -f test.yaml up -d
step --profile extra up -d
compose stop; step start worker; compose start";

/// The edit comes last, because orchd's next `up` restarts the secret's users and Compose's does
/// not.
const END: &str = "echo edited >password
$COMPOSE run --rm -T --no-deps app cat /run/secrets/password </dev/null; observe
volumes; (cd / && compose -p $project down -v); observe; volumes";

/// A service that runs `service.sh`, with further `keys`.
fn service(name: &str, needed: Option<&str>, keys: &[&str]) -> String {
    let mut lines = vec![
        format!("  {name}:"),
        "image: busybox:1.35".to_owned(),
        "configs: [script]".to_owned(),
        format!("command: sh /script {name} {}", needed.unwrap_or_default()),
    ];
    lines.extend(needed.map(|needed| {
        format!("depends_on: {{{needed}: {{condition: service_healthy, restart: true}}}}")
    }));
    lines.extend(keys.iter().map(|key| (*key).to_owned()));
    lines.join("\n    ")
}

fn file(services: &[String]) -> String {
    let services = services.join("\n");
    format!("services:\n{services}\nconfigs: {{script: {{file: ./service.sh}}}}\n")
}

fn compose_file(random: &mut StdRng, worker_needs: &str) -> String {
    let health = "healthcheck: {test: 'netstat -ltn | grep \":7 \"', \
                  start_period: 5m, start_interval: 500ms}";
    let (secret, volumes) = (
        "secrets: [password]",
        "volumes: ['reports:/reports', /scratch]",
    );
    let mut either = |choices: [&'static str; 2]| choices[random.random_range(..choices.len())];
    let policy = either(["restart: 'no'", "restart: unless-stopped"]);
    let inbox = either([
        "volumes: ['inbox:/reports']",
        "volumes: ['./inbox:/reports']",
    ]);
    let scratch = either(["volumes: [/scratch]", "volumes: ['scratch:/scratch']"]);
    let mut services = [
        service(
            "db",
            None,
            &[health, secret, volumes, policy, "environment: [DELAY=2]"],
        ),
        service("app", Some("db"), &[health, secret, inbox]),
        service("worker", Some(worker_needs), &[]),
        service("extra", None, &["profiles: [extra]", scratch]),
        service(
            "setup",
            None,
            &[
                "profiles: [setup]",
                "depends_on: {db: {condition: service_healthy}}",
                "entrypoint: sh -c 'echo setup | nc db 7; exit ${CODE:-0}'",
            ],
        ),
    ];
    services.shuffle(random);
    file(&services)
        + "volumes: {reports: {}, inbox: {}, scratch: {}}\n"
        + "secrets: {password: {file: ./password}}\n"
}

pub fn write_project(directory: &Path, seed: u64, episodes: &[&str]) -> Result<()> {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut episodes = episodes.to_vec();
    episodes.shuffle(random);
    // Not left to chance, so that few seeds have both a chain and a fork.
    let worker_needs = if seed.is_multiple_of(3) { "app" } else { "db" };
    let story = [
        include_str!("steps.sh"),
        BEGINNING,
        &episodes.join("\n"),
        END,
    ];
    write_files(
        directory,
        &[
            ("compose.yaml", &compose_file(random, worker_needs)),
            ("early.yaml", &file(&[service("app", None, &[])])),
            (
                "test.yaml",
                &file(&[service("check", None, &["volumes: [/scratch]"])]),
            ),
            ("service.sh", include_str!("service.sh")),
            ("story.sh", &story.join("\n")),
            ("password", "secret\n"),
        ],
    )
}
