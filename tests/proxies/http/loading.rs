//! Servers that listen before they have loaded their application: gunicorn, and Node.js.

use std::time::Instant;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, CLIENT, Options, host, https, proxies};
use orch_lab::story::stage::{SOON, Stage, contains};
use serde_json::Value;
use xtask_base::wait::{self, secs};

use super::client::Client;
use super::production::RECEIVER;
use super::{all, certify, enable, in_lab, orchctl, proxy_serves, shows};

struct Server {
    name: &'static str,
    variables: &'static str,
}

const SERVERS: [Server; 2] = [
    Server {
        name: "flask",
        variables: "IMAGE=gunicorn:1 COMMAND='gunicorn -b :3000 -t 300 --chdir /code server:app'",
    },
    Server {
        name: "node",
        variables: "IMAGE=app:1 COMMAND='node /code/server.js'",
    },
];

struct BadVersion {
    fault: &'static str,
    /// What `up` must say.
    error: &'static str,
}

#[rustfmt::skip]
const BAD_VERSIONS: [BadVersion; 3] = [
    BadVersion { fault: "fails-late", error: "non-zero exit" },
    BadVersion { fault: "hangs", error: "sent no HTTP response" },
    BadVersion { fault: "errors", error: "only with 5xx errors" },
];

#[derive(Clone, Copy)]
enum Uploads {
    None,
    TwoWriters,
    OneWriter,
}

struct Site<'a> {
    stage: &'a Stage,
    project: &'a Project,
    server: &'a Server,
    name: String,
    /// It has a route instead if this is `None`.
    port: Option<usize>,
    uploads: Uploads,
}

impl Site<'_> {
    /// What `up --wait` prints, with its exit code.
    fn up(&self, variables: &str) -> Result<String> {
        let entrance = self.port.map_or("route", |_| "port");
        let (two_writers, file) = match self.uploads {
            Uploads::None => (false, ""),
            Uploads::TwoWriters => (true, "-f uploads.yaml"),
            Uploads::OneWriter => (false, "-f uploads.yaml"),
        };
        let script = format!(
            "{} PORT={} TWO_WRITERS={two_writers} {variables} orchctl compose -p {} \
             -f compose.yaml -f {entrance}.yaml {file} up --wait && echo exit code 0 || echo exit code $?",
            self.server.variables,
            self.port.unwrap_or_default(),
            self.name
        );
        self.stage.typed(self.stage.host(1)?, self.project, &script)
    }

    /// Deploys the good version, and sends it requests.
    fn open(&self) -> Result<Client> {
        contains(&self.up("FAULT= DEADLINE=2m")?, &["exit code 0"])?;
        let address = self.stage.host(1)?.address();
        if let Some(port) = self.port {
            return Client::start("plain", &address, &port.to_string());
        }
        let host_name = format!("{}.lab.test", self.name);
        for host in self.stage.cluster.hosts() {
            proxy_serves(self.stage, *host, &host_name)?;
        }
        Client::start("fresh", &address, &host_name)
    }

    fn refuses(&self, version: &BadVersion) -> Result<()> {
        let deadline = if version.fault == "fails-late" {
            "1m"
        } else {
            "15s"
        };
        let said = self.up(&format!("FAULT={} DEADLINE={deadline}", version.fault))?;
        contains(&said, &["exit code 1", version.error])
    }
}

/// Whether the receiver has been told of a critical problem of a service.
fn is_critical(log: &str, service: &str) -> Result<bool> {
    // The receiver writes each request's path, which is a slash, before its body.
    let bodies = log.replace("/{\"", "{\"");
    for message in serde_json::Deserializer::from_str(&bodies).into_iter::<Value>() {
        let message = message?;
        let mut started = message["Started"].as_array().into_iter().flatten();
        if started.any(|it| it["Object"] == service && it["Severity"] == "critical") {
            return Ok(true);
        }
    }
    Ok(false)
}

fn together(sites: &[Site<'_>], play: impl Fn(&Site<'_>) -> Result<()> + Sync) -> Result<()> {
    thread::scope(|scope| {
        let plays = Vec::from_iter(sites.iter().map(|site| scope.spawn(|| play(site))));
        all(plays
            .into_iter()
            .map(|it| it.join().ok().context("it panicked")?))
    })
}

fn prepare(stage: &Stage) -> Result<Project> {
    lab::on_all(stage.cluster.hosts(), |host| {
        proxies::GUNICORN.import_into(host)
    })?;
    enable(stage, "")?;
    certify(stage, "*.lab.test")?;
    Project::copy(stage.host(1)?, "tests/proxies/http/loading")
}

/// For each server, a site with a route and one with a port. `number` makes them unique.
fn sites<'a>(
    stage: &'a Stage,
    project: &'a Project,
    uploads: Uploads,
    number: usize,
) -> Vec<Site<'a>> {
    let of_server = |(index, server): (usize, &'a Server)| {
        [None, Some(8000 + 10 * number + index)].map(|port| Site {
            stage,
            project,
            server,
            name: format!("{}{}", server.name, port.unwrap_or(number)),
            port,
            uploads,
        })
    };
    SERVERS.iter().enumerate().flat_map(of_server).collect()
}

#[test]
fn version_that_starts_first_gets_no_visitor_before_it_answers() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let project = prepare(stage)?;
        let kinds = [Uploads::None, Uploads::TwoWriters].into_iter().enumerate();
        all(kinds.map(|(number, uploads)| {
            together(&sites(stage, &project, uploads, number), |site| {
                let client = site.open()?;
                BAD_VERSIONS.iter().try_for_each(|it| site.refuses(it))?;
                contains(&site.up("FAULT=slow DEADLINE=2m")?, &["exit code 0"])?;
                client.reach("app slow", 1)?;
                ensure!(client.count("delayed")? == 0, "{} was slow", site.name);
                client.end(stage)
            })
        }))
    })
}

#[test]
fn broken_version_that_stops_first_sends_a_critical_message() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let project = prepare(stage)?;
        let (messages, address) = (https::file("messages"), lab::client_address());
        let receiver = host::cmd_in(CLIENT, "node").args(["-e", RECEIVER]);
        let _receiver = receiver.arg(&messages).arg(&address).background()?;
        orchctl(stage, &format!("notify add ops http://{address}:8099/"))?;
        all(BAD_VERSIONS.iter().enumerate().map(|(number, version)| {
            together(
                &sites(stage, &project, Uploads::OneWriter, number),
                |site| {
                    let (_client, began) = (site.open()?, Instant::now());
                    site.refuses(version)?;
                    let service = format!("{}_web", site.name);
                    wait::until("a critical message", secs(150) + SOON, || {
                        ensure!(
                            is_critical(&fs::read_to_string(&messages)?, &service)?,
                            "none"
                        );
                        Ok(())
                    })?;
                    println!(
                        "  {service} was reported {:.0?} after `up`",
                        began.elapsed()
                    );
                    shows(stage, &format!("why {service}"), &["is down"])
                },
            )
        }))
    })
}
