//! Bad versions of a Compose project under steady requests, and the way back.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, CLIENT, Kind, Options, host, https, power};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use super::client::Client;
use super::production::RECEIVER;
use super::{all, certify, enable, in_lab, orchctl, proxy_serves, serves, shows};

struct BadVersion {
    name: &'static str,
    /// What the project's file needs besides `FAULT`.
    variables: &'static str,
    /// What `up` must say.
    error: &'static str,
}

#[rustfmt::skip]
const BAD_VERSIONS: [BadVersion; 8] = [
    BadVersion { name: "exits", variables: "", error: "exit (1)" },
    BadVersion { name: "exits-later", variables: "", error: "exit (1)" },
    BadVersion { name: "other-port", variables: "", error: "port 3000" },
    BadVersion { name: "localhost", variables: "", error: "0.0.0.0" },
    BadVersion { name: "wrong-label", variables: "PORT=3300 FAULT=", error: "port 3300" },
    BadVersion { name: "unhealthy", variables: "UNCHECKED=false", error: "unhealthy" },
    BadVersion { name: "no-image", variables: "IMAGE=127.0.0.1:1/none", error: "none" },
    BadVersion { name: "memory", variables: "", error: "early termination" },
];
const REPLICAS: [u8; 2] = [1, 3];
/// A receiver gets five messages with warnings in this time. Later warnings wait for its end.
const RATE_WINDOW: Duration = Duration::from_mins(10);

#[test]
fn bad_versions_take_no_site_down_even_after_a_reboot() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(2)
    };
    in_lab(options, |stage| {
        enable(stage, "")?;
        certify(stage, "*.lab.test")?;
        orchctl(stage, "image push app:1")?;
        let (messages, address) = (https::file("messages"), lab::client_address());
        let receiver = host::cmd_in(CLIENT, "node").args(["-e", RECEIVER]);
        let _receiver = receiver.arg(&messages).arg(&address).background()?;
        orchctl(stage, &format!("notify add ops http://{address}:8099/"))?;
        let project = &Project::copy(stage.host(1)?, "tests/proxies/http/site")?;
        let mut results = vec![roll_back(stage, project)];
        for version in &BAD_VERSIONS {
            results.extend(thread::scope(|scope| {
                let both = REPLICAS
                    .map(|count| scope.spawn(move || deploy(stage, project, version, count)));
                both.map(|deployment| deployment.join().ok().context("it panicked")?)
            }));
        }
        let all_reported = || {
            let text = fs::read_to_string(&messages)?;
            sites().try_for_each(|site| contains(&text, &[&format!("{}_web", site.name)]))
        };
        let limit = RATE_WINDOW + SOON;
        results.push(wait::until("a message for each site", limit, all_reported));
        for host in stage.cluster.hosts() {
            power::reboot(*host)?;
        }
        for Site { name, replicas } in sites() {
            serves(stage, &format!("{name}.lab.test"), "good")?;
            shows(
                stage,
                &format!("stack services {name}"),
                &[&format!("{replicas}/{replicas}")],
            )?;
        }
        all(results)
    })
}

struct Site {
    name: String,
    replicas: u8,
}

fn sites() -> impl Iterator<Item = Site> {
    BAD_VERSIONS.iter().flat_map(|version| {
        REPLICAS.map(|replicas| Site {
            name: format!("{}{replicas}", version.name),
            replicas,
        })
    })
}

fn deploy(stage: &Stage, project: &Project, version: &BadVersion, replicas: u8) -> Result<()> {
    let BadVersion {
        name,
        variables,
        error,
    } = version;
    let (manager, site) = (stage.host(1)?, format!("{name}{replicas}"));
    let up = format!("REPLICAS={replicas} orchctl compose -p {site} up --wait");
    stage.typed(manager, project, &format!("FAULT= {up}"))?;
    let host_name = format!("{site}.lab.test");
    // A new route reaches the proxies one by one.
    for host in stage.cluster.hosts() {
        proxy_serves(stage, *host, &host_name)?;
    }
    let client = Client::start("fresh", &manager.address(), &host_name)?;
    let said = stage.typed(
        manager,
        project,
        &format!("FAULT={name} {variables} {up} || echo exit code $?"),
    )?;
    let mut expected = vec!["exit code 1", error];
    if let Some(image) = variables.strip_prefix("IMAGE=") {
        // `up` notices this before it changes anything. A node may also find it out later.
        orchctl(
            stage,
            &format!("service update -d --image {image} {site}_web"),
        )?;
        shows(stage, &format!("why {site}_web"), &["paused"])?;
    } else {
        expected.push("rollback 1");
    }
    client.reach("ok", client.count("ok")? + 20)?;
    // The client has one request in flight at a time.
    client.end_with_at_most(usize::from(*name == "exits-later"), stage)?;
    contains(&said, &expected)
}

/// Returns to the files of the first deployment, from another directory.
fn roll_back(stage: &Stage, project: &Project) -> Result<()> {
    let up = "FAULT= REPLICAS=1 orchctl compose -p back up --wait";
    let script =
        format!("cp -r . ../copy; cd ../copy; {up}; sed -i s/good/wrong/ code/*; {up}; rm -r code");
    stage.typed(stage.host(1)?, project, &script)?;
    serves(stage, "back.lab.test", "wrong")?;
    let client = Client::start("fresh", &stage.host(1)?.address(), "back.lab.test")?;
    let began = Instant::now();
    orchctl(stage, "stack rollback -d back")?;
    client.reach("app good", 1)?;
    println!("  the rollback has served after {:.1?}", began.elapsed());
    shows(
        stage,
        "stack history --format {{.Status}}:{{.Changes}} back",
        &["succeeded:rollback to 1; web: files"],
    )?;
    println!("  it has ended after {:.1?}", began.elapsed());
    client.end(stage)
}
